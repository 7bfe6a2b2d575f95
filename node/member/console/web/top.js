// The page "Top": what causes the load, and the slow requests.

import { field } from './bytes.js';
import { h } from './dom.js';
import { count, measure, plural, size } from './format.js';
import { json } from './http.js';
import { Poll, Slot } from './live.js';
import { Pager, card, choice, clientView, compared, loaded, missingNotice, name, table } from './parts.js';
import { keyLink, link } from './route.js';
import { SlowRequests } from './slow.js';

/** @import { Top, TopList, TopRow } from '../api.js' */
/** @import { Parameters } from './route.js' */

const INTERVAL_MS = 2000;
const [LOADED_ROWS, PAGE_ROWS] = [30, 6];

/** @type {{list: TopList, title: string, column: string, isWide?: boolean, none: string}[]} */
const LISTS = [
  { list: 'subjects', title: 'Busiest clients', column: 'Subject', isWide: true, none: 'No requests' },
  { list: 'keys', title: 'Busiest keys', column: 'Key', isWide: true, none: 'No requests' },
  { list: 'prefixes', title: 'Prefixes', column: 'Prefix', isWide: true, none: 'No requests' },
  { list: 'locks', title: 'Locks', column: 'Lock', none: 'No requests' },
  { list: 'keyspaces', title: 'Keyspaces', column: 'Keyspace', none: 'No requests' },
  { list: 'conflicts', title: 'Keys with conflicts', column: 'Key', isWide: true, none: 'No conflicts' },
];

const ORDERS = [
  { sort: 'load', label: 'Load', meaning: 'Ordered by requests, data and visited keys together' },
  { sort: 'requests', label: 'Requests', meaning: 'Ordered by the number of requests' },
  { sort: 'bytes', label: 'Data', meaning: 'Ordered by the bytes that are written and returned' },
  { sort: 'keys', label: 'Visited keys', meaning: 'Ordered by the keys that requests read, write or count' },
];

/** @param {AbortSignal} signal */
export function topPage(signal) {
  /** @type {Slot<Poll<Top>>} */
  const polls = new Slot(signal);
  const [pagers, slow] = [LISTS.map(() => new Pager(PAGE_ROWS)), new SlowRequests(undefined, signal)];
  const labels = ORDERS.map(({ label }) => label);
  const choose = (/** @type {string} */ label) => (location.hash = link('top', { sort: ORDERS[labels.indexOf(label)].sort }));
  return (/** @type {Parameters} */ parameters) => {
    const { sort, label, meaning } = ORDERS.find((order) => order.sort === parameters.sort) ?? ORDERS[0];
    const query = { sort, limit: String(LOADED_ROWS) };
    const top = polls.use([sort], (inner) => new Poll(inner, INTERVAL_MS, () => json('v1/top', { query, signal: inner })));
    const summary = top.value && [
      h('b', measure(top.value.requests_per_second)),
      ` requests per second on ${plural(top.value.members, 'member')}, from samples of the last ${measure(top.value.seconds)} s`,
    ];
    return [
      h('div.title', h('h1', 'Top'), h('p.muted', summary)),
      h('div.span', choice('Order', labels, label, choose), h('p.muted', meaning)),
      loaded(top, 'This token has no rights in this store.', (result) => [
        missingNotice(result),
        h(
          'div.columns.halves',
          LISTS.map((kind, index) => h('div', { class: kind.isWide && 'whole' }, topCard(kind, result, pagers[index]))),
        ),
      ]),
      slow.view(),
    ];
  };
}

/** The page that shows a row's subject. @param {TopList} list @param {TopRow} row */
function target(list, row) {
  const [bytes, { keyspace }] = [field(row, 'name'), row];
  const page = list === 'locks' ? 'locks' : keyspace === undefined ? 'keys' : 'keyspace';
  if (list === 'keyspaces') return link('keyspace', { keyspace: bytes });
  if (list === 'subjects') return undefined;
  if (row.truncated || list === 'prefixes') return link(page, { keyspace, prefix: bytes });
  return list === 'locks' ? link(page, { keyspace, lock: bytes }) : keyLink(bytes, keyspace);
}

/** @param {typeof LISTS[number]} kind @param {Top} top @param {Pager} pager */
function topCard({ list, title, column, isWide = false, none }, top, pager) {
  const rows = top[list];
  const nameCell = (/** @type {TopRow} */ row) => {
    const [href, bytes] = [target(list, row), field(row, 'name')];
    const client = row.client && h('div.narrow', clientView(row.client));
    const label = bytes ? name(bytes) : h('span.muted', list === 'subjects' ? 'Without credentials' : 'Without a prefix');
    return [href ? h('a', { href }, label) : label, row.keyspace && h('small', `in the keyspace ${row.keyspace}`), client];
  };
  const rate = (/** @type {`${'requests' | 'writes' | 'bytes' | 'keys'}_per_second`} */ kind, format = measure) => {
    const most = Math.max(...rows.map((row) => row[kind] ?? 0));
    return (/** @type {TopRow} */ row) => compared(format(row[kind] ?? 0), (row[kind] ?? 0) / most);
  };
  const isLoad = list !== 'conflicts';
  const content = pager.view(rows, (page) =>
    table(title, page, (row) => ({ key: `${row.keyspace} ${field(row, 'name')}` }), [
      { title: column, class: isWide ? 'third' : undefined, cell: nameCell },
      { title: isLoad ? 'Requests/s' : 'Conflicts/s', class: 'number', cell: rate('requests_per_second') },
      isLoad && isWide && { title: 'Writes/s', class: 'number wide', cell: rate('writes_per_second') },
      isLoad && list !== 'locks' && { title: 'Data/s', class: 'number', cell: rate('bytes_per_second', size) },
      isLoad && list !== 'locks' && { title: 'Visited keys/s', class: 'number wide', cell: rate('keys_per_second') },
      rows.some((row) => row.client) && { title: 'Busiest client', class: 'wide', cell: (row) => clientView(row.client) },
    ]),
  );
  return rows.length > 0
    ? card(title, top.cut_lists?.includes(list) && `Only the first ${count(rows.length)}`, content)
    : card(title, none);
}
