// The slow requests of the store, or of one member.

import { field } from './bytes.js';
import { h } from './dom.js';
import { count, latency } from './format.js';
import { json } from './http.js';
import { Poll } from './live.js';
import { Pager, badge, card, clientView, empty, loaded, memberLink, missingNotice, name, table, timeView } from './parts.js';

/** @import { Slow, SlowRequest } from '../api.js' */

const INTERVAL_MS = 5000;
const PAGE_ROWS = 10;

const PHASES = /** @type {const} */ ([
  { title: 'Queue', field: 'queue_ms', colour: 'colour-0' },
  { title: 'Consensus', field: 'consensus_ms', colour: 'colour-1' },
  { title: 'Disk', field: 'disk_ms', colour: 'colour-2' },
  { title: 'Holds', field: 'holds_ms', colour: 'warn' },
]);

export class SlowRequests {
  #pager = new Pager(PAGE_ROWS);

  /** @param {string | undefined} member Selects the requests that it has received or delayed. @param {AbortSignal} signal */
  constructor(member, signal) {
    this.member = member;
    this.limit = member === undefined ? 100 : 1000;
    /** @type {Poll<Slow>} */
    this.poll = new Poll(signal, INTERVAL_MS, () => json('v1/slow', { query: { limit: String(this.limit) }, signal }));
  }

  view() {
    const { member, limit, poll } = this;
    const content = loaded(poll, 'This token has no rights in this store.', (slow) => {
      const requests = slow.requests.filter((it) => member === undefined || it.member === member || it.waited_for === member);
      const isCut = slow.requests.length >= limit;
      return [
        missingNotice(slow),
        requests.length > 0 ? this.#pager.view(requests, slowTable) : !isCut && empty('No request was slow.'),
        isCut && h('p.note', `The console has loaded only the latest ${count(limit)} slow requests of the store.`),
      ];
    });
    return card('Slow requests', poll.value && `Over ${latency(poll.value.threshold_ms)}, newest first`, content);
  }
}

/** @param {SlowRequest} request */
function membersView({ member, waited_for }) {
  return h('small', memberLink(member), waited_for && [' → ', memberLink(waited_for)]);
}

/** @param {SlowRequest[]} requests */
function slowTable(requests) {
  const phases = PHASES.map((phase) => ({
    title: phase.title,
    class: `number wide phase ${phase.colour}`,
    cell: (/** @type {SlowRequest} */ row) => latency(row[phase.field]),
  }));
  return table('Slow requests', requests, (row) => ({ key: `${row.time} ${row.member} ${row.total_ms}` }), [
    { title: 'Time', class: 'tight', cell: (row) => [timeView(row.time), membersView(row)] },
    { title: 'Request', cell: requestCell },
    { title: 'Client', class: 'wide', cell: (row) => clientView(row.client) },
    { title: 'Total', class: 'gauge short', cell: totalCell },
    ...phases,
  ]);
}

/** @param {SlowRequest} request */
function requestCell(request) {
  const subject = field(request, 'name');
  const { operation, status = 0, keyspace, traceparent } = request;
  return [
    subject ? name(subject) : h('span.name', operation),
    status >= 400 && [' ', badge(status >= 500 ? 'bad' : 'plain', status)],
    subject && h('small', operation, keyspace && ` in the keyspace ${keyspace}`),
    traceparent && h('small.name.wide', { title: 'traceparent' }, traceparent),
    h('small.narrow', PHASES.map((phase) => `${phase.title} ${latency(request[phase.field])}`).join(', ')),
  ];
}

/** @param {SlowRequest} request */
function totalCell(request) {
  const whole = Math.max(
    PHASES.reduce((sum, phase) => sum + request[phase.field], 0),
    request.total_ms,
    1,
  );
  let start = 0;
  const parts = PHASES.map((phase) => {
    const [x, width] = [start, (100 * request[phase.field]) / whole];
    start += width;
    return h('rect', { class: phase.colour, x: `${x}%`, width: `${width}%`, height: '100%' });
  });
  const longest = PHASES.reduce((a, b) => (request[b.field] > request[a.field] ? b : a));
  const cause = request[longest.field] > whole / 2 && h('small', `mostly ${longest.title.toLowerCase()}`);
  return [h('div.meter', h('svg.bar', { 'aria-hidden': 'true' }, parts), h('span.strong.long', latency(request.total_ms))), cause];
}
