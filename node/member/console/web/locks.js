// The page "Locks". It has the locks and the transactions of `/v1`, or the locks and the leases of a keyspace.

import { field, isDotSegment, percentEncode, toText } from './bytes.js';
import { h } from './dom.js';
import { count, duration, plural } from './format.js';
import { consistency, currentOrStale, json } from './http.js';
import { KeyspaceList } from './keyspace_list.js';
import { KeyspaceLocks } from './keyspace_locks.js';
import { Poll, Slot } from './live.js';
import { Pager, badge, bar, card, empty, focus, focusSelectedRow, loaded, name, search, staleNotice, table } from './parts.js';
import { link } from './route.js';
import { Transactions } from './transactions.js';

/** @import { Lock, Page, Place } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Parameters } from './route.js' */
/** @import { Store } from './store.js' */

const INTERVAL_MS = 2000;
/** The largest page of the API. The console sorts only what it has loaded. */
const LOADED_LOCKS = 1000;
const PAGE_ROWS = 15;

/** @param {AbortSignal} signal @param {Store} store */
export function locksPage(signal, store) {
  const keyspaces = KeyspaceList.load(signal);
  /** @type {Slot<(parameters: Parameters) => import('./dom.js').Child>} */
  const views = new Slot(signal);
  return (/** @type {Parameters} */ parameters) => {
    const [caller, { prefix = '' }] = [store.caller.value, parameters];
    const hasOnlyKeyspace = caller?.keyspace && !caller.admin && caller.inspect.length + caller.keys.write.length === 0;
    const keyspace = parameters.keyspace || (hasOnlyKeyspace ? caller.keyspace : undefined);
    const chooser = keyspaces.chooser(keyspace, (it) => link('locks', { keyspace: it }), hasOnlyKeyspace ? undefined : '/v1');
    const title = keyspace ? ['Locks and leases of ', h('span', { class: chooser && 'unseen' }, name(keyspace))] : 'Locks and transactions';
    return [
      h(
        'div.title',
        h('div.heading', h('h1', title, !keyspace && chooser && ' of'), chooser),
        search('Prefix of locks', toText(prefix) ?? '', ['List'], (text) => (location.hash = link('locks', { keyspace, prefix: text }))),
      ),
      views.use([keyspace], (inner) => (keyspace ? keyspaceLocks(keyspace, store, inner) : plainLocks(inner)))(parameters),
    ];
  };
}

/** @param {string} keyspace @param {Store} store @param {AbortSignal} signal */
function keyspaceLocks(keyspace, store, signal) {
  /** @type {Slot<KeyspaceLocks>} */
  const list = new Slot(signal);
  return (/** @type {Parameters} */ { prefix = '', lease, lock }) =>
    list.use([prefix, lease], (inner) => new KeyspaceLocks({ keyspace, prefix, lease }, store, inner)).view(lock);
}

/** @param {AbortSignal} signal */
function plainLocks(signal) {
  /** @type {Slot<LockList>} */
  const list = new Slot(signal);
  /** @type {Slot<LockPanel>} */
  const panel = new Slot(signal);
  const transactions = new Transactions(signal);
  return (/** @type {Parameters} */ { prefix = '', cursor, lock }) => {
    if (!lock) panel.clear();
    return [
      lock && h('div', { key: lock }, panel.use([lock], (inner) => new LockPanel(lock, inner)).view(link('locks', { prefix, cursor }))),
      list.use([prefix, cursor], (inner) => new LockList(prefix, cursor, inner)).view(lock),
      transactions.view(),
    ];
  };
}

/** @param {Place} place */
function ownerView(place) {
  const description = field(place, 'description');
  return [
    h('span.strong', name(field(place, 'owner'), Infinity)),
    place.disconnected && [' ', badge('warn', 'Disconnected')],
    description && h('small', name(description, Infinity)),
  ];
}

/** @param {Place} holder @param {number} ageMs The time since the lock was read. */
function leaseView({ left_ms, ttl_ms }, ageMs) {
  const leftMs = Math.max(left_ms - ageMs, 0);
  return h('div.meter', { title: `of ${duration(ttl_ms)}` }, bar(leftMs / ttl_ms), h('span.long', duration(leftMs)));
}

class LockList {
  #pager = new Pager(PAGE_ROWS);

  /** @param {Bytes} prefix @param {string | undefined} cursor @param {AbortSignal} signal */
  constructor(prefix, cursor, signal) {
    this.prefix = prefix;
    this.cursor = cursor;
    this.poll = new Poll(signal, INTERVAL_MS, () =>
      currentOrStale(async (isStale) => {
        /** @type {Page<Lock>} */
        const page = await json('v1/locks', { query: { prefix, cursor, limit: String(LOADED_LOCKS), ...consistency(isStale) }, signal });
        const heldMs = (/** @type {Lock} */ lock) => lock.holders[0]?.held_ms ?? 0;
        page.items.sort((a, b) => b.waiting_count - a.waiting_count || heldMs(b) - heldMs(a));
        return page;
      }),
    );
  }

  /** @param {Bytes | undefined} selected */
  view(selected) {
    const { prefix, cursor } = this;
    const content = loaded(this.poll, 'Locks need the right `inspect`, which this token lacks for this prefix.', (page) => {
      const first = cursor && h('a', { href: link('locks', { prefix }) }, 'First locks');
      const next = page.cursor && h('a', { href: link('locks', { prefix, cursor: page.cursor }) }, 'Next locks');
      const none = empty(prefix ? 'No lock of /v1 with this prefix is held.' : 'No lock of /v1 is held.');
      return [
        staleNotice(page),
        page.items.length > 0 ? this.#pager.view(page.items, (locks) => this.#table(locks, selected)) : none,
        (first || next) && h('p.note', `The console loads up to ${count(LOADED_LOCKS)} locks at a time, by name. `, first, ' ', next),
      ];
    });
    return card('Locks', 'Longest queue first', content);
  }

  /** @param {Lock[]} locks @param {Bytes | undefined} selected */
  #table(locks, selected) {
    const { ageMs } = this.poll;
    const linkOf = (/** @type {Lock} */ lock) => link('locks', { prefix: this.prefix, cursor: this.cursor, lock: field(lock, 'name') });
    const holderCell = (/** @type {Lock} */ { holders: [first, ...others] }) =>
      first && [
        ownerView(first),
        first.mode === 'shared' && h('small', others.length > 0 ? `shared with ${plural(others.length, 'other')}` : 'shared'),
      ];
    const queueCell = (/** @type {Lock} */ { waiting: [first], waiting_count }) =>
      first
        ? [badge('warn', `${count(waiting_count)} waiting`), h('small', `for ${duration(first.waited_ms + ageMs)}`)]
        : h('span.muted', 'none');
    return table('Locks', locks, (lock) => ({ key: field(lock, 'name'), class: field(lock, 'name') === selected && 'selected' }), [
      { title: 'Lock', cell: (lock) => h('a', { href: linkOf(lock) }, name(field(lock, 'name'))) },
      { title: 'Holder', cell: holderCell },
      { title: 'Token', class: 'number wide', cell: ({ holders: [first] }) => first?.token },
      { title: 'Held for', class: 'number wide', cell: ({ holders: [first] }) => first && duration(first.held_ms + ageMs) },
      { title: 'Lease left', class: 'gauge wide', cell: ({ holders: [first] }) => first && leaseView(first, ageMs) },
      { title: 'Queue', class: 'number', cell: queueCell },
    ]);
  }
}

class LockPanel {
  #holders = new Pager(PAGE_ROWS);
  #queue = new Pager(PAGE_ROWS);

  /** @param {Bytes} lock @param {AbortSignal} signal */
  constructor(lock, signal) {
    this.lock = lock;
    /** @type {(isStale: boolean) => Promise<Partial<Lock>>} */
    const read = async (isStale) => {
      if (!isDotSegment(lock))
        return json(`v1/locks/${percentEncode(lock)}`, { query: { consistency: consistency(isStale).consistency }, also: [404], signal });
      const [first] = (await json('v1/locks', { query: { prefix: lock, limit: '1', ...consistency(isStale) }, signal })).items;
      return first?.name === lock ? first : {};
    };
    this.poll = new Poll(signal, INTERVAL_MS, () => currentOrStale(read));
  }

  /** @param {string} closeLink */
  view(closeLink) {
    const { ageMs } = this.poll;
    const identify = (/** @type {Place} */ { token }) => ({ key: String(token) });
    const content = loaded(
      this.poll,
      'This token may not inspect this lock.',
      ({ holders = [], waiting = [], waiting_count = 0, isStale }) => [
        staleNotice({ isStale }),
        holders.length === 0
          ? empty('This lock is free.')
          : this.#holders.view(holders, (page) =>
              table('Holders', page, identify, [
                { title: 'Holder', cell: ownerView },
                { title: 'Mode', class: 'wide', cell: ({ mode }) => mode },
                { title: 'Token', class: 'number', cell: ({ token }) => token },
                { title: 'Held for', class: 'number', cell: ({ held_ms }) => duration(held_ms + ageMs) },
                { title: 'Lease left', class: 'gauge', cell: (holder) => leaseView(holder, ageMs) },
              ]),
            ),
        waiting.length > 0 &&
          this.#queue.view(waiting, (page) =>
            table('Queue', page, identify, [
              { title: 'Queue', class: 'tight', cell: (place) => `${waiting.indexOf(place) + 1}.` },
              { title: 'Client', cell: ownerView },
              { title: 'Mode', class: 'wide', cell: ({ mode }) => mode },
              { title: 'Waiting for', class: 'number', cell: ({ waited_ms }) => duration(waited_ms + ageMs) },
              { title: 'Gives up in', class: 'number', cell: ({ left_ms }) => duration(left_ms - ageMs) },
            ]),
          ),
        waiting_count > waiting.length &&
          h('p.note', `These are the first ${count(waiting.length)} of ${count(waiting_count)} waiting clients.`),
        waiting_count > 0 && h('p.note', 'If a holder is stuck, stop its process. The next client gets the lock when the lease ends.'),
      ],
    );
    const title = h('span.subject', { tabindex: -1, mounted: focus }, name(this.lock, Infinity));
    return card(title, h('a.button.quiet', { href: closeLink, onclick: focusSelectedRow }, 'Close'), content);
  }
}
