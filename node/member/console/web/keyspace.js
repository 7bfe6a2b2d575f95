// A keyspace. Its values are read and written through the JSON form of the etcd API.

import { field, percentEncode, prefixEnd } from './bytes.js';
import { Failure, currentOrStale, json, lines } from './http.js';

/** @import { EtcdKey, EtcdRange, EtcdWatch, KeyspaceKeys } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Batch, History, Listed, Source, Write } from './source.js' */

const HISTORY_CHANGES = 20;
const PREVIEW_BYTES = 256;
const USAGE_ENTRIES = 100;

/** The etcd API of one keyspace. */
class Etcd {
  #headers;

  /** @param {string} keyspace */
  constructor(keyspace) {
    this.#headers = { 'Annulus-Keyspace': percentEncode(keyspace) };
  }

  /** @param {string} path @param {object} body @param {AbortSignal} [signal] */
  call(path, body, signal) {
    return json(`v3/${path}`, { method: 'POST', headers: this.#headers, body: JSON.stringify(body), signal });
  }

  /** @param {object} request @param {AbortSignal} signal @returns {Promise<EtcdRange>} */
  range(request, signal) {
    return this.call('kv/range', request, signal);
  }

  /** @param {object[]} requests @param {AbortSignal} signal @returns {AsyncGenerator<EtcdWatch>} */
  async *watch(requests, signal) {
    const body = requests.map((request) => JSON.stringify(request)).join('\n');
    for await (const line of lines('v3/watch', { method: 'POST', headers: this.#headers, body, signal })) {
      const { result, error } = JSON.parse(line || '{}');
      if (error) throw new Failure(error.http_code ?? 503, error.message);
      if (result) yield result;
    }
  }
}

/** In etcd, a zero byte means the first key, or no end. @param {Bytes} prefix */
function keysOf(prefix, start = prefix) {
  return { key: btoa(start || '\0'), range_end: btoa(prefixEnd(prefix) || '\0') };
}

/** @param {EtcdKey} key @returns {Listed} */
function listed({ key, mod_revision, lease }) {
  return { key: atob(key), version: mod_revision, lease: lease && BigInt.asUintN(64, BigInt(lease)).toString(16) };
}

/**
 * Lists keys with their sizes. That needs no right to read their values.
 * @param {string} keyspace @param {Record<string, Bytes | undefined>} query @param {AbortSignal} signal
 * @returns {Promise<Batch | undefined>} Nothing if the keyspace does not exist, or while members run an older release.
 */
async function listSizes(keyspace, query, signal) {
  /** @type {Partial<KeyspaceKeys>} */
  const { keys, next } = await json(`v1/keyspaces/${percentEncode(keyspace)}/keys`, { query, also: [404, 409], signal });
  const items = keys?.map((it) => ({ key: field(it, 'name'), version: String(it.mod_revision), size: it.value_bytes, lease: it.lease }));
  return items && { items, hasMore: next !== undefined };
}

/** @param {string} name @param {string | undefined} revision Reads show this revision, or else the current one. @returns {Source} */
export function keyspace(name, revision) {
  const etcd = new Etcd(name);
  return {
    page: 'keyspace',
    keyspace: name,
    versionName: 'revision',
    hasTtl: false,
    write: (change) => write(etcd, change),
    history: (key, previous, signal) => history(etcd, key, previous, signal),
    usage: (prefix, signal) => json('v1/usage', { query: { keyspace: name, prefix, limit: String(USAGE_ENTRIES) }, signal }),

    // Only the etcd API has stale reads, and creates the keyspace `default`.
    async list(prefix, start, limit, serializable, signal) {
      const batch = !serializable && (await listSizes(name, { prefix, start: start || undefined, revision, limit: String(limit) }, signal));
      if (batch) return batch;
      const request = { ...keysOf(prefix, start), limit, keys_only: true, revision, serializable };
      const { kvs = [], more = false } = await etcd.range(request, signal);
      return { items: kvs.map(listed), hasMore: more };
    },

    read: (key, previous, signal) =>
      currentOrStale(async (serializable) => {
        const get = async (/** @type {boolean} */ keys_only) =>
          (await etcd.range({ key: btoa(key), keys_only, revision, serializable }, signal)).kvs?.[0];
        let found = await get(previous !== undefined);
        if (found && previous && found.mod_revision !== previous.version) found = await get(false);
        if (!found) return {};
        const value = found.mod_revision === previous?.version ? previous.value : atob(found.value ?? '');
        const hasExpiry = found.lease && !revision && !serializable;
        const lease = hasExpiry ? await etcd.call('lease/timetolive', { ID: found.lease }, signal) : undefined;
        return { entry: { ...listed(found), value, expiresAt: lease && Date.now() + 1000 * Number(lease.TTL ?? 0) } };
      }),

    async *watch(prefix, signal) {
      for await (const result of etcd.watch([{ create_request: { ...keysOf(prefix), progress_notify: true, fragment: true } }], signal)) {
        if (result.canceled) throw new Failure(503, result.cancel_reason ?? 'The member has ended the watch.');
        if (result.created) yield undefined;
        for (const { type, kv } of result.events ?? []) yield { key: atob(kv.key), action: type === 'DELETE' ? 'delete' : 'put' };
      }
    },
  };
}

/** @param {Etcd} etcd @param {Write} write */
async function write(etcd, { key, version, value, expiry }) {
  const name = { key: btoa(key) };
  const response = await etcd.call('kv/txn', {
    compare: [{ ...name, target: 'MOD', result: 'EQUAL', mod_revision: version }],
    success: [
      value === undefined
        ? { request_delete_range: name }
        : { request_put: { ...name, value: btoa(value), ignore_lease: expiry === 'keep' } },
    ],
    failure: [{ request_range: name }],
  });
  if (response.succeeded) return 'applied';
  // A browser repeats a request by itself if a connection that it has used before breaks, and the etcd API has no idempotency keys.
  // So if the key already has the new state, the first attempt may have caused the conflict.
  const current = response.responses[0].response_range.kvs?.[0];
  return (current && atob(current.value ?? '')) === value ? 'unknown' : 'conflict';
}

/**
 * Follows a key back from the current revision. Each put names the revision before which the next read looks.
 * @param {Etcd} etcd @param {Bytes} key @param {History | undefined} previous @param {AbortSignal} signal
 * @returns {Promise<History>}
 */
async function history(etcd, key, previous, signal) {
  /** @type {History['changes']} */
  const changes = [];
  /** @type {bigint | undefined} */
  let revision;
  while (changes.length < HISTORY_CHANGES) {
    if (revision !== undefined && revision < 1n) return { changes, end: 'start' };
    const result = await etcd.range({ key: btoa(key), revision: revision?.toString() }, signal).catch((error) => {
      if (error instanceof Failure && error.message.includes('has been compacted')) return undefined;
      throw error;
    });
    if (!result) return { changes, end: 'compacted' };
    const found = result.kvs?.[0];
    if (found) {
      const known = previous?.changes.findIndex((change) => change.version === found.mod_revision) ?? -1;
      if (previous && known >= 0) {
        const all = [...changes, ...previous.changes.slice(known)];
        return { changes: all.slice(0, HISTORY_CHANGES), end: all.length > HISTORY_CHANGES ? 'limit' : previous.end };
      }
      const value = atob(found.value ?? '');
      changes.push({ version: found.mod_revision, value: value.slice(0, PREVIEW_BYTES), size: value.length });
    } else {
      const { version, isCompacted } = await lastDelete(etcd, key, revision ?? BigInt(result.header.revision), signal);
      if (!version) return { changes, end: isCompacted ? 'compacted' : 'start' };
      changes.push({ version });
    }
    revision = BigInt(changes[changes.length - 1].version) - 1n;
  }
  return { changes, end: 'limit' };
}

/**
 * Finds the last delete of a key up to a revision. Only a watch shows deletes, and its progress marks the end of the history.
 * @param {Etcd} etcd @param {Bytes} key @param {bigint} last @param {AbortSignal} signal
 * @returns {Promise<{version?: string, isCompacted: boolean}>}
 */
async function lastDelete(etcd, key, last, signal, first = '1') {
  const request = { key: btoa(key), start_revision: first, filters: ['NOPUT'], progress_notify: true };
  let version;
  for await (const result of etcd.watch([{ create_request: request }, { progress_request: {} }], signal)) {
    if (result.compact_revision && BigInt(result.compact_revision) > BigInt(first))
      return lastDelete(etcd, key, last, signal, result.compact_revision);
    if (result.canceled) break;
    version = result.events?.findLast(({ kv }) => BigInt(kv.mod_revision) <= last)?.kv.mod_revision ?? version;
    const reached = result.events?.at(-1)?.kv.mod_revision ?? result.header.revision ?? 0;
    if (!result.created && BigInt(reached) >= last) return { version, isCompacted: first !== '1' };
  }
  throw new Failure(503, 'The member has ended the watch of the history.');
}
