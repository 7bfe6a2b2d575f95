// The locks, the elections and the leases of a keyspace, with their clients.

import { field, percentEncode } from './bytes.js';
import { Confirmation } from './confirmation.js';
import { h } from './dom.js';
import { count, duration, plural } from './format.js';
import { json } from './http.js';
import { Poll } from './live.js';
import {
  Pager,
  badge,
  bar,
  button,
  card,
  clientView,
  empty,
  focus,
  focusSelectedRow,
  loaded,
  missingNotice,
  name,
  table,
} from './parts.js';
import { keyLink, link } from './route.js';

/** @import { KeyspaceLock, KeyspaceLockList, Lease, LeaseList } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Child } from './dom.js' */
/** @import { Column } from './parts.js' */
/** @import { Store } from './store.js' */

const INTERVAL_MS = 3000;
const [LOADED_ROWS, PAGE_ROWS, SHOWN_KEYS] = [200, 10, 3];
const NAME_BYTES = 256;
const DENIED = 'This token may not see this keyspace.';
const REVOCATION =
  'The store deletes all keys of the lease, which also ends its other locks and elections. The client is not stopped: it can continue ' +
  "its work until it notices. You can't undo this.";

export class KeyspaceLocks {
  #pagers = { locks: new Pager(PAGE_ROWS), queue: new Pager(PAGE_ROWS), leases: new Pager(PAGE_ROWS) };
  /** @type {Confirmation | undefined} */
  #confirmation;

  /** @param {{keyspace: string, prefix: Bytes, lease?: string}} filter @param {Store} store @param {AbortSignal} signal */
  constructor(filter, store, signal) {
    const query = { prefix: filter.prefix || undefined, limit: String(LOADED_ROWS) };
    this.filter = filter;
    this.store = store;
    this.path = `v1/keyspaces/${percentEncode(filter.keyspace)}`;
    /** @type {Poll<KeyspaceLockList>} */
    this.locks = new Poll(signal, INTERVAL_MS, () => json(`${this.path}/locks`, { query, signal }));
    /** @type {Poll<LeaseList>} */
    this.leases = new Poll(signal, INTERVAL_MS, () => json(`${this.path}/leases`, { query: { ...query, id: filter.lease }, signal }));
  }

  /** @param {Bytes | undefined} selected The lock whose queue is shown. */
  view(selected) {
    const all = this.filter.lease && h('a', { href: link('locks', { keyspace: this.filter.keyspace }) }, 'Show all');
    return [
      selected && h('div', { key: selected }, this.#queueView(selected)),
      !this.filter.lease && card('Locks and elections', 'Longest queue first', this.#locksView(selected)),
      card('Leases', all || (this.leases.value && `${count(this.leases.value.total)} in this keyspace`), this.#leasesView()),
      this.#confirmation?.view(),
    ];
  }

  /** @param {Bytes | undefined} selected */
  #locksView(selected) {
    const nameCell = (/** @type {KeyspaceLock} */ lock) => [
      h('a', { href: link('locks', { ...this.filter, lock: field(lock, 'name') }) }, name(field(lock, 'name'))),
      lock.is_election && [' ', badge('plain', 'Election')],
      lock.waiting_count > 0 && h('div.narrow', queueCell(lock)),
    ];
    const queueCell = (/** @type {KeyspaceLock} */ { waiting_count }) =>
      waiting_count > 0 ? badge('warn', `${count(waiting_count)} waiting`) : h('span.muted', 'none');
    const rows = (/** @type {KeyspaceLock[]} */ locks) =>
      table('Locks', locks, (lock) => ({ key: field(lock, 'name'), class: field(lock, 'name') === selected && 'selected' }), [
        { title: 'Name', cell: nameCell },
        { title: 'Holder', cell: ({ holder, blocked_by }) => [ownerView(holder.lease), this.#blockerView(blocked_by)] },
        ...timeColumns((/** @type {KeyspaceLock} */ { holder }) => holder.lease, this.locks.ageMs),
        { title: 'Queue', class: 'number wide', cell: queueCell },
        this.#actionColumn((/** @type {KeyspaceLock} */ lock) => this.#button('End', lock.holder.lease, lock)),
      ]);
    return loaded(this.locks, DENIED, (list) => [
      missingNotice(list),
      list.locks.length > 0
        ? this.#pagers.locks.view(list.locks, rows)
        : !list.more && empty(`No lock or election ${this.filter.prefix ? 'with this prefix ' : ''}is held.`),
      list.more && h('p.note', 'There can be further locks. Enter a prefix to narrow the list.'),
    ]);
  }

  /** @param {Bytes} selected */
  #queueView(selected) {
    const content = loaded(this.locks, DENIED, ({ locks, more }) => {
      const lock = locks.find((it) => field(it, 'name') === selected);
      if (!lock) return empty(more ? 'This lock is not among those that are listed. Enter its name as the prefix.' : 'This lock is free.');
      const leases = [lock.holder, ...lock.waiting].map(({ lease }) => lease);
      const rows = (/** @type {Lease[]} */ page) =>
        table('Queue', page, ({ id }) => ({ key: id }), [
          {
            title: 'Place',
            class: 'tight',
            cell: (lease) => (lease === leases[0] ? badge('info', 'Holder') : `${leases.indexOf(lease)}.`),
          },
          { title: 'Client', cell: ownerView },
          { title: 'Lease', class: 'wide', cell: ({ id }) => name(id) },
          ...timeColumns((/** @type {Lease} */ lease) => lease, this.locks.ageMs),
        ]);
      const cut = `These are the first ${count(lock.waiting.length)} of ${count(lock.waiting_count)} waiting clients.`;
      return [this.#pagers.queue.view(leases, rows), lock.waiting_count > lock.waiting.length && h('p.note', cut)];
    });
    const close = h('a.button.quiet', { href: link('locks', this.filter), onclick: focusSelectedRow }, 'Close');
    return card(h('span.subject', { tabindex: -1, mounted: focus }, name(selected, Infinity)), close, content);
  }

  #leasesView() {
    const { prefix, lease } = this.filter;
    const rows = (/** @type {Lease[]} */ leases) =>
      table('Leases', leases, ({ id }) => ({ key: id }), [
        { title: 'Client', cell: ownerView },
        { title: 'Lease', class: 'tight wide', cell: ({ id }) => h('span.name.unbroken', id) },
        { title: 'Keys', class: 'names', cell: (it) => keysView(it, SHOWN_KEYS, this.#keyView) },
        ...timeColumns((/** @type {Lease} */ it) => it, this.leases.ageMs),
        this.#actionColumn((/** @type {Lease} */ it) => this.#button('Revoke', it)),
      ]);
    const none = lease ? 'This lease has ended.' : prefix ? 'No lease has a key with this prefix.' : 'No lease is listed.';
    return loaded(this.leases, DENIED, (list) => [
      missingNotice(list),
      list.leases.length > 0 ? this.#pagers.leases.view(list.leases, rows) : !list.more && empty(none),
      list.more && h('p.note', `The list has only ${plural(list.leases.length, 'lease')}. Enter a prefix of their keys to narrow it.`),
    ]);
  }

  /** The names in these lists are cut, so a long one leads to the keys that start with it. @param {Bytes} key */
  #keyView = (key) => {
    const { keyspace } = this.filter;
    return h('a', { href: key.length < NAME_BYTES ? keyLink(key, keyspace) : link('keyspace', { keyspace, prefix: key }) }, name(key));
  };

  /** @param {KeyspaceLock['blocked_by']} key */
  #blockerView(key) {
    return key && h('small', 'All clients wait for the older key ', this.#keyView(field(key, 'name')));
  }

  /** @param {string} label @param {Lease} lease @param {KeyspaceLock} [lock] */
  #button(label, lease, lock) {
    return isLease(lease) && button(label, () => this.#ask(lease, lock), 'warning');
  }

  /** @template Row @param {(row: Row) => Child} cell @returns {Column<Row> | false} */
  #actionColumn(cell) {
    return this.store.rights.mayRevokeLease(this.filter.keyspace) && { title: 'Action', class: 'number', cell };
  }

  /** @param {Lease} lease @param {KeyspaceLock} [lock] The lock that it holds. */
  #ask(lease, lock) {
    const kind = lock?.is_election ? 'election' : 'lock';
    const next = lock?.waiting_count ? 'The first waiting client becomes the holder.' : `The ${kind} becomes free.`;
    this.#confirmation = new Confirmation(
      {
        title: lock ? `Remove the holder of this ${kind}?` : 'Revoke this lease?',
        facts: [
          lock !== undefined && ['Name', name(field(lock, 'name'))],
          ['Client', ownerView(lease)],
          ['Lease', name(lease.id)],
          ['Keys of the lease', keysView(lease, Infinity, name)],
        ],
        effect: lock ? `This revokes the lease of the holder. ${next} ${REVOCATION}` : REVOCATION,
        action: 'Revoke the lease',
        path: `${this.path}/leases`,
        query: { id: lease.id },
        success: 'The lease was revoked.',
      },
      () => [this.locks, this.leases].forEach((poll) => poll.refresh()),
    );
  }
}

/** A key without a lease can block a lock. Its holder then has the id 0. @param {{id: string}} lease */
function isLease({ id }) {
  return !/^0+$/.test(id);
}

/** @param {Lease} lease */
function ownerView({ id, client }) {
  if (!isLease({ id })) return h('span.muted', 'no lease');
  return client ? clientView(client) : h('span.muted', { title: 'No running member has received a request for this lease.' }, 'unknown');
}

/** @param {Lease} lease @param {number} limit @param {(key: Bytes) => Child} keyView */
function keysView({ keys, more_keys }, limit, keyView) {
  const hidden = Math.max(keys.length - limit, 0);
  const others = more_keys ? 'and further keys' : hidden > 0 && `and ${plural(hidden, 'other')}`;
  if (keys.length === 0 && !others) return h('span.muted', 'none');
  return [keys.slice(0, limit).map((key) => h('div', keyView(field(key, 'name')))), others && h('small', others)];
}

/** @template Row @param {(row: Row) => Lease} leaseOf @param {number} ageMs The time since the list was read. @returns {Column<Row>[]} */
function timeColumns(leaseOf, ageMs) {
  const ageCell = (/** @type {Lease} */ { age_ms, is_age_exact }) =>
    age_ms === undefined ? h('span.muted', 'unknown') : `${is_age_exact ? '' : '≥ '}${duration(age_ms + ageMs)}`;
  const leftCell = (/** @type {Lease} */ { left_ms, ttl_ms }) =>
    h('div.meter', { title: `of ${duration(ttl_ms)}` }, bar(left_ms / ttl_ms), h('span.long', duration(left_ms)));
  const renewedCell = (/** @type {Lease} */ { left_ms, ttl_ms }) => `${duration(ttl_ms - left_ms)} ago`;
  const cell = (/** @type {(lease: Lease) => Child} */ view) => (/** @type {Row} */ row) => isLease(leaseOf(row)) && view(leaseOf(row));
  return [
    { title: 'Age of lease', class: 'number wide', cell: cell(ageCell) },
    { title: 'Renewed', class: 'number wide', cell: cell(renewedCell) },
    { title: 'Lease left', class: 'gauge short wide', cell: cell(leftCell) },
  ];
}
