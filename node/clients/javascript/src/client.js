/** The client of a store. */

import { parseEndpoint } from './address.js';
import { CALL_OPTIONS, checkCall, checkOptions, either, is } from './arguments.js';
import { Calls } from './calls.js';
import { readCredentials } from './credentials.js';
import { InvalidRequest } from './errors.js';
import { follow } from './follow.js';
import { LOCK_OPTIONS, Lock } from './lock.js';
import { Moment } from './moment.js';
import { Reads, SCAN_OPTIONS } from './reads.js';
import { problemError } from './responses.js';
import { FailedAttempt } from './retry.js';
import { Router } from './router.js';
import { readSettings } from './settings.js';
import { WATCH_OPTIONS, Watch } from './watch.js';
import { pack, toKey } from './wire.js';
import { Writes } from './writes.js';

/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./credentials.js').CredentialOptions} CredentialOptions */
/** @typedef {import('./lock.js').LockOptions} LockOptions */
/** @typedef {import('./reads.js').ScanOptions} ScanOptions */
/** @typedef {import('./retry.js').Request} Request */
/** @typedef {import('./settings.js').ClientOptions} ClientOptions */
/** @typedef {import('./transport.js').Response} Response */
/** @typedef {import('./watch.js').WatchOptions} WatchOptions */
/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./wire.js').Item} Item */

/** A client of one store. */
export class Client extends Writes {
  #calls;
  #reads;
  #fence;

  /**
   * `endpoints` are addresses of members or of a sidecar, such as `127.0.0.1:7070`. Without any, `$ANNULUS_ENDPOINT` has them, separated by
   * commas, and the default is `127.0.0.1:7070`. One is enough, because the client finds the other members. With several, it can also start while
   * one is down. The last argument can be options. With an `https://` endpoint, all endpoints use TLS.
   * @param {...(string | (ClientOptions & CredentialOptions))} endpoints
   */
  constructor(...endpoints) {
    const { endpoints: texts, timeoutMs = 10_000, discover, fence, ...files } = readSettings(endpoints);
    const calls = new Calls(new Router(texts.map(parseEndpoint), readCredentials(texts, files), discover ?? true), timeoutMs);
    super(calls);
    this.#calls = calls;
    this.#reads = new Reads(this.#calls);
    this.#fence = fence;
  }

  /**
   * Returns a key with its value, or `null` if it does not exist.
   * @param {Data} key
   * @param {CallOptions} [options]
   * @returns {Promise<Item | null>}
   */
  async get(key, options) {
    checkCall('get', arguments, 2, CALL_OPTIONS);
    return this.#reads.get(key, options);
  }

  /**
   * Yields the keys that begin with `prefix`, in the order of their bytes, with their values.
   *
   * `start` is the first key, or the next one if it does not exist. More keys are requested as needed, and `timeoutMs` applies to each request.
   * All keys are from one snapshot. With `snapshot: false`, each request reads at its own time, and a pause has no limit.
   * @param {Data} [prefix]
   * @param {ScanOptions} [options]
   * @returns {AsyncGenerator<Item, void, void>}
   */
  async *scan(prefix = '', options = {}) {
    checkCall('scan', arguments, 2, SCAN_OPTIONS);
    yield* this.#reads.scan(prefix, true, options);
  }

  /**
   * Yields the keys that begin with `prefix` without their values. Otherwise it is like `scan`.
   * @param {Data} [prefix]
   * @param {ScanOptions} [options]
   * @returns {AsyncGenerator<string, void, void>}
   */
  async *keys(prefix = '', options = {}) {
    checkCall('keys', arguments, 2, SCAN_OPTIONS);
    for await (const { key } of this.#reads.scan(prefix, false, options)) yield key;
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
    checkCall('list', arguments, 2, CALL_OPTIONS);
    const { items, id } = await this.#reads.list(prefix, options);
    return { items, id };
  }

  /**
   * Creates a snapshot that has all acknowledged writes, and each transaction completely or not at all.
   *
   * The store keeps it for `keepMs` (5 minutes by default, 24 hours at most), or until its `end`.
   * @param {{ keepMs?: number } & CallOptions} [options]
   * @returns {Promise<Moment>}
   */
  async moment(options = {}) {
    checkCall('moment', arguments, 1, { keepMs: is.duration, ...CALL_OPTIONS });
    return Moment._create(this.#calls, options);
  }

  /**
   * Returns a moment that another client has created. It sends no request.
   * @param {string} id
   * @returns {Moment}
   */
  openMoment(id) {
    checkCall('openMoment', arguments, 1);
    return new Moment(this.#calls, id);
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
    checkCall('watch', arguments, 1, WATCH_OPTIONS);
    return Watch._open(this.#calls, options);
  }

  /**
   * Yields all keys that begin with `prefix`: first as they are now, then after each change.
   *
   * It watches the prefix, and lists it after a change. Several changes can yield only their last state. While no watch works, it polls every
   * `intervalMs` (1 second by default). While the store is unavailable, it waits. It ends when `signal` is aborted or the client is closed.
   * @param {Data} prefix
   * @param {{ intervalMs?: number, signal?: AbortSignal }} [options]
   * @returns {AsyncGenerator<Map<string, Item>, void, void>}
   */
  async *follow(prefix, options = {}) {
    checkCall('follow', arguments, 2, { intervalMs: is.duration, signal: is.signal });
    yield* follow(this.#calls, prefix, options);
  }

  /**
   * Sets the remaining time of a key, without a new version. With `null`, the key no longer expires. Returns whether the key exists.
   * @param {Data} key
   * @param {{ ttlMs: number | null } & CallOptions} options
   * @returns {Promise<boolean>}
   */
  async touch(key, options) {
    checkCall('touch', arguments, 2, { ttlMs: either(null, is.duration), ...CALL_OPTIONS });
    if (options?.ttlMs === undefined) throw new InvalidRequest('`touch` needs the option `ttlMs`, a time or null; nothing was changed');
    const bytes = toKey(key);
    const body = JSON.stringify({ keys: [{ ...pack('key', bytes), ttl_ms: options.ttlMs === null ? null : Math.ceil(options.ttlMs) }] });
    return this._call({ method: 'POST', path: '/v1/touch', key: bytes, effect: 'write', body }, readTouched, options);
  }

  /**
   * Waits until a lock is held, and returns it. Keep a reference to it until its release, or use `withLock`.
   *
   * Throws `LockHeld` if another client still holds it when the wait is over.
   * @param {Data} name
   * @param {LockOptions} [options]
   * @returns {Promise<Lock>}
   */
  async lock(name, options = {}) {
    checkCall('lock', arguments, 2, LOCK_OPTIONS);
    return Lock._acquire(this.#calls, name, options);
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
    checkCall('withLock', arguments, 3);
    checkOptions('withLock', options, LOCK_OPTIONS);
    is.function(work, 'the third argument of `withLock`');
    const lock = await this.lock(name, options);
    // If `work` returns a promise that never settles, this call is garbage collected, although the program uses the lock.
    lock._keep();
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
   * Ends the current waits and the discovery of members, and closes the idle connections.
   *
   * A wait for a lock throws an `AbortError`, and loops over watches and `follow` end. Other calls finish their attempt, but do not wait for a
   * retry. Locks stay held, and later calls still work. A client that is not closed does not keep the process running.
   */
  close() {
    this.#calls.close();
  }

  /**
   * @internal
   * @param {Request} request
   * @returns {Request}
   */
  _admit(request) {
    return this.#fence && request.effect !== 'read' ? { ...request, headers: { ...request.headers, 'Annulus-Fence': this.#fence } } : request;
  }
}

/** @param {Response} response */
function readTouched({ body }) {
  const [touched] = JSON.parse(body.toString()).keys;
  if (!touched.problem) return true;
  const { status } = touched.problem;
  const error = problemError(status, touched.problem);
  if (error.problem === 'key-not-found') return false;
  const isUnknown = error.problem === 'outcome-unknown' || error.problem === 'internal';
  throw status === 408 || status === 429 || status >= 500 ? new FailedAttempt(error.message, { isUnknown, pauseMs: 0 }) : error;
}
