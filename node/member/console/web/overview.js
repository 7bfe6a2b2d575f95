// The page "Overview".

import { h } from './dom.js';
import { count, date, day, duration, moment, percent, plural, size, zone } from './format.js';
import { healthView, levelOf } from './health.js';
import { Slot, now } from './live.js';
import { MemberTable } from './member_table.js';
import { zonesOf } from './members.js';
import { card, loaded, prose, tile } from './parts.js';
import { Past, spanOf } from './past.js';
import { RingPicture } from './ring.js';
import { link } from './route.js';

/** @import { Health, Overview, Ring } from '../api.js' */
/** @import { MemberState } from './members.js' */
/** @import { Parameters } from './route.js' */
/** @import { Store } from './store.js' */

const NEEDS_METRICS = 'Traffic, events, disks, certificates, checks and backups need the right `metrics`, which this token lacks.';
const EVENT_ROWS = 5;

/** @param {AbortSignal} signal @param {Store} store */
export function overviewPage(signal, store) {
  const [picture, lists] = [new RingPicture(), new MemberTable()];
  /** @type {Slot<Past>} */
  const pasts = new Slot(signal);
  for (const poll of [store.ring, store.overview, store.healthPoll]) poll.refresh();
  return (/** @type {Parameters} */ { since }) => [
    h('h1.unseen', 'Overview'),
    healthView(store),
    loaded(store.ring, 'This token has no rights in this store.', (ring) => {
      const [members, overview, span] = [[...store.members.values()], store.overview.value, spanOf(since)];
      const hasReports = overview && members.some((member) => member.report);
      const past = overview && pasts.use([span], (inner) => new Past(span, undefined, store, EVENT_ROWS, inner));
      const traffic = loaded(
        store.overview,
        NEEDS_METRICS,
        () => past && [past.toolsView((it) => link('', { since: it })), past.chartsView()],
      );
      const shape = `${plural(ring.replication_factor, 'replica')} of each partition · epoch ${ring.epoch}`;
      return [
        h('dl.tiles', ringTiles(ring, members, store.health), hasReports && reportTiles(overview, members, store.health)),
        h(
          'div.columns.ring-and-charts',
          card('Ring', shape, picture.view(ring, store.members)),
          overview ? h('div.stack', traffic) : card('Traffic', undefined, traffic),
        ),
        lists.view(members, store.traffic.rates, picture),
        lists.movesView(ring.moves, store.members),
        past?.eventsView(),
      ];
    }),
  ];
}

/** @param {number} part @param {number} total */
function partOf(part, total) {
  return [count(part), h('span.muted', ` of ${count(total)}`)];
}

/** @param {Ring} ring @param {MemberState[]} members @param {Health | undefined} health */
function ringTiles(ring, members, health) {
  const ready = members.filter((member) => member.report?.ready).length;
  const zones = zonesOf(members).filter(Boolean).length;
  const where = zones > 0 ? `in ${plural(zones, 'zone')}` : 'without zones';
  const led = ring.assignments.filter(({ leader }) => leader !== null).length;
  return [
    members.some((member) => member.report)
      ? tile('Members', partOf(ready, members.length), `ready, ${where}`, levelOf(health, 'member-down', 'member-not-ready'))
      : tile('Members', count(members.length), where),
    tile('Partitions', partOf(led, ring.partitions), 'have a leader', levelOf(health, 'no-leader', 'leader-unknown')),
  ];
}

/** @param {Overview} overview @param {MemberState[]} members @param {Health | undefined} health */
function reportTiles(overview, members, health) {
  const reports = members.flatMap(({ report }) => report ?? []);
  const fullest = members.reduce((a, b) => ((b.diskShare ?? -1) > (a.diskShare ?? -1) ? b : a));
  const expiry = Math.min(...reports.map((report) => report.certificate_expires_ms ?? Infinity));
  const checks = members.flatMap(({ replicas, report }) => (replicas > 0 && report?.integrity ? [report.integrity.checked_ms ?? 0] : []));
  const checked = checks.length > 0 ? Math.min(...checks) : 0;
  const left = expiry > now() ? [duration(expiry - now()), h('span.muted', ' left')] : 'Expired';
  return [
    fullest.diskShare === undefined
      ? tile('Fullest disk', 'Unknown', 'no member reports its disk')
      : tile(
          'Fullest disk',
          percent(fullest.diskShare),
          `${size(fullest.report?.disk_bytes_free ?? 0)} free on ${fullest.name}`,
          levelOf(health, 'disk-space'),
        ),
    expiry === Infinity
      ? tile('Certificates', 'None', 'the members use no TLS')
      : tile('Certificates', left, `until ${day(expiry)} ${zone(expiry)}`, levelOf(health, 'certificate')),
    checked ? tile('Last check', ago(checked), date(checked)) : tile('Last check', 'None yet', prose('run `annulus check`')),
    backupTile(overview),
  ];
}

/** A continuous archive can restore a later state than the last full backup. @param {Overview} overview */
function backupTile({ last_backup: backup, last_point: point }) {
  if (point && point.time_ms > (backup?.finished_ms ?? 0))
    return tile('Last backup', ago(point.time_ms), `point of ${moment(point.time_ms)}`);
  if (!backup) return tile('Last backup', 'None known', prose('see `annulus backup`'));
  return tile('Last backup', ago(backup.finished_ms), h('span', { title: backup.id }, date(backup.finished_ms)));
}

/** @param {number} time */
function ago(time) {
  return [duration(now() - time), h('span.muted', ' ago')];
}
