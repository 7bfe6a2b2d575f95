/** Moments: snapshots of all keys that stay readable while writes continue. */

import { CALL_OPTIONS, checkCall, matching } from './arguments.js';
import { Reads, SCAN_OPTIONS } from './reads.js';

/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./calls.js').Calls} Calls */
/** @typedef {import('./reads.js').ScanOptions} ScanOptions */
/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./wire.js').Item} Item */

const ID = /^[0-9a-f]{16}$/i;
const checkId = matching('the `id` of a moment, which has 16 hexadecimal digits', ID);

/**
 * A snapshot of all keys. `Client.moment` creates one.
 *
 * Remaining times are those at the moment. After its end, reads throw an `InvalidRequest` whose `problem` is `moment-ended`.
 */
export class Moment {
  #calls;
  #reads;
  #id;

  /**
   * @internal
   * @param {Calls} calls
   * @param {string} id
   */
  constructor(calls, id) {
    checkId(id, 'the id');
    this.#calls = calls;
    this.#reads = new Reads(calls, id);
    this.#id = id;
  }

  /**
   * @internal
   * @param {Calls} calls
   * @param {{ keepMs?: number } & CallOptions} options
   */
  static async _create(calls, { keepMs, ...options }) {
    const body = JSON.stringify(keepMs === undefined ? {} : { keep_ms: Math.ceil(keepMs) });
    // A moment whose response is lost only expires, so the outcome is never unknown.
    return new Moment(calls, await calls.call({ method: 'POST', path: '/v1/moments', effect: 'read', body }, readId, options));
  }

  /** The id, with which other clients can open the moment. */
  get id() {
    return this.#id;
  }

  /**
   * Returns a key with its value, or `null` if it did not exist.
   * @param {Data} key
   * @param {CallOptions} [options]
   * @returns {Promise<Item | null>}
   */
  async get(key, options) {
    checkCall('get', arguments, 2, CALL_OPTIONS);
    return this.#reads.get(key, options);
  }

  /**
   * Yields the keys that begin with `prefix`, like `Client.scan`. All of them show the same state.
   * @param {Data} [prefix]
   * @param {ScanOptions} [options]
   * @returns {AsyncGenerator<Item, void, void>}
   */
  async *scan(prefix = '', options = {}) {
    checkCall('scan', arguments, 2, SCAN_OPTIONS);
    yield* this.#reads.scan(prefix, true, options);
  }

  /**
   * Yields the keys that begin with `prefix` without their values.
   * @param {Data} [prefix]
   * @param {ScanOptions} [options]
   * @returns {AsyncGenerator<string, void, void>}
   */
  async *keys(prefix = '', options = {}) {
    checkCall('keys', arguments, 2, SCAN_OPTIONS);
    for await (const { key } of this.#reads.scan(prefix, false, options)) yield key;
  }

  /**
   * Ends the moment early, which frees its disk space. It is no error if the moment has already ended.
   * @param {CallOptions} [options]
   * @returns {Promise<void>}
   */
  async end(options) {
    checkCall('end', arguments, 1, CALL_OPTIONS);
    await this.#calls.call({ method: 'DELETE', path: `/v1/moments/${this.#id}`, effect: 'write' }, () => {}, options);
  }
}

/** @param {import('./transport.js').Response} response */
function readId({ body }) {
  const { id } = JSON.parse(body.toString());
  if (!ID.test(id)) throw new Error('the moment has no id');
  return String(id);
}
