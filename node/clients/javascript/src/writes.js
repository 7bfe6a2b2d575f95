/** Write operations, shared by clients and locks. A lock adds its fence. */

import { randomName } from './calls.js';
import { AccessDenied, InvalidRequest, OutcomeUnknown, Unavailable } from './errors.js';
import { Transaction } from './transaction.js';
import { keyPath, segment, toBytes, toMs, whole } from './wire.js';

/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./calls.js').Request} Request */
/** @typedef {import('./transport.js').Response} Response */

/**
 * @typedef {object} PutOptions
 * @property {number | 'keep'} [ttlMs] The time after which the key expires. Without it, the key does not expire. With `keep`, its expiry time stays.
 * @property {number} [ifVersion] The version that the key must have. 0 means that it does not exist.
 * @property {boolean} [ifAbsent] Whether the key must not exist.
 */

/**
 * Operations that write.
 *
 * Each retries after member failures and lost responses, and writes only once.
 */
export class Writes {
  /**
   * Sends a request.
   * @internal
   * @template T
   * @param {Request} _request
   * @param {(response: Response) => T} _read
   * @param {CallOptions} [_options]
   * @returns {Promise<T>}
   */
  async _call(_request, _read, _options) {
    throw new Error('a subclass makes the request');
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
  async put(key, value, { ttlMs, ifVersion, ifAbsent, ...options } = {}) {
    const query = ttlMs === undefined ? '' : ttlMs === 'keep' ? 'ttl=keep' : `ttl=${toMs(ttlMs)}ms`;
    const headers = writeHeaders(ifVersion, ifAbsent);
    const body = toBytes(value);
    return this._call({ method: 'PUT', path: keyPath(key), effect: 'write', query, headers, body }, versionOf, options);
  }

  /**
   * Deletes a key and returns whether it existed.
   *
   * Throws `ConditionFailed` if the key has a different version than `ifVersion`.
   * @param {Data} key
   * @param {{ ifVersion?: number } & CallOptions} [options]
   * @returns {Promise<boolean>}
   */
  async delete(key, { ifVersion, ...options } = {}) {
    const headers = writeHeaders(ifVersion);
    return this._call({ method: 'DELETE', path: keyPath(key), effect: 'write', headers }, ({ status }) => status !== 404, options);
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
    if (toBytes(prefix).length === 0) throw new InvalidRequest('the prefix is empty; nothing was changed');
    let deleted = 0;
    for (let more = true; more; ) {
      /** @type {Request} */
      const request = { method: 'DELETE', path: '/v1/kv', effect: 'write', query: `prefix=${segment(prefix)}` };
      try {
        const page = await this._call(request, readDeleted, options);
        deleted += page.deleted;
        more = page.more;
      } catch (error) {
        if (!(error instanceof Unavailable || error instanceof AccessDenied) || deleted === 0) throw error;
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
    return new Transaction(this, id);
  }
}

/**
 * Returns the version in the `ETag`.
 * @param {Response} response
 */
export function versionOf({ headers }) {
  const [, version] = /^"([0-9]+)"$/.exec(headers.etag ?? '') ?? [];
  return whole(Number(version));
}

/**
 * Returns the condition of a write and a random idempotency key.
 * @param {number} [ifVersion]
 * @param {boolean} [ifAbsent]
 * @returns {Record<string, string>}
 */
function writeHeaders(ifVersion, ifAbsent) {
  const name = { 'Idempotency-Key': randomName() };
  if (ifAbsent || ifVersion === 0) return { ...name, 'If-None-Match': '*' };
  return ifVersion === undefined ? name : { ...name, 'If-Match': `"${ifVersion}"` };
}

/** @param {Response} response */
function readDeleted({ body }) {
  const { deleted, more } = JSON.parse(body.toString());
  return { deleted: whole(deleted), more: Boolean(more) };
}
