// The keyspace that the user's credentials select, through the JSON form of the etcd API.

import { prefixEnd } from './bytes.js';
import { Failure, currentOrStale, json, lines } from './http.js';
import { listLevel } from './source.js';

/** @import { EtcdKey, EtcdRange, EtcdWatch } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { History, Listed, Source, Write } from './source.js' */

const HISTORY_CHANGES = 20;
const PREVIEW_BYTES = 256;
const COUNTED_PREFIXES = 20;

/** @param {string} path @param {object} body @param {AbortSignal} [signal] */
function call(path, body, signal) {
  return json(`v3/${path}`, { method: 'POST', body: JSON.stringify(body), signal });
}

/** @param {object} request @param {AbortSignal} signal @returns {Promise<EtcdRange>} */
function range(request, signal) {
  return call('kv/range', request, signal);
}

/** In etcd, a zero byte means the first key, or no end. @param {Bytes} prefix */
function keysOf(prefix, start = prefix) {
  return { key: btoa(start || '\0'), range_end: btoa(prefixEnd(prefix) || '\0') };
}

/** @param {EtcdKey} key @returns {Listed} */
function listed({ key, mod_revision, lease }) {
  return { key: atob(key), version: mod_revision, lease: lease && BigInt.asUintN(64, BigInt(lease)).toString(16) };
}

/** @param {string | undefined} revision Reads show this revision, or else the current one. @returns {Source} */
export function keyspace(revision) {
  /** @type {Source['list']} */
  const list = async (prefix, start, limit, serializable, signal) => {
    const { kvs = [], more = false } = await range({ ...keysOf(prefix, start), limit, keys_only: true, revision, serializable }, signal);
    return { items: kvs.map(listed), hasMore: more };
  };
  return {
    page: 'keyspace',
    versionName: 'revision',
    hasTtl: false,
    list,
    write,
    history,

    read: (key, previous, signal) =>
      currentOrStale(async (serializable) => {
        const get = async (/** @type {boolean} */ keys_only) =>
          (await range({ key: btoa(key), keys_only, revision, serializable }, signal)).kvs?.[0];
        let found = await get(previous !== undefined);
        if (found && previous && found.mod_revision !== previous.version) found = await get(false);
        if (!found) return {};
        const value = found.mod_revision === previous?.version ? previous.value : atob(found.value ?? '');
        const lease = found.lease && !revision && !serializable ? await call('lease/timetolive', { ID: found.lease }, signal) : undefined;
        return { entry: { ...listed(found), value, expiresAt: lease && Date.now() + 1000 * Number(lease.TTL ?? 0) } };
      }),

    async *watch(prefix, signal) {
      for await (const result of results([{ create_request: { ...keysOf(prefix), progress_notify: true, fragment: true } }], signal)) {
        if (result.canceled) throw new Failure(503, result.cancel_reason ?? 'The member has ended the watch.');
        if (result.created) yield undefined;
        for (const { type, kv } of result.events ?? []) yield { key: atob(kv.key), action: type === 'DELETE' ? 'delete' : 'put' };
      }
    },

    // The etcd API has no sizes, so this counts the keys of the first prefixes.
    async usage(prefix, signal) {
      const amount = async (/** @type {Bytes} */ name) => {
        const { count = 0 } = await range({ ...keysOf(name), count_only: true, revision }, signal);
        return { keys: Number(count), accuracy: /** @type {const} */ ('exact') };
      };
      const { rows } = await listLevel({ list }, prefix, '', false, signal);
      const entries = [];
      for (const { name } of rows.filter((row) => !row.item).slice(0, COUNTED_PREFIXES)) {
        entries.push({ name_base64: btoa(name), ...(await amount(name)) });
      }
      const total = await amount(prefix);
      const rest = entries.reduce((keys, entry) => keys - entry.keys, total.keys);
      return { total, entries: entries.sort((a, b) => b.keys - a.keys), rest: rest > 0 ? { ...total, keys: rest } : undefined, quotas: [] };
    },
  };
}

/** @param {Write} write */
async function write({ key, version, value, expiry }) {
  const name = { key: btoa(key) };
  const response = await call('kv/txn', {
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

/** @param {object[]} requests @param {AbortSignal} signal @returns {AsyncGenerator<EtcdWatch>} */
async function* results(requests, signal) {
  const body = requests.map((request) => JSON.stringify(request)).join('\n');
  for await (const line of lines('v3/watch', { method: 'POST', body, signal })) {
    const { result, error } = JSON.parse(line || '{}');
    if (error) throw new Failure(error.http_code ?? 503, error.message);
    if (result) yield result;
  }
}

/**
 * Follows a key back from the current revision. Each put names the revision before which the next read looks.
 * @param {Bytes} key @param {History | undefined} previous @param {AbortSignal} signal
 * @returns {Promise<History>}
 */
async function history(key, previous, signal) {
  /** @type {History['changes']} */
  const changes = [];
  /** @type {bigint | undefined} */
  let revision;
  while (changes.length < HISTORY_CHANGES) {
    if (revision !== undefined && revision < 1n) return { changes, end: 'start' };
    const result = await range({ key: btoa(key), revision: revision?.toString() }, signal).catch((error) => {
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
      const { version, isCompacted } = await lastDelete(key, revision ?? BigInt(result.header.revision), signal);
      if (!version) return { changes, end: isCompacted ? 'compacted' : 'start' };
      changes.push({ version });
    }
    revision = BigInt(changes[changes.length - 1].version) - 1n;
  }
  return { changes, end: 'limit' };
}

/**
 * Finds the last delete of a key up to a revision. Only a watch shows deletes, and its progress marks the end of the history.
 * @param {Bytes} key @param {bigint} last @param {AbortSignal} signal
 * @returns {Promise<{version?: string, isCompacted: boolean}>}
 */
async function lastDelete(key, last, signal, first = '1') {
  const request = { key: btoa(key), start_revision: first, filters: ['NOPUT'], progress_notify: true };
  let version;
  for await (const result of results([{ create_request: request }, { progress_request: {} }], signal)) {
    if (result.compact_revision && BigInt(result.compact_revision) > BigInt(first))
      return lastDelete(key, last, signal, result.compact_revision);
    if (result.canceled) break;
    version = result.events?.findLast(({ kv }) => BigInt(kv.mod_revision) <= last)?.kv.mod_revision ?? version;
    const reached = result.events?.at(-1)?.kv.mod_revision ?? result.header.revision ?? 0;
    if (!result.created && BigInt(reached) >= last) return { version, isCompacted: first !== '1' };
  }
  throw new Failure(503, 'The member has ended the watch of the history.');
}
