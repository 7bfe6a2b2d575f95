// The interface that the page of keys has to its data. plain_keys.js implements it for `/v1`, and keyspace.js for the etcd API.

import { childPrefix, prefixEnd } from './bytes.js';

/** @import { Usage } from '../api.js' */
/** @import { Bytes } from './bytes.js' */

/**
 * In a keyspace, the version is the revision of the last change.
 * @typedef {{key: Bytes, version: string, size?: number, expiresAt?: number, lease?: string}} Listed
 */
/** @typedef {{items: Listed[], hasMore: boolean}} Batch */
/** @typedef {Listed & {value: Bytes}} Entry */
/** @typedef {{key: Bytes, action: 'put' | 'delete' | 'expire'}} Change */
/** A number is a TTL in milliseconds. @typedef {'keep' | 'none' | number} Expiry */
/**
 * Without a value, it deletes the key. It applies only if the key has `version`, where 0 means that the key does not exist.
 * @typedef {{key: Bytes, version: string, value?: Bytes, expiry: Expiry}} Write
 */
/** @typedef {{version: string, value?: Bytes, size?: number}} PastChange A put with the start of its value, or a delete. */
/** @typedef {{changes: PastChange[], end: 'start' | 'compacted' | 'limit'}} History */
/**
 * @typedef {object} Source
 * @property {string} page
 * @property {string} [keyspace] Absent for `/v1`.
 * @property {'version' | 'revision'} versionName
 * @property {boolean} hasTtl Whether a write can set a TTL.
 * @property {(prefix: Bytes, start: Bytes, limit: number, isStale: boolean, signal: AbortSignal) => Promise<Batch>} list
 * @property {(key: Bytes, previous: Entry | undefined, signal: AbortSignal) => Promise<{entry?: Entry, isStale: boolean}>} read
 * @property {(write: Write) => Promise<'applied' | 'conflict' | 'unknown'>} write
 * @property {(prefix: Bytes, signal: AbortSignal) => AsyncIterable<Change | undefined>} watch Yields `undefined` when it has started.
 * @property {(prefix: Bytes, signal: AbortSignal) => Promise<Usage>} usage
 * @property {(key: Bytes, previous: History | undefined, signal: AbortSignal) => Promise<History>} [history]
 */
/** A longer prefix, or a key. @typedef {{name: Bytes, item?: Listed}} Row */

const PAGE_ROWS = 50;
const BATCH_KEYS = 100;
const MAX_REQUESTS = 20;

/**
 * Lists one page of the keys and the longer prefixes directly below a prefix. It skips the keys of each longer prefix, so its cost does
 * not depend on their number. `next` is the start of the next page.
 * @param {Pick<Source, 'list'>} source @param {Bytes} prefix @param {Bytes} start @param {boolean} isStale @param {AbortSignal} signal
 * @returns {Promise<{rows: Row[], next?: Bytes}>}
 */
export async function listLevel(source, prefix, start, isStale, signal) {
  /** @type {Row[]} */
  const rows = [];
  let next = start > prefix ? start : prefix;
  for (let requests = 0; requests < MAX_REQUESTS; requests++) {
    const batch = await source.list(prefix, next, BATCH_KEYS, isStale, signal);
    for (const item of batch.items) {
      if (item.key < next) continue;
      if (rows.length === PAGE_ROWS) return { rows, next };
      const child = childPrefix(item.key, prefix);
      rows.push(child ? { name: child } : { name: item.key, item });
      next = child ? prefixEnd(child) : `${item.key}\0`;
    }
    if (!batch.hasMore) return { rows };
  }
  return { rows, next };
}
