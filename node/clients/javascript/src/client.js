/** The client of a store. */

import { setTimeout as sleep } from 'node:timers/promises';

import { Again, Calls, problemError } from './calls.js';
import { readCredentials } from './credentials.js';
import { Unavailable } from './errors.js';
import { acquireLock } from './lock.js';
import { parseEndpoint } from './transport.js';
import { Watch } from './watch.js';
import { Item, keyPath, pack, readItem, segment, toBytes, toKey, toMs, toText } from './wire.js';
import { Writes, versionOf } from './writes.js';

/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./calls.js').Request} Request */
/** @typedef {import('./credentials.js').CredentialOptions} CredentialOptions */
/** @typedef {import('./transport.js').Response} Response */
/** @typedef {import('./lock.js').Lock} Lock */
/** @typedef {import('./lock.js').LockOptions} LockOptions */
/** @typedef {import('./watch.js').WatchOptions} WatchOptions */
/** @typedef {{ items: Item[], cursor: string | null, id: string, tag?: string }} Page */

/**
 * @typedef {object} ClientOptions
 * @property {number} [timeoutMs] The time that each call may take with all its retries, 10 seconds by default. Each method can set another one.
 * @property {string} [fence] Makes all writes depend on a lock that another process holds. It has the form of `Lock.fence` and of
 *   `$ANNULUS_FENCE`, which `annulus lock` sets for its command. The store rejects `touch` then, because a remaining time cannot depend on a lock.
 */

const PAGE_KEYS = 1000;

/** A client of one store. */
export class Client extends Writes {
  #calls;
  #fence;

  /**
   * `endpoints` are addresses of members or of a sidecar, such as `127.0.0.1:7070`. Without any, `$ANNULUS_ENDPOINT` has them, separated by
   * commas, and the default is `127.0.0.1:7070`. Name several members, so that the client continues when one is lost. The last argument can be
   * options. With an `https://` endpoint, all endpoints use TLS.
   * @param {...(string | (ClientOptions & CredentialOptions))} endpoints
   */
  constructor(...endpoints) {
    super();
    /** @type {ClientOptions & CredentialOptions} */
    const { timeoutMs = 10_000, fence, ...files } = Object.assign({}, ...endpoints.filter((each) => typeof each !== 'string'));
    const given = endpoints.filter((each) => typeof each === 'string');
    const named = given.length > 0 ? given : (process.env.ANNULUS_ENDPOINT || '127.0.0.1:7070').split(',');
    const trimmed = named.map((text) => text.trim());
    this.#calls = new Calls(trimmed.map(parseEndpoint), timeoutMs, readCredentials(trimmed, files));
    this.#fence = fence;
  }

  /**
   * Returns a key with its value, or `null` if it does not exist.
   * @param {Data} key
   * @param {CallOptions} [options]
   * @returns {Promise<Item | null>}
   */
  async get(key, options) {
    const name = toText(toKey(key));
    /** @param {Response} response */
    const read = (response) => {
      if (response.status === 404) return null;
      const ttl = response.headers['annulus-ttl'];
      return new Item(name, new Uint8Array(response.body), versionOf(response), ttl === undefined ? null : parseInt(String(ttl), 10));
    };
    return this._call({ method: 'GET', path: keyPath(key), effect: 'read' }, read, options);
  }

  /**
   * Yields the keys that begin with `prefix`, in the order of their bytes, with their values.
   *
   * `start` is the first key, or the next one if it does not exist. Further keys are requested as needed, and `timeoutMs` applies to each request.
   * Keys that change during the scan can have their old or new value.
   * @param {Data} [prefix]
   * @param {{ start?: Data } & CallOptions} [options]
   * @returns {AsyncGenerator<Item, void, void>}
   */
  scan(prefix = '', options = {}) {
    return this.#items(prefix, true, options);
  }

  /**
   * Yields the keys that begin with `prefix` without their values. Otherwise it is like `scan`.
   * @param {Data} [prefix]
   * @param {{ start?: Data } & CallOptions} [options]
   * @returns {AsyncGenerator<string, void, void>}
   */
  async *keys(prefix = '', options = {}) {
    for await (const { key } of this.#items(prefix, false, options)) yield key;
  }

  /**
   * Returns all keys that begin with `prefix`, like `scan`, and an `id`. A watch that starts `from` this id receives every later change.
   *
   * With more than 1000 keys, the watch can repeat changes that `items` already shows. The id is empty if the member has an older release.
   * @param {Data} [prefix]
   * @param {CallOptions} [options]
   * @returns {Promise<{ items: Item[], id: string }>}
   */
  async list(prefix = '', options = {}) {
    const pages = await this.#refresh(prefix, new Map(), options);
    const [first] = pages.values();
    return { items: [...itemsOf(pages)], id: first.id };
  }

  /**
   * Starts a watch, and returns it when it is established. It then yields every later change, also if members fail.
   *
   * Read it with `for await`. It keeps a connection open until `break`, `close()` or `signal` ends it. A store with members of an older release
   * rejects it with an `InvalidRequest`, whose `problem` is `update-unfinished`.
   * @param {WatchOptions} [options]
   * @returns {Promise<Watch>}
   */
  async watch(options = {}) {
    return Watch._open(this.#calls, options);
  }

  /**
   * Yields all keys that begin with `prefix`: first as they are now, then after each change.
   *
   * It polls the store every `intervalMs` (1 second by default), and the store sends the keys only if something was changed. If several changes
   * happen between two requests, it yields the last state. While the store is unavailable, it waits. It ends when `signal` is aborted.
   * @param {Data} prefix
   * @param {{ intervalMs?: number, signal?: AbortSignal }} [options]
   * @returns {AsyncGenerator<Map<string, Item>, void, void>}
   */
  async *follow(prefix, { intervalMs = 1000, signal } = {}) {
    /** @type {Map<string, Page>} */
    let pages = new Map();
    for (let isFirst = true; !signal?.aborted; isFirst = false) {
      try {
        if (!isFirst) await sleep(intervalMs, undefined, { signal });
        const before = versions(pages);
        pages = await this.#refresh(prefix, pages, { signal });
        if (isFirst || versions(pages) !== before) yield new Map([...itemsOf(pages)].map((item) => [item.key, item]));
      } catch (error) {
        if (!signal?.aborted && (isFirst || !(error instanceof Unavailable))) throw error;
      }
    }
  }

  /**
   * Sets the remaining time of a key, without a new version. With `null`, the key no longer expires. Returns whether the key exists.
   * @param {Data} key
   * @param {{ ttlMs: number | null } & CallOptions} options
   * @returns {Promise<boolean>}
   */
  async touch(key, { ttlMs, ...options }) {
    const body = JSON.stringify({ keys: [{ ...pack('key', toKey(key)), ttl_ms: ttlMs === null ? null : toMs(ttlMs) }] });
    return this._call({ method: 'POST', path: '/v1/touch', effect: 'write', body }, readTouched, options);
  }

  /**
   * Waits until a lock is held, and returns it. Release it at the end, or use `withLock`.
   *
   * Throws `LockHeld` if another client still holds it when the wait is over.
   * @param {Data} name
   * @param {LockOptions} [options]
   * @returns {Promise<Lock>}
   */
  async lock(name, options = {}) {
    return acquireLock(this.#calls, name, options);
  }

  /**
   * Calls `work` while a lock is held, and releases the lock after it.
   *
   * Throws `LockLost` if `work` succeeds, but the lock was lost while it ran.
   * @template T
   * @param {Data} name
   * @param {LockOptions} options
   * @param {(lock: Lock) => T | Promise<T>} work
   * @returns {Promise<T>}
   */
  async withLock(name, options, work) {
    const lock = await this.lock(name, options);
    let result;
    try {
      result = await work(lock);
    } catch (error) {
      // The error that ended the work is more important.
      await lock.release().catch(() => {});
      throw error;
    }
    await lock.release();
    return result;
  }

  /**
   * Closes the idle connections. Locks stay held, watches stay open, and later calls still work.
   *
   * Idle connections do not keep the process running.
   */
  close() {
    this.#calls.transport.close();
  }

  /**
   * @internal
   * @template T
   * @param {Request} request
   * @param {(response: Response) => T} read
   * @param {CallOptions} [options]
   * @returns {Promise<T>}
   */
  async _call(request, read, options) {
    const isFenced = this.#fence !== undefined && request.effect !== 'read';
    const headers = isFenced ? { ...request.headers, 'Annulus-Fence': String(this.#fence) } : request.headers;
    return this.#calls.call({ ...request, headers }, read, options);
  }

  /**
   * @param {Data} prefix
   * @param {boolean} values
   * @param {{ start?: Data } & CallOptions} options
   */
  async *#items(prefix, values, { start, ...options }) {
    /** @type {string | null} */
    let query = start === undefined ? '' : `&start=${segment(start)}`;
    while (query !== null) {
      /** @type {Page} */
      const page = await this.#page(prefix, values, query, undefined, options);
      yield* page.items;
      query = nextQuery(page);
    }
  }

  /**
   * Requests the pages that have changed.
   * @param {Data} prefix
   * @param {Map<string, Page>} known
   * @param {CallOptions} options
   */
  async #refresh(prefix, known, options) {
    /** @type {Map<string, Page>} */
    const pages = new Map();
    for (let query = /** @type {string | null} */ (''); query !== null; ) {
      const page = /** @type {Page} */ (await this.#page(prefix, true, query, known.get(query), options));
      pages.set(query, page);
      query = nextQuery(page);
    }
    return pages;
  }

  /**
   * Returns a page of keys, or `known` if it has not changed.
   * @param {Data} prefix
   * @param {boolean} values
   * @param {string} more
   * @param {Page} [known]
   * @param {CallOptions} [options]
   * @returns {Promise<Page>}
   */
  async #page(prefix, values, more, known, options) {
    const query = `prefix=${segment(toBytes(prefix))}&limit=${PAGE_KEYS}&values=${values}${more}`;
    /** @type {Record<string, string>} */
    const headers = known?.tag === undefined ? {} : { 'If-None-Match': known.tag };
    /** @param {Response} response */
    const read = (response) => (response.status === 304 && known ? known : readPage(response));
    return this._call({ method: 'GET', path: '/v1/kv', effect: 'read', query, headers }, read, options);
  }
}

/** @param {Page} page */
function nextQuery({ cursor }) {
  return cursor === null ? null : `&cursor=${segment(cursor)}`;
}

/** @param {Map<string, Page>} pages */
function* itemsOf(pages) {
  for (const { items } of pages.values()) yield* items;
}

/** @param {Map<string, Page>} pages */
function versions(pages) {
  return JSON.stringify([...itemsOf(pages)].map(({ key, version }) => [key, version]));
}

/**
 * @param {Response} response
 * @returns {Page}
 */
function readPage({ headers, body }) {
  const { items, cursor, id } = JSON.parse(body.toString());
  if (cursor !== null && typeof cursor !== 'string') throw new Error('the cursor is not a string');
  return { items: items.map(readItem), cursor, id: typeof id === 'string' ? id : '', tag: headers.etag };
}

/** @param {Response} response */
function readTouched({ body }) {
  const [touched] = JSON.parse(body.toString()).keys;
  if (!touched.problem) return true;
  const { status } = touched.problem;
  const error = problemError(status, touched.problem);
  if (error.problem === 'key-not-found') return false;
  const isUnknown = error.problem === 'outcome-unknown' || error.problem === 'internal';
  throw status === 408 || status === 429 || status >= 500 ? new Again(error.message, { isUnknown }) : error;
}
