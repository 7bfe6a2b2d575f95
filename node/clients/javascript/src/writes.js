/** Write operations, shared by clients and locks. A lock adds its fence. */

import { CALL_OPTIONS, checkCall, is } from './arguments.js';
import { Batch } from './batch.js';
import { AccessDenied, OutcomeUnknown, Unavailable, markOutcomeUnknown } from './errors.js';
import { DELETE_CHECKS, PUT_CHECKS, deleteRequest, hasExisted, putRequest } from './key_writes.js';
import { Transaction } from './transaction.js';
import { segment, toKey, versionOf, whole } from './wire.js';

/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./retry.js').Request} Request */
/** @typedef {import('./transport.js').Response} Response */

/**
 * @typedef {object} PutOptions
 * @property {number | 'keep'} [ttlMs] The time after which the key expires. Without it, the key does not expire. With `keep`, its expiry time stays.
 * @property {number} [ifVersion] The version that the key must have. 0 means that it does not exist.
 * @property {boolean} [ifAbsent] Whether the key must not exist.
 */

const DELETE_OPTIONS = { ...DELETE_CHECKS, ...CALL_OPTIONS };
const PUT_OPTIONS = { ...PUT_CHECKS, ...CALL_OPTIONS };

/**
 * Operations that write.
 *
 * Each retries after member failures and lost responses, and writes only once.
 */
export class Writes {
  #calls;

  /**
   * @internal
   * @param {import('./calls.js').Calls} calls
   */
  constructor(calls) {
    this.#calls = calls;
  }

  /**
   * Returns a request with its fence, before the first attempt. Throws the final error if it must not be sent.
   * @internal
   * @param {Request} request
   */
  _admit(request) {
    return request;
  }

  /**
   * Learns from the final error of a request.
   * @internal
   * @param {unknown} _error
   */
  _noteError(_error) {}

  /**
   * Sends a request.
   * @internal
   * @template T
   * @param {Request} request
   * @param {(response: Response) => T} read
   * @param {CallOptions} [options]
   * @returns {Promise<T>}
   */
  async _call(request, read, options) {
    const admitted = this._admit(request);
    try {
      return await this.#calls.call(admitted, read, options);
    } catch (error) {
      // The reason of the caller's signal can be the loss of another lock.
      if (error !== options?.signal?.reason) this._noteError(error);
      throw error;
    }
  }

  /**
   * Writes a key and returns its new version.
   *
   * Throws `ConditionFailed` if the key has a different version than `ifVersion`, or exists despite `ifAbsent`.
   * @param {Data} key
   * @param {Data} value
   * @param {PutOptions & CallOptions} [options]
   * @returns {Promise<number>}
   */
  async put(key, value, options = {}) {
    checkCall('put', arguments, 3, PUT_OPTIONS);
    return this._call(putRequest(key, value, options), versionOf, options);
  }

  /**
   * Deletes a key and returns whether it existed.
   *
   * Throws `ConditionFailed` if the key has a different version than `ifVersion`.
   * @param {Data} key
   * @param {{ ifVersion?: number } & CallOptions} [options]
   * @returns {Promise<boolean>}
   */
  async delete(key, options = {}) {
    checkCall('delete', arguments, 2, DELETE_OPTIONS);
    return this._call(deleteRequest(key, options), hasExisted, options);
  }

  /**
   * Deletes all keys that begin with `prefix`, and returns how many there were.
   *
   * It deletes up to 1000 keys with each request, and `timeoutMs` applies to each. After an error, some of the keys can be deleted. The number
   * is too low if a response was lost.
   * @param {Data} prefix
   * @param {CallOptions} [options]
   * @returns {Promise<number>}
   */
  async deletePrefix(prefix, options) {
    checkCall('deletePrefix', arguments, 2, CALL_OPTIONS);
    /** @type {Request} */
    const request = { method: 'DELETE', path: '/v1/kv', effect: 'write', query: `prefix=${segment(toKey(prefix, 'the prefix'))}` };
    let deleted = 0;
    for (let more = true; more; ) {
      try {
        const page = await this._call(request, readDeleted, options);
        deleted += page.deleted;
        more = page.more;
      } catch (error) {
        if (deleted === 0) throw error;
        const isCancelled = error === options?.signal?.reason;
        if (isCancelled) markOutcomeUnknown(error);
        if (isCancelled || !(error instanceof Unavailable || error instanceof AccessDenied)) throw error;
        throw new OutcomeUnknown(`${deleted} keys were deleted, and others may be left: ${error.message}`, { cause: error });
      }
    }
    return deleted;
  }

  /**
   * Adds `by` to a number and returns the sum. `by` can be negative. If it is a `BigInt`, so is the sum.
   *
   * The value is a decimal number as text. A key that does not exist counts as 0. The expiry time stays. Throws `InvalidRequest` if the value is
   * not a whole number, or if the sum does not fit into 64 bits.
   * @template {number | bigint} [T=number]
   * @param {Data} key
   * @param {T} [by]
   * @param {CallOptions} [options]
   * @returns {Promise<T extends bigint ? bigint : number>}
   */
  async increment(key, by, options) {
    checkCall('increment', arguments, 3, CALL_OPTIONS);
    const { results } = await this.transaction().increment(key, by).run(options);
    return results[0];
  }

  /**
   * Starts a transaction: operations that are applied atomically.
   *
   * The store runs transactions with the same `id` only once, within ten minutes. Choose one if a restarted program must be able to repeat the
   * transaction. It has 1 to 64 letters, digits and `._-`.
   * @param {string} [id]
   */
  transaction(id) {
    checkCall('transaction', arguments, 1);
    is.text(id ?? '', 'the id of a transaction');
    return new Transaction(this, id);
  }

  /**
   * Starts a batch: any number of independent gets, puts and deletes, which share requests.
   *
   * It is not atomic, and its items run in any order.
   */
  batch() {
    checkCall('batch', arguments, 0);
    return new Batch(this, this.#calls);
  }
}

/** @param {Response} response */
function readDeleted({ body }) {
  const { deleted, more } = JSON.parse(body.toString());
  return { deleted: whole(deleted), more: Boolean(more) };
}
