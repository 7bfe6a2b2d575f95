/** Batches: independent gets, puts and deletes that share requests. */

import { CALL_OPTIONS, checkCall } from './arguments.js';
import { Schedule } from './batch_schedule.js';
import { randomName } from './calls.js';
import { DELETE_CHECKS, PUT_CHECKS, deleteRequest, hasExisted, putRequest } from './key_writes.js';
import { readKey } from './reads.js';
import { keyPath, toKey, versionOf } from './wire.js';

/** @typedef {import('./wire.js').Data} Data */

/**
 * The result of an item: an `Item` or `null` for a get, the version for a put, whether the key existed for a delete, or an error.
 * @typedef {import('./wire.js').Item | null | number | boolean | import('./errors.js').AnnulusError} BatchResult
 */

/** Builds a batch. Each method returns the batch itself, and `run` sends it. */
export class Batch {
  #store;
  #calls;
  /** @type {Omit<import('./batch_flight.js').Entry, 'index'>[]} */
  #items = [];

  /**
   * @internal
   * @param {import('./writes.js').Writes} store
   * @param {import('./calls.js').Calls} calls
   */
  constructor(store, calls) {
    this.#store = store;
    this.#calls = calls;
  }

  /**
   * Reads a key, as `Client.get`.
   * @param {Data} key
   */
  get(key) {
    checkCall('get', arguments, 1);
    const bytes = toKey(copy(key));
    this.#items.push({ request: { method: 'GET', path: keyPath(bytes), key: bytes, effect: 'read' }, read: (reply) => readKey(bytes, reply) });
    return this;
  }

  /**
   * Writes a key, as `Client.put`.
   * @param {Data} key
   * @param {Data} value
   * @param {import('./writes.js').PutOptions} [options]
   */
  put(key, value, options = {}) {
    checkCall('put', arguments, 3, PUT_CHECKS);
    this.#items.push({ request: putRequest(copy(key), copy(value), options), read: versionOf });
    return this;
  }

  /**
   * Deletes a key, as `Client.delete`.
   * @param {Data} key
   * @param {{ ifVersion?: number }} [options]
   */
  delete(key, options = {}) {
    checkCall('delete', arguments, 2, DELETE_CHECKS);
    this.#items.push({ request: deleteRequest(copy(key), options), read: hasExisted });
    return this;
  }

  /**
   * Sends the items, and returns a result for each, in their order.
   *
   * A result is what the method of the same name of `Client` returns, or the `AnnulusError` that it throws. `timeoutMs` applies to each item. If no
   * item gets a result from the store for that time, the remaining ones are not sent, and get `Unavailable`. `signal` ends the whole batch.
   *
   * Each write is applied once. Another `run` makes new writes.
   * @param {import('./calls.js').CallOptions} [options]
   * @returns {Promise<BatchResult[]>}
   */
  async run(options = {}) {
    checkCall('run', arguments, 1, CALL_OPTIONS);
    const entries = this.#items.map(({ request, read }, index) => ({ index, request: renewed(request), read }));
    return new Schedule(this.#store, this.#calls, entries, options).run();
  }
}

/**
 * Copies bytes, because the program can reuse its buffer for the next item.
 * @param {Data} data
 */
function copy(data) {
  return data instanceof Uint8Array ? new Uint8Array(data) : data;
}

/**
 * Returns a copy with its own idempotency key. The key of an earlier run would need the age of that run.
 * @param {import('./retry.js').Request} request
 */
function renewed(request) {
  return request.effect === 'read' ? request : { ...request, headers: { ...request.headers, 'Idempotency-Key': randomName() } };
}
