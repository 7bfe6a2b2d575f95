// The page "Watches": the open watches of `/v1` and of the keyspaces, with their clients.

import { field } from './bytes.js';
import { Confirmation } from './confirmation.js';
import { h } from './dom.js';
import { count, duration, plural } from './format.js';
import { json } from './http.js';
import { KeyspaceList } from './keyspace_list.js';
import { Poll, Slot } from './live.js';
import { Pager, badge, button, card, clientView, empty, loaded, memberLink, missingNotice, name, table } from './parts.js';
import { link } from './route.js';

/** @import { OpenWatch, WatchList } from '../api.js' */
/** @import { Parameters } from './route.js' */
/** @import { Store } from './store.js' */

const INTERVAL_MS = 3000;
/** The largest page of the API. */
const LOADED_WATCHES = 1000;
const [PAGE_ROWS, SHOWN_NAMES] = [15, 3];
const KINDS = new Map([
  ['prefix', 'Prefix'],
  ['range', 'Range from'],
  ['lock', 'Lock'],
  ['election', 'Election'],
  ['lock_prefix', 'Locks with the prefix'],
]);

/** @param {AbortSignal} signal @param {Store} store */
export function watchesPage(signal, store) {
  const keyspaces = KeyspaceList.load(signal);
  /** @type {Slot<Watches>} */
  const list = new Slot(signal);
  return (/** @type {Parameters} */ { keyspace }) => [
    h(
      'div.title',
      h(
        'div.heading',
        h('h1', 'Watches'),
        keyspaces.chooser(keyspace, (it) => link('watches', { keyspace: it }), '/v1 and all keyspaces'),
      ),
    ),
    list.use([keyspace], (inner) => new Watches({ keyspace }, store, inner)).view(),
  ];
}

export class Watches {
  #pager = new Pager(PAGE_ROWS);
  /** @type {Confirmation | undefined} */
  #confirmation;

  /** @param {{keyspace?: string, member?: string}} filter @param {Store} store @param {AbortSignal} signal */
  constructor({ keyspace, member }, store, signal) {
    this.member = member;
    this.store = store;
    /** @type {Poll<WatchList>} */
    this.poll = new Poll(signal, INTERVAL_MS, () => json('v1/watches', { query: { keyspace, limit: String(LOADED_WATCHES) }, signal }));
  }

  view() {
    const content = loaded(this.poll, 'This token may not see these watches.', (list) => {
      const watches = list.watches.filter(({ member }) => member === (this.member ?? member));
      const loadedText = `The console has loaded the ${count(list.watches.length)} of ${count(list.total)} watches with the highest lag.`;
      return [
        missingNotice(list),
        watches.length > 0 ? this.#pager.view(watches, (page) => this.#table(page)) : empty('No open watch is listed.'),
        list.total > list.watches.length && h('p.note', loadedText),
      ];
    });
    return [card('Open watches', 'Highest lag first', content), this.#confirmation?.view()];
  }

  /** @param {OpenWatch[]} watches */
  #table(watches) {
    const mayEnd = (/** @type {OpenWatch} */ watch) => this.store.rights.mayEndWatch(watch.keyspace);
    return table('Watches', watches, ({ id }) => ({ key: id }), [
      { title: 'Watch', class: 'names', cell: namesView },
      { title: 'Client', cell: ({ client }) => clientView(client) },
      this.member === undefined && { title: 'Member', class: 'wide', cell: ({ member }) => memberLink(member) },
      { title: 'Age', class: 'number wide', cell: ({ age_ms }) => duration(age_ms + this.poll.ageMs) },
      { title: 'Lag', class: 'number', cell: lagView },
      watches.some(mayEnd) && {
        title: 'Action',
        class: 'number',
        cell: (it) => mayEnd(it) && button('End', () => this.#ask(it), 'warning'),
      },
    ]);
  }

  /** @param {OpenWatch} watch */
  #ask(watch) {
    const what = watch.keyspace === undefined ? 'this watch' : 'this stream with all its watches';
    this.#confirmation = new Confirmation(
      {
        title: 'End this watch?',
        facts: [
          ['Watch', namesView(watch)],
          ['Client', clientView(watch.client)],
          ['Lag', lagView(watch)],
        ],
        effect: `The member ${watch.member} closes ${what}. No key changes. The client can connect again, and most clients do so at once.`,
        action: 'End the watch',
        path: `v1/watches/${encodeURIComponent(watch.id)}`,
        success: 'The watch has ended.',
      },
      () => this.poll.refresh(),
    );
  }
}

/** @param {OpenWatch} watch */
function namesView({ names, name_count, keyspace }) {
  const shown = names.slice(0, SHOWN_NAMES).map((it) => {
    const [bytes, kind] = [field(it, 'name'), KINDS.get(it.kind)];
    if (!bytes) return h('div', it.kind.startsWith('lock') ? 'All locks' : 'All keys');
    return h('div', kind && h('span.muted', `${kind} `), name(bytes));
  });
  const others =
    name_count > shown.length && (shown.length > 0 ? `and ${plural(name_count - shown.length, 'other')}` : plural(name_count, 'name'));
  return [shown, h('small', others, others && ' ', keyspace === undefined ? 'in /v1' : `in the keyspace ${keyspace}`)];
}

/** @param {OpenWatch} watch */
function lagView({ lag_ms, lag_revisions = 0 }) {
  return [
    lag_ms > 0 ? badge('warn', duration(lag_ms)) : h('span.muted', 'none'),
    lag_revisions > 0 && h('small', plural(lag_revisions, 'revision')),
  ];
}
