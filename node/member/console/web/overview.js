// The page "Overview".

import { chart } from './chart.js';
import { h } from './dom.js';
import { count, date, duration, latency, measure, percent, plural, size } from './format.js';
import { CERTIFICATE_WARNING_MS } from './health.js';
import { now } from './live.js';
import { MemberTable } from './member_table.js';
import { zonesOf } from './members.js';
import { card, fullness, icon, loaded, prose } from './parts.js';
import { RingPicture } from './ring.js';

/** @import { Overview, Ring } from '../api.js' */
/** @import { Cursor } from './chart.js' */
/** @import { Child } from './dom.js' */
/** @import { Finding } from './health.js' */
/** @import { MemberState } from './members.js' */
/** @import { Level } from './parts.js' */
/** @import { Store } from './store.js' */
/** @import { Sample } from './traffic.js' */

const NEEDS_METRICS = 'Traffic, disks, certificates, checks and backups need the right `metrics`, which this token lacks.';

/** @param {AbortSignal} _signal @param {Store} store */
export function overviewPage(_signal, store) {
  const [picture, lists] = [new RingPicture(), new MemberTable()];
  /** @type {Cursor} */
  const cursor = {};
  store.ring.refresh();
  store.overview.refresh();
  return () => [
    h('h1.unseen', 'Overview'),
    loaded(store.ring, 'This token has no rights in this store.', (ring) => {
      const [members, overview] = [[...store.members.values()], store.overview.value];
      const hasReports = overview && members.some((member) => member.report);
      const traffic = loaded(store.overview, NEEDS_METRICS, () => charts(store.traffic.samples, cursor));
      const shape = `${plural(ring.replication_factor, 'replica')} of each partition · epoch ${ring.epoch}`;
      return [
        store.findings.length > 0 && healthView(store.findings),
        h('dl.tiles', ringTiles(ring, members), hasReports && reportTiles(overview, members)),
        h(
          'div.columns.ring-and-charts',
          card('Ring', shape, picture.view(ring, store.members)),
          overview ? h('div.stack', traffic) : card('Traffic', undefined, traffic),
        ),
        lists.view(members, store.traffic.rates, picture),
        lists.movesView(ring.moves, store.members),
      ];
    }),
  ];
}

/** @param {Finding[]} findings */
function healthView([first, ...others]) {
  const advice = (/** @type {Finding} */ { remedy, action }) => [
    remedy && prose(remedy),
    ' ',
    action && h('a', { href: action.href }, action.label),
  ];
  return h(
    'section.health',
    { class: first.level, 'aria-label': 'Health' },
    h('span.sign', icon(first.level)),
    h(
      'div',
      h('p.headline', first.text),
      (first.remedy || first.action) && h('p', advice(first)),
      others.length > 0 &&
        h(
          'ul',
          others.map((finding) => h('li', { class: finding.level }, h('b', finding.text), ' ', advice(finding))),
        ),
    ),
  );
}

/** @param {string} title @param {Child} value @param {Child} detail @param {Level | false} [level] */
function tile(title, value, detail, level) {
  return h('div.tile', { class: level }, h('dt', title), h('dd.figure', value), h('dd.detail', detail));
}

/** @param {number} part @param {number} total */
function partOf(part, total) {
  return [count(part), h('span.muted', ` of ${count(total)}`)];
}

/** @param {Ring} ring @param {MemberState[]} members */
function ringTiles(ring, members) {
  const ready = members.filter((member) => member.report?.ready).length;
  const zones = zonesOf(members).filter(Boolean).length;
  const where = zones > 0 ? `in ${plural(zones, 'zone')}` : 'without zones';
  const led = ring.assignments.filter(({ leader }) => leader !== null).length;
  return [
    members.some((member) => member.report)
      ? tile('Members', partOf(ready, members.length), `ready, ${where}`, ready < members.length && 'warn')
      : tile('Members', count(members.length), where),
    tile('Partitions', partOf(led, ring.partitions), 'have a leader', led < ring.partitions && 'bad'),
  ];
}

/** @param {Overview} overview @param {MemberState[]} members */
function reportTiles({ last_backup: backup }, members) {
  const reports = members.flatMap(({ report }) => report ?? []);
  const fullest = members.reduce((a, b) => ((b.diskShare ?? -1) > (a.diskShare ?? -1) ? b : a));
  const expiry = Math.min(...reports.map((report) => report.certificate_expires_ms ?? Infinity));
  const checks = members.flatMap(({ replicas, report }) => (replicas > 0 && report?.integrity ? [report.integrity.checked_ms ?? 0] : []));
  const checked = checks.length > 0 ? Math.min(...checks) : 0;
  const ago = (/** @type {number} */ time) => [duration(now() - time), h('span.muted', ' ago')];
  const left = expiry > now() ? [duration(expiry - now()), h('span.muted', ' left')] : 'Expired';
  return [
    fullest.diskShare === undefined
      ? tile('Fullest disk', 'Unknown', 'no member reports its disk')
      : tile(
          'Fullest disk',
          percent(fullest.diskShare),
          `${size(fullest.report?.disk_bytes_free ?? 0)} free on ${fullest.name}`,
          fullness(fullest.diskShare),
        ),
    expiry === Infinity
      ? tile('Certificates', 'None', 'the members use no TLS')
      : tile('Certificates', left, `until ${date(expiry).slice(0, 10)}`, expiry - now() < CERTIFICATE_WARNING_MS && 'warn'),
    checked ? tile('Last check', ago(checked), date(checked)) : tile('Last check', 'None yet', prose('run `annulus check`')),
    backup
      ? tile('Last backup', ago(backup.finished_ms), h('span', { title: backup.id }, date(backup.finished_ms)))
      : tile('Last backup', 'None known', prose('see `annulus backup`')),
  ];
}

/** @param {Sample[]} samples @param {Cursor} cursor */
function charts(samples, cursor) {
  return [
    chart('Requests', samples, [{ label: 'Per second', colour: 'colour-0', field: 'requests' }], measure, cursor),
    chart(
      'Latency',
      samples,
      [
        { label: 'Median', colour: 'colour-1', field: 'median' },
        { label: '99th percentile', colour: 'colour-2', field: 'p99' },
      ],
      latency,
      cursor,
    ),
    chart(
      'Errors',
      samples,
      [
        { label: 'Failed/s', colour: 'bad', field: 'errors' },
        { label: 'Over a limit/s', colour: 'warn', field: 'limited' },
      ],
      measure,
      cursor,
    ),
  ];
}
