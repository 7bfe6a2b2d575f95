// The page "Top": what causes the load, and the slow requests.

import { field } from './bytes.js';
import { h } from './dom.js';
import { latency, measure, plural, size } from './format.js';
import { json } from './http.js';
import { Poll } from './live.js';
import { Pager, badge, bar, card, clientView, empty, loaded, missingNotice, name, table, timeView } from './parts.js';
import { keyLink, link } from './route.js';

/** @import { Slow, SlowRequest, Top, TopList, TopRow } from '../api.js' */
/** @import { Store } from './store.js' */

const [TOP_INTERVAL_MS, SLOW_INTERVAL_MS] = [2000, 5000];
const [LOADED_ROWS, PAGE_ROWS, SLOW_PAGE_ROWS] = [30, 6, 10];
const DENIED = 'This token has no rights in this store.';

/** @type {{list: TopList, title: string, column: string, isWide?: boolean, none: string}[]} */
const LISTS = [
  { list: 'keys', title: 'Busiest keys', column: 'Key', isWide: true, none: 'No requests' },
  { list: 'prefixes', title: 'Prefixes', column: 'Prefix', none: 'No requests' },
  { list: 'subjects', title: 'Subjects', column: 'Subject', none: 'No requests' },
  { list: 'locks', title: 'Locks', column: 'Lock', none: 'No requests' },
  { list: 'keyspaces', title: 'Keyspaces', column: 'Keyspace', none: 'No requests' },
  { list: 'conflicts', title: 'Keys with conflicts', column: 'Key', isWide: true, none: 'No conflicts' },
];

const PHASES = /** @type {const} */ ([
  { title: 'Queue', field: 'queue_ms', colour: 'colour-0' },
  { title: 'Consensus', field: 'consensus_ms', colour: 'colour-1' },
  { title: 'Disk', field: 'disk_ms', colour: 'colour-2' },
  { title: 'Holds', field: 'holds_ms', colour: 'warn' },
]);

/** @param {AbortSignal} signal @param {Store} store */
export function topPage(signal, store) {
  /** @type {Poll<Top>} */
  const top = new Poll(signal, TOP_INTERVAL_MS, () => json('v1/top', { query: { limit: String(LOADED_ROWS) }, signal }));
  /** @type {Poll<Slow>} */
  const slow = new Poll(signal, SLOW_INTERVAL_MS, () => json('v1/slow', { signal }));
  const [pagers, slowPager] = [LISTS.map(() => new Pager(PAGE_ROWS)), new Pager(SLOW_PAGE_ROWS)];
  return () => {
    const own = store.caller.value?.keyspace;
    const summary = top.value && [
      h('b', measure(top.value.requests_per_second)),
      ` requests per second on ${plural(top.value.members, 'member')}, from samples of the last ${measure(top.value.seconds)} s`,
    ];
    return [
      h('div.title', h('h1', 'Top'), h('p.muted', summary)),
      loaded(top, DENIED, (result) => [
        missingNotice(result),
        h(
          'div.columns.halves',
          LISTS.map((kind, index) => h('div', { class: kind.isWide && 'whole' }, topCard(kind, result[kind.list], pagers[index], own))),
        ),
      ]),
      card(
        'Slow requests',
        slow.value && `Over ${latency(slow.value.threshold_ms)}, newest first`,
        loaded(slow, DENIED, (result) => [
          missingNotice(result),
          result.requests.length > 0 ? slowPager.view(result.requests, slowTable) : empty('No request was slow.'),
        ]),
      ),
    ];
  };
}

/** The page that shows a row's subject. @param {TopList} list @param {TopRow} row @param {string | undefined} own The caller's keyspace. */
function target(list, row, own) {
  const [bytes, page] = [field(row, 'name'), row.keyspace === undefined ? 'keys' : 'keyspace'];
  if (list === 'keyspaces') return bytes === own ? link('keyspace') : undefined;
  if (list === 'subjects' || (row.keyspace !== undefined && row.keyspace !== own)) return undefined;
  if (row.truncated) return link(list === 'locks' ? 'locks' : page, { prefix: bytes });
  return list === 'locks' ? link('locks', { lock: bytes }) : list === 'prefixes' ? link(page, { prefix: bytes }) : keyLink(page, bytes);
}

/** @param {typeof LISTS[number]} kind @param {TopRow[]} rows @param {Pager} pager @param {string | undefined} own */
function topCard({ list, title, column, isWide = false, none }, rows, pager, own) {
  const most = Math.max(...rows.map((row) => row.requests_per_second));
  const nameCell = (/** @type {TopRow} */ row) => {
    const [href, bytes] = [target(list, row, own), field(row, 'name')];
    const label = bytes ? name(bytes) : h('span.muted', list === 'subjects' ? 'Without credentials' : 'Without a prefix');
    return [href ? h('a', { href }, label) : label, row.keyspace && h('small', `in the keyspace ${row.keyspace}`)];
  };
  const rateCell = (/** @type {TopRow} */ row) =>
    h('div.meter', bar(row.requests_per_second / most), h('span.strong', measure(row.requests_per_second)));
  const isLoad = list !== 'conflicts';
  const content = pager.view(rows, (page) =>
    table(title, page, (row) => ({ key: `${row.keyspace} ${field(row, 'name')}` }), [
      { title: column, cell: nameCell },
      { title: isLoad ? 'Requests/s' : 'Conflicts/s', class: 'gauge', cell: rateCell },
      isLoad && isWide && { title: 'Writes/s', class: 'number wide', cell: (row) => measure(row.writes_per_second) },
      isLoad && { title: 'Data/s', class: 'number wide', cell: (row) => size(row.bytes_per_second) },
      rows.some((row) => row.client) && { title: 'Busiest client', cell: (row) => clientView(row.client) },
    ]),
  );
  return rows.length > 0 ? card(title, undefined, content) : card(title, none);
}

/** @param {SlowRequest} request */
function membersText(request) {
  return request.waited_for ? `${request.member} → ${request.waited_for}` : request.member;
}

/** @param {SlowRequest[]} requests */
function slowTable(requests) {
  const phases = PHASES.map((phase) => ({
    title: phase.title,
    class: `number wide phase ${phase.colour}`,
    cell: (/** @type {SlowRequest} */ row) => latency(row[phase.field]),
  }));
  return table('Slow requests', requests, (row) => ({ key: `${row.time} ${row.member} ${row.total_ms}` }), [
    { title: 'Time', class: 'tight', cell: (row) => [timeView(row.time), h('small', membersText(row))] },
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
