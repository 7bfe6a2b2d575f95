/** The events of a watch. Each has a `type`, and an `id` from which another watch can continue. */

import { AnnulusError } from './errors.js';
import { readName, strictly, unpack, whole } from './wire.js';

/** @typedef {PutEvent | DeleteEvent | LockEvent | ProgressEvent | ResetEvent} WatchEvent */

/**
 * A key was written.
 * @typedef {object} PutEvent
 * @property {'put'} type
 * @property {string} id
 * @property {string} key The key, in the same form as `Item.key`.
 * @property {number} version
 * @property {number | null} ttlMs The remaining time, or `null` if the key does not expire.
 * @property {Uint8Array | null} value The value, or `null` without the option `values`.
 * @property {string | null} text The value as text, or `null` without the option `values`. Throws a `TypeError` if it is not UTF-8.
 */

/**
 * A key was deleted, or has expired. `version` is higher than the last version of the key.
 * @typedef {{ type: 'delete', id: string, key: string, version: number, expired: boolean }} DeleteEvent
 */

/**
 * The holders of a lock have changed. A free lock has none.
 * @typedef {{ type: 'lock', id: string, name: string, holders: Holder[] }} LockEvent
 */

/** @typedef {{ token: number, owner: string, description: string, mode: 'exclusive' | 'shared' }} Holder */

/**
 * The watch has yielded all changes up to this id. After a reset, the current state is now complete.
 * @typedef {{ type: 'progress', id: string }} ProgressEvent
 */

/**
 * The current state follows, up to the next `progress`. Keys that do not appear in it no longer exist, and such locks are free.
 * @typedef {{ type: 'reset', id: string, reason: string }} ResetEvent
 */

/** @type {Record<string, (id: string, fields: Record<string, any>) => WatchEvent>} */
const READERS = {
  put: readPut,
  delete: (id, fields) => ({ type: 'delete', id, key: readName('key', fields), version: whole(fields.version), expired: fields.expired === true }),
  lock: (id, fields) => ({ type: 'lock', id, name: readName('name', fields), holders: fields.holders.map(readHolder) }),
  progress: (id) => ({ type: 'progress', id }),
  reset: (id, { reason = '' }) => ({ type: 'reset', id, reason }),
};

/** The form of an id, which must be valid in a header. */
export const EVENT_ID = /^[!-~]+$/;

/**
 * Returns an event, or `null` if its type is unknown. Throws if it is invalid, because skipping it would lose a change.
 * @param {import('./event_stream.js').RawEvent} raw
 */
export function readEvent({ type, data, id }) {
  if (!Object.hasOwn(READERS, type)) return null;
  try {
    if (!EVENT_ID.test(id)) throw new Error('the event has no id');
    return READERS[type](id, JSON.parse(data));
  } catch (cause) {
    throw new AnnulusError(`a \`${type}\` event is invalid; check that the endpoint is an Annulus member`, { cause });
  }
}

/**
 * @param {string} id
 * @param {Record<string, any>} fields
 * @returns {PutEvent}
 */
function readPut(id, fields) {
  const value = unpack('value', fields);
  const event = { type: 'put', id, key: readName('key', fields), version: whole(fields.version), ttlMs: fields.ttl_ms ?? null, value };
  // As in `Item`, the getter is not enumerable, so that copying an event with a binary value does not throw.
  return /** @type {PutEvent} */ (Object.defineProperty(event, 'text', { get: () => value && strictly.decode(value) }));
}

/**
 * @param {Record<string, any>} fields
 * @returns {Holder}
 */
function readHolder({ token, owner = '', description = '', mode = 'exclusive' }) {
  return { token: whole(token), owner, description, mode };
}
