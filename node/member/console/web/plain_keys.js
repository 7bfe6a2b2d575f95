// The keys of `/v1`.

import { field, fromArray, hex, isDotSegment, percentEncode, toArray } from './bytes.js';
import { consistency, currentOrStale, json, lines, send, Failure } from './http.js';
import { parse } from './json.js';

/** @import { Item, Page } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Entry, Listed, Source, Write } from './source.js' */

const MAX_KEY_BYTES = 4096;
const USAGE_ENTRIES = 100;
/** A value can have 8 MiB. */
const VALUE_TIMEOUT_MS = 30_000;

/** @type {Source} */
export const plainKeys = {
  page: 'keys',
  versionName: 'version',
  hasTtl: true,

  async list(prefix, start, limit, isStale, signal) {
    const query = { prefix, start: start.slice(0, MAX_KEY_BYTES) || undefined, limit: String(limit), ...consistency(isStale) };
    /** @type {Page<Item>} */
    const page = await json('v1/kv', { query: { ...query, sizes: 'true' }, signal });
    return { items: page.items.map(listed), hasMore: page.cursor !== null };
  },

  read: (key, previous, signal) =>
    currentOrStale(async (isStale) => ({
      entry: await (isDotSegment(key) ? readInListing(key, isStale, signal) : read(key, previous, isStale, signal)),
    })),

  write: (write) => (isDotSegment(write.key) ? writeInTransaction(write) : writeKey(write)),

  async *watch(prefix, signal) {
    let [event, hasStarted] = ['', false];
    for await (const line of lines('v1/watch', { query: { prefix, progress: '5s' }, signal })) {
      if (line.startsWith('event: ')) event = line.slice('event: '.length);
      if (!line.startsWith('data: ')) continue;
      const data = parse(line.slice('data: '.length));
      if (event === 'error') throw new Failure(data.status, data.detail);
      // A reset would send all keys.
      if (event === 'reset') return;
      if (event === 'put' || event === 'delete') yield { key: field(data, 'key'), action: data.expired ? 'expire' : event };
      else if (!hasStarted) yield undefined;
      hasStarted = true;
    }
  },

  usage: (prefix, signal) => json('v1/usage', { query: { prefix, limit: String(USAGE_ENTRIES) }, signal }),
};

/** @param {Item} item @returns {Listed} */
function listed(item) {
  return {
    key: field(item, 'key'),
    version: String(item.version),
    size: item.value_bytes,
    expiresAt: item.ttl_ms === undefined ? undefined : Date.now() + item.ttl_ms,
  };
}

/**
 * Loads the value only if it has changed. The TTL can change without the version.
 * @param {Bytes} key @param {Entry | undefined} previous @param {boolean} isStale @param {AbortSignal} signal
 * @returns {Promise<Entry | undefined>}
 */
async function read(key, previous, isStale, signal) {
  const request = { method: previous ? 'HEAD' : 'GET', query: consistency(isStale), also: [404], timeoutMs: VALUE_TIMEOUT_MS, signal };
  const { status, headers, body } = await send(`v1/kv/${percentEncode(key)}`, request);
  if (status === 404) return undefined;
  const version = /\d+/.exec(headers.get('ETag') ?? '')?.[0];
  if (version === undefined) throw new Failure(502, 'The response has no ETag. A proxy may have removed it.');
  if (previous && previous.version !== version) return read(key, undefined, isStale, signal);
  const ttl = headers.get('Annulus-TTL');
  return { key, version, value: previous?.value ?? fromArray(body), expiresAt: ttl ? Date.now() + parseInt(ttl, 10) : undefined };
}

/** @param {Bytes} key @param {boolean} isStale @param {AbortSignal} signal @returns {Promise<Entry | undefined>} */
async function readInListing(key, isStale, signal) {
  const [item] = (await json('v1/kv', { query: { prefix: key, limit: '1', values: 'true', ...consistency(isStale) }, signal })).items;
  return item && field(item, 'key') === key ? { ...listed(item), value: field(item, 'value') } : undefined;
}

/**
 * A browser repeats a request by itself if a connection that it has used before breaks. Without an id, the repeated write would
 * report a conflict with its own first attempt.
 */
function writeId() {
  return `console-${[...fromArray(crypto.getRandomValues(new Uint8Array(16)))].map(hex).join('')}`;
}

/** @param {Write} write */
async function writeKey({ key, version, value, expiry }) {
  const ttl = value === undefined || expiry === 'none' ? undefined : expiry === 'keep' ? expiry : `${expiry}ms`;
  const { status } = await send(`v1/kv/${percentEncode(key)}`, {
    method: value === undefined ? 'DELETE' : 'PUT',
    query: { ttl },
    headers: { 'If-Match': `"${version}"`, 'Idempotency-Key': writeId() },
    body: value === undefined ? undefined : toArray(value),
    also: [412],
    timeoutMs: VALUE_TIMEOUT_MS,
  });
  return status === 412 ? 'conflict' : 'applied';
}

/** @param {Write} write */
async function writeInTransaction({ key, version, value, expiry }) {
  const ttl = expiry === 'none' ? {} : expiry === 'keep' ? { ttl: expiry } : { ttl_ms: expiry };
  const operation = value === undefined ? { delete: { key } } : { put: { key, value_base64: btoa(value), ...ttl } };
  // The version is inserted as text, because it can exceed 53 bits.
  const body = `{"id":"${writeId()}","if":[{"key":"${key}","version":${version}}],"then":[${JSON.stringify(operation)}]}`;
  const { committed } = await json('v1/txn', { method: 'POST', body, timeoutMs: VALUE_TIMEOUT_MS });
  return committed ? 'applied' : 'conflict';
}
