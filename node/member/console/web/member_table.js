// The list of the members, and that of the moves between them.

import { h } from './dom.js';
import { count, duration, measure, percent, size } from './format.js';
import { conditionOf } from './members.js';
import { LITERAL, Pager, badge, bar, card, empty, fullness, memberLink, table } from './parts.js';

/** @import { Move } from '../api.js' */
/** @import { MemberState } from './members.js' */
/** @import { RingPicture } from './ring.js' */

const PAGE_ROWS = 15;
const ORDER = ['bad', 'warn', 'info', 'good', 'plain'];

/** Members that need attention come first. @param {MemberState} member */
function rank(member) {
  return Math.min(ORDER.indexOf(conditionOf(member).level), fullness(member.diskShare ?? 0) ? 2 : Infinity);
}

export class MemberTable {
  #filter = '';
  #members = new Pager(PAGE_ROWS);
  #moves = new Pager(PAGE_ROWS);

  /** @param {MemberState[]} members @param {Map<string, number>} rates @param {RingPicture} picture */
  view(members, rates, picture) {
    const text = (/** @type {MemberState} */ member) =>
      `${member.name} ${member.zone} ${member.client_address} ${conditionOf(member).text}`;
    const matches = members.filter((member) => text(member).toLowerCase().includes(this.#filter.toLowerCase()));
    const oninput = (/** @type {{target: HTMLInputElement}} */ event) => (this.#filter = event.target.value);
    const label = 'Filter by name, zone or state';
    const filter =
      (members.length > PAGE_ROWS || this.#filter !== '') && h('input', { placeholder: label, 'aria-label': label, oninput, ...LITERAL });
    const hasReports = members.some((member) => member.report);
    const hasCertificates = members.some((member) => member.report?.certificate_expires_ms);
    /** @type {(member: MemberState) => import('./dom.js').Child} */
    const rate = ({ id }) => rates.has(id) && measure(rates.get(id) ?? 0);
    const list = this.#members.view(
      matches.sort((a, b) => rank(a) - rank(b)),
      (page) =>
        table('Members', page, ({ id }) => ({ key: id, class: id === picture.selected && 'selected' }), [
          { title: 'Member', cell: (member) => nameCell(member, picture) },
          { title: 'State', cell: stateCell },
          members.some((member) => member.zone) && { title: 'Zone', class: 'wide unbroken', cell: (member) => member.zone },
          { title: 'Leads', class: 'number', cell: (member) => count(member.leads) },
          { title: 'Replicas', class: 'number wide', cell: (member) => count(member.replicas) },
          hasReports && { title: 'Requests/s', class: 'number wide', cell: rate },
          hasReports && {
            title: 'Data',
            class: 'number wide',
            cell: ({ report }) => report?.data_bytes !== undefined && size(report.data_bytes),
          },
          hasReports && { title: 'Disk', class: 'gauge', cell: diskCell },
          hasCertificates && { title: 'Certificate', class: 'number wide', cell: certificateCell },
          hasReports && { title: 'Uptime', class: 'number wide', cell: ({ report }) => report && duration(1000 * report.uptime_seconds) },
          hasReports && { title: 'Release', class: 'number wide', cell: ({ report }) => report?.version },
        ]),
    );
    return card('Members', filter, matches.length > 0 ? list : empty('No member matches the filter.'));
  }

  /** @param {Move[]} moves @param {Map<string, MemberState>} members */
  movesView(moves, members) {
    const nameOf = (/** @type {string | null} */ id) => id && (members.get(id)?.name ?? id);
    const list = this.#moves.view(moves, (page) =>
      table('Moves', page, ({ group }) => ({ key: String(group) }), [
        { title: 'Replica of', cell: ({ partition }) => (partition === null ? 'The map' : `Partition ${partition}`) },
        { title: 'From', cell: ({ from }) => nameOf(from) ?? h('span.muted', 'a new replica') },
        { title: 'To', cell: ({ to }) => nameOf(to) ?? h('span.muted', 'is removed') },
        { title: 'State', cell: ({ cancelled }) => (cancelled ? badge('warn', 'Cancelling') : badge('info', 'Moving')) },
      ]),
    );
    return moves.length > 0 && card('Moves in progress', count(moves.length), list);
  }
}

/** @param {MemberState} member @param {RingPicture} picture */
function nameCell({ id, name, colour }, picture) {
  const properties = {
    type: 'button',
    title: 'Highlight its replicas in the ring',
    'aria-label': `Highlight ${name}`,
    'aria-pressed': String(id === picture.selected),
    onclick: () => picture.toggle(id),
  };
  return h('div.entry.strong', h('button.highlight', properties, h('span.swatch', { class: colour })), memberLink(name));
}

/** @param {MemberState} member */
function stateCell(member) {
  const { level, text } = conditionOf(member);
  const reason = member.error ?? member.report?.not_ready?.[0] ?? member.fault?.message;
  return [badge(level, text), reason && h('small.wide.reason', { title: reason }, reason)];
}

/** @param {MemberState} member */
function diskCell({ diskShare, report }) {
  if (diskShare === undefined) return undefined;
  const free = h('span.muted.wide', `${size(report?.disk_bytes_free ?? 0)} free`);
  return h('div.meter', bar(diskShare, fullness(diskShare)), h('span', percent(diskShare)), free);
}

/** @param {MemberState} member */
function certificateCell({ report }) {
  if (!report?.certificate_expires_ms) return undefined;
  const leftMs = report.certificate_expires_ms - report.time_ms;
  return leftMs > 0 ? `${duration(leftMs)} left` : badge('bad', 'Expired');
}
