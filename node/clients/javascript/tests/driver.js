/** The driver of this library for the scenarios in tests/clients/scenarios, whose README has the protocol. Run it with `node --expose-gc`. */

import { createInterface } from 'node:readline';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { AccessDenied, Client, ConditionFailed, InvalidRequest, Item, LockHeld, LockLost, OutcomeUnknown, Unavailable } from 'annulus-client';

/** @typedef {Record<string, any>} Request */

class Unsupported extends Error {}

/**
 * The names of errors in the protocol. A subclass is listed before its base class.
 * @type {[new (message: string) => Error, string][]}
 */
const ERRORS = [
  [ConditionFailed, 'condition-failed'],
  [LockHeld, 'lock-held'],
  [LockLost, 'lock-lost'],
  [AccessDenied, 'denied'],
  [Unavailable, 'unavailable'],
  [OutcomeUnknown, 'outcome-unknown'],
  [InvalidRequest, 'invalid'],
  [TypeError, 'invalid'],
  [Unsupported, 'unsupported'],
];

/**
 * The objects of the library, by the field of a request and the name in that field.
 * @type {Record<string, Map<string, any>>}
 */
const objects = { client: new Map(), lock: new Map(), watch: new Map(), moment: new Map() };
/**
 * The controllers of the running requests.
 * @type {Map<number, AbortController>}
 */
const running = new Map();

/**
 * Returns the object that a request names in the first of `fields` that it has.
 * @param {Request} request
 * @param {...string} fields
 */
function find(request, ...fields) {
  const field = fields.find((name) => name in request) ?? fields[0];
  return objects[field].get(request[field]);
}

/**
 * Stores an object under the name that a request has in `field`.
 * @param {Request} request
 * @param {string} field
 * @param {unknown} object
 */
function keep(request, field, object) {
  objects[field].set(request[field], object);
}

/** @param {Iterable<import('annulus-client').Item> | AsyncIterable<import('annulus-client').Item>} items */
async function texts(items) {
  const entries = [];
  for await (const { key, text } of items) entries.push([key, text]);
  return Object.fromEntries(entries);
}

/** @param {Error} error */
function errorName(error) {
  return error.name === 'AbortError' ? 'cancelled' : (ERRORS.find(([type]) => error instanceof type)?.[1] ?? 'other');
}

/** @param {import('annulus-client').BatchResult} result */
function describeResult(result) {
  if (result instanceof Error) return { error: errorName(result) };
  return { ok: result instanceof Item ? { value: result.text, version: result.version } : result };
}

/** @type {Record<string, (client: any, request: Request) => Promise<unknown>>} */
const MISUSES = {
  'endpoints-as-list': (_, { endpoint, key }) => new Client(/** @type {any} */ ([endpoint])).put(key, 'x'),
  'empty-endpoint': (_, { key }) => new Client('').put(key, 'x'),
  'unknown-option': (client, { key }) => client.put(key, 'x', { ttl: 30_000 }),
  'foreign-option': (client, { key }) => client.delete(key, { ttlMs: 30_000 }),
  'two-conditions': (client, { key }) => client.put(key, 'x', { ifVersion: 5, ifAbsent: true }),
  'negative-ttl': (client, { key }) => client.put(key, 'x', { ttlMs: -1000 }),
  'text-as-flag': (client, { key }) => client.put(key, 'x', { ifAbsent: 'false' }),
  'number-as-key': (client) => client.put(7, 'x'),
};

/** @type {Record<string, (request: Request, controller: AbortController) => unknown>} */
const OPERATIONS = {
  connect(request) {
    const { endpoints, timeout_ms: timeoutMs, discover, ca, token_file: tokenFile, cert, cert_key: certKey } = request;
    keep(request, 'client', new Client(...endpoints, { timeoutMs, discover, ca, tokenFile, cert, certKey }));
  },

  close: (request) => find(request, 'client').close(),

  async get(request) {
    const item = await find(request, 'moment', 'client').get(request.key);
    return item && { value: item.text, version: item.version };
  },

  scan: (request) => texts(find(request, 'moment', 'client').scan(request.prefix)),

  put(request) {
    const { key, value, ttl_ms: ttlMs, if_version: ifVersion, if_absent: ifAbsent } = request;
    return find(request, 'lock', 'client').put(key, value, { ttlMs, ifVersion, ifAbsent });
  },

  delete: (request) => find(request, 'client').delete(request.key),

  touch: (request) => find(request, 'client').touch(request.key, { ttlMs: request.ttl_ms }),

  async batch(request, { signal }) {
    const batch = find(request, 'client').batch();
    for (const { op, key, value, ttl_ms: ttlMs, if_version: ifVersion, if_absent: ifAbsent } of request.items) {
      if (op === 'put') batch.put(key, value, { ttlMs, ifVersion, ifAbsent });
      else batch[op](key);
    }
    return (await batch.run({ signal })).map(describeResult);
  },

  increment: (request) => find(request, 'client').increment(request.key, request.by),

  async txn(request) {
    const transaction = find(request, 'client').transaction();
    for (const { key, value, version, exists } of request.if ?? []) {
      if (value !== undefined) transaction.ifValue(key, value);
      else if (version !== undefined) transaction.ifVersion(key, version);
      else transaction[exists ? 'ifExists' : 'ifAbsent'](key);
    }
    for (const { key, value } of request.then ?? []) transaction.put(key, value);
    const { committed, failedConditions } = await transaction.run();
    return { committed, failed: failedConditions.map((/** @type {{ index: number }} */ { index }) => index) };
  },

  async acquire(request, { signal }) {
    const { name, ttl_ms: ttlMs, wait_ms: waitMs, shared } = request;
    const lock = await find(request, 'client').lock(name, { ttlMs, waitMs, shared, signal });
    keep(request, 'lock', lock);
    return lock.token;
  },

  held: (request) => find(request, 'lock').held,

  release: (request) => find(request, 'lock').release(),

  async forget(request) {
    objects.lock.delete(request.lock);
    // The target of a weak reference stays alive until the end of the turn in which it was used.
    await nextTurn();
    /** @type {() => void} */ (globalThis.gc)();
  },

  cancel: ({ target }) => running.get(target)?.abort(),

  async watch(request) {
    const { prefix, current, after: from } = request;
    const controller = new AbortController();
    const events = await find(request, 'client').watch({ prefixes: [prefix], values: true, current, from, signal: controller.signal });
    keep(request, 'watch', { events, controller });
  },

  follow(request) {
    const controller = new AbortController();
    keep(request, 'watch', { events: find(request, 'client').follow(request.prefix, { signal: controller.signal }), controller });
  },

  async next(request, { signal }) {
    const { events, controller } = find(request, 'watch');
    signal.addEventListener('abort', () => controller.abort());
    const { done, value } = await events.next();
    // A cancelled iteration ends without an error.
    if (done) throw Object.assign(new Error('the iteration has ended'), { name: 'AbortError' });
    if (value instanceof Map) return texts(value.values());
    return { kind: value.type, id: value.id, key: value.key, value: value.text, reason: value.reason };
  },

  async moment(request) {
    keep(request, 'moment', await find(request, 'client').moment({ keepMs: request.keep_ms }));
  },

  end: (request) => find(request, 'moment').end(),

  async misuse(request) {
    if (!Object.hasOwn(MISUSES, request.case)) throw new Unsupported(`the case ${request.case} is unknown`);
    await MISUSES[request.case](find(request, 'client'), request);
  },
};

/**
 * Runs a request, and returns the fields of its response.
 * @param {Request} request
 */
async function run(request) {
  const controller = new AbortController();
  running.set(request.n, controller);
  try {
    if (!Object.hasOwn(OPERATIONS, request.op)) throw new Unsupported(`the operation ${request.op} is unknown`);
    return { ok: (await OPERATIONS[request.op](request, controller)) ?? null };
  } catch (error) {
    const failure = /** @type {Error & { problem?: string }} */ (error);
    return { error: errorName(failure), text: failure.message, problem: failure.problem ?? '' };
  } finally {
    running.delete(request.n);
  }
}

createInterface({ input: process.stdin })
  .on('line', async (line) => {
    const request = JSON.parse(line);
    console.log(JSON.stringify({ n: request.n, ...(await run(request)) }));
  })
  .on('close', () => process.exit());
