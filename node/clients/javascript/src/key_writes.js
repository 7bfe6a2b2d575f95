/** The requests of puts and deletes, shared by single calls and batches. */

import { either, is } from './arguments.js';
import { randomName } from './calls.js';
import { InvalidRequest } from './errors.js';
import { keyPath, toBytes, toKey } from './wire.js';

/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./retry.js').Request} Request */

/** The checks of the options of a delete. */
export const DELETE_CHECKS = { ifVersion: is.version };
/** The checks of `PutOptions`. */
export const PUT_CHECKS = { ttlMs: either('keep', is.duration), ifAbsent: is.flag, ...DELETE_CHECKS };

/**
 * Returns the request of a put.
 * @param {Data} key
 * @param {Data} value
 * @param {import('./writes.js').PutOptions} options
 * @returns {Request}
 */
export function putRequest(key, value, { ttlMs, ifVersion, ifAbsent }) {
  const query = ttlMs === undefined ? '' : ttlMs === 'keep' ? 'ttl=keep' : `ttl=${Math.ceil(ttlMs)}ms`;
  return { ...keyWrite('PUT', key, ifVersion, ifAbsent), query, body: toBytes(value) };
}

/**
 * Returns the request of a delete.
 * @param {Data} key
 * @param {{ ifVersion?: number }} options
 */
export function deleteRequest(key, { ifVersion }) {
  return keyWrite('DELETE', key, ifVersion);
}

/**
 * Returns the result of a delete.
 * @param {import('./transport.js').Response} response
 */
export function hasExisted({ status }) {
  return status !== 404;
}

/**
 * Returns a write of one key, with its condition and a random idempotency key.
 * @param {'PUT' | 'DELETE'} method
 * @param {Data} data
 * @param {number} [ifVersion]
 * @param {boolean} [ifAbsent]
 * @returns {Request}
 */
function keyWrite(method, data, ifVersion, ifAbsent) {
  if (ifAbsent && ifVersion) throw new InvalidRequest('`ifAbsent` and `ifVersion` cannot both hold; use one of them; nothing was changed');
  const key = toKey(data);
  /** @type {Record<string, string>} */
  const headers = { 'Idempotency-Key': randomName() };
  if (ifAbsent || ifVersion === 0) headers['If-None-Match'] = '*';
  else if (ifVersion !== undefined) headers['If-Match'] = `"${ifVersion}"`;
  return { method, path: keyPath(key), key, effect: 'write', headers };
}
