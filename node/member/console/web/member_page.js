// The page of one member.

import { fromText, toText } from './bytes.js';
import { h } from './dom.js';
import { count, date, duration, percent, size } from './format.js';
import { memberHealthView } from './health.js';
import { Slot } from './live.js';
import { conditionOf } from './members.js';
import { Pager, badge, card, empty, fullness, loaded, memberLink, notice, table, tile } from './parts.js';
import { Past, spanOf } from './past.js';
import { RingPicture } from './ring.js';
import { link } from './route.js';
import { SlowRequests } from './slow.js';
import { Watches } from './watches.js';

/** @import { Assignment, Ring } from '../api.js' */
/** @import { MemberState } from './members.js' */
/** @import { Parameters } from './route.js' */
/** @import { Store } from './store.js' */

const PAGE_ROWS = 10;

/** @param {AbortSignal} signal @param {Store} store */
export function memberPage(signal, store) {
  /** @type {Slot<MemberView>} */
  const views = new Slot(signal);
  return (/** @type {Parameters} */ { name: bytes = '', since }) => {
    const name = toText(bytes) ?? '';
    return loaded(store.ring, 'This token has no rights in this store.', (ring) => {
      const member = [...store.members.values()].find((it) => it.name === name);
      if (member) return views.use([name], (inner) => new MemberView(name, store, inner)).view(ring, member, since);
      views.clear();
      const past = h('a', { href: link('timeline', { since: '6h' }) }, 'See the timeline');
      return [h('h1', 'Member ', name), notice('info', 'The store has no member with this name. It may have been removed. ', past)];
    });
  };
}

class MemberView {
  #picture = new RingPicture();
  #replicas = new Pager(PAGE_ROWS);
  /** @type {Slot<Past>} */
  #past;

  /** @param {string} name @param {Store} store @param {AbortSignal} signal */
  constructor(name, store, signal) {
    this.store = store;
    this.#past = new Slot(signal);
    this.slow = new SlowRequests(name, signal);
    this.watches = new Watches({ member: name }, store, signal);
  }

  /** @param {Ring} ring @param {MemberState} member @param {string | undefined} since */
  view(ring, member, since) {
    const [{ store }, span, { level, text }] = [this, spanOf(since), conditionOf(member)];
    const past = this.#past.use([span], (signal) => new Past(span, member.name, store, PAGE_ROWS, signal));
    const linkOf = (/** @type {string} */ it) => link('member', { name: fromText(member.name), since: it });
    const reason = member.error ?? member.report?.not_ready?.join('; ');
    this.#picture.selected = member.id;
    return [
      h(
        'div.title',
        h('h1', 'Member ', member.name, ' ', badge(level, text)),
        h('p.muted', member.client_address, member.zone && ` in ${member.zone}`),
      ),
      memberHealthView(store.health, member.name),
      reason && notice('warn', member.error === undefined ? 'It is not ready: ' : 'It did not respond: ', reason),
      h('dl.tiles', tiles(member)),
      !past.poll.error?.isDenied && [past.toolsView(linkOf), h('div.columns.halves', past.chartsView(), past.diskView())],
      past.eventsView(),
      h(
        'div.columns.ring-and-charts',
        card('Ring', undefined, this.#picture.view(ring, store.members)),
        card('Replicas', count(member.replicas), this.#replicasView(ring, member)),
      ),
      this.slow.view(),
      this.watches.view(),
    ];
  }

  /** @param {Ring} ring @param {MemberState} member */
  #replicasView({ assignments, moves }, { id }) {
    const own = assignments.filter(({ replicas }) => replicas.includes(id));
    const nameOf = (/** @type {string} */ other) => this.store.members.get(other)?.name ?? other;
    const roleCell = (/** @type {Assignment} */ { leader, partition }) => [
      leader === id ? badge('info', 'Leader') : leader ? `Follows ${nameOf(leader)}` : badge('warn', 'No known leader'),
      moves.some((move) => move.partition === partition && (move.from === id || move.to === id)) && [' ', badge('plain', 'Moving')],
    ];
    const othersCell = (/** @type {Assignment} */ { replicas }) =>
      replicas.filter((other) => other !== id).map((other, index) => [index > 0 && ', ', memberLink(nameOf(other))]);
    if (own.length === 0) return empty('This member has no replica of a partition.');
    return this.#replicas.view(own, (page) =>
      table('Replicas', page, ({ partition }) => ({ key: String(partition) }), [
        { title: 'Partition', cell: ({ partition }) => partition },
        { title: 'Role', cell: roleCell },
        { title: 'Other replicas', cell: othersCell },
      ]),
    );
  }
}

/** @param {MemberState} member */
function tiles({ leads, replicas, report, diskShare }) {
  const { data_bytes: data, disk_bytes_free: free = 0, disk_bytes_total: total = 0, certificate_expires_ms: expiry } = report ?? {};
  const unknown = (/** @type {string} */ title) => tile(title, 'Unknown', report ? 'not reported' : 'no report of this member');
  return [
    tile('Leads', [count(leads), h('span.muted', ` of ${count(replicas)}`)], 'of its partitions'),
    diskShare === undefined
      ? unknown('Disk')
      : tile('Disk', percent(diskShare), `${size(free)} of ${size(total)} free`, fullness(diskShare)),
    data === undefined ? unknown('Data') : tile('Data', size(data), 'in its files'),
    report ? tile('Release', report.version, undefined) : unknown('Release'),
    report ? tile('Uptime', duration(1000 * report.uptime_seconds), undefined) : unknown('Uptime'),
    report && expiry
      ? tile(
          'Certificate',
          expiry > report.time_ms ? [duration(expiry - report.time_ms), h('span.muted', ' left')] : 'Expired',
          date(expiry),
        )
      : report
        ? tile('Certificate', 'None', 'it uses no TLS')
        : unknown('Certificate'),
  ];
}
