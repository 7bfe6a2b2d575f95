/** Batches, against servers that give prepared responses. */

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import test from 'node:test';

import { Client, ConditionFailed, InvalidRequest, Item, LockLost, Unavailable, isOutcomeUnknown } from 'annulus-client';

import { Fake, HANG, granted, lines, ok, problem } from './fake.js';

/** @typedef {import('./fake.js').Received} Received */

const written = (/** @type {number} */ index, version = 1) => ({ index, status: 204, version });
const results = (/** @type {object[]} */ ...each) => ({ status: 200, body: lines(...each) });
const types = (/** @type {unknown[]} */ values) => values.map((value) => value?.constructor);
/** @type {(index: number, status: number, name: string, fields?: {}) => object} */
const failed = (index, status, name, fields) => ({ index, status, problem: problem(status, name, fields).body });
/** @type {(request: Received) => Record<string, any>[]} */
const itemsOf = ({ json }) => json.items.map((/** @type {object} */ item) => Object.values(item)[0]);

/**
 * @param {Pick<Client, 'batch'>} store
 * @param {Iterable<string>} keys
 */
function puts(store, keys) {
  return [...keys].reduce((batch, key) => batch.put(key, 'x'), store.batch());
}

test('items have the options and results of single calls', async (t) => {
  const read = { index: 0, status: 200, version: 3, value_base64: 'AA==', ttl_ms: 1500 };
  const conflict = failed(2, 412, 'condition-failed', { current_version: 9 });
  const fake = await Fake.start(t, results(failed(3, 404, 'key-not-found'), conflict, written(1, 4), read));
  const buffer = Uint8Array.of(0xff);
  const batch = new Client(fake.endpoint, { fence: 'job=7' }).batch().get('a').put(buffer, buffer, { ttlMs: 2000, ifAbsent: true });
  buffer.fill(0);
  const [item, version, error, existed] = await batch.put('c', '1', { ttlMs: 'keep', ifVersion: 5 }).delete('d').run();
  assert.deepEqual([item, version, existed], [new Item('a', Uint8Array.of(0), 3, 1500), 4, false]);
  assert.equal(error instanceof ConditionFailed && error.version, 9);
  const keys = itemsOf(fake.received[0]).map((fields) => fields.idempotency_key);
  const write = (/** @type {number} */ index) => ({ timeout_ms: 2000, fence: 'job=7', idempotency_key: keys[index] });
  assert.deepEqual(fake.received[0].json.items, [
    { get: { key: 'a', timeout_ms: 2000, max_value_bytes: 16384 } },
    { put: { key_base64: '/w==', value_base64: '/w==', ttl_ms: 2000, if_exists: false, ...write(1) } },
    { put: { key: 'c', value: '1', ttl: 'keep', if_version: 5, ...write(2) } },
    { delete: { key: 'd', ...write(3) } },
  ]);
});

test('wrong arguments are errors before a request', async (t) => {
  const fake = await Fake.start(t, ok());
  const batch = /** @type {any} */ (new Client(fake.endpoint).batch());
  assert.throws(() => batch.get(7), TypeError);
  assert.throws(() => batch.delete('a', { ttlMs: 1 }), TypeError);
  assert.throws(() => batch.put('a', 'x', { ifVersion: 5, ifAbsent: true }), InvalidRequest);
  assert.deepEqual(await batch.run(), []);
  await assert.rejects(batch.get('a').run({ timeoutMs: 0 }), InvalidRequest);
  assert.equal(fake.received.length, 0);
});

test('each write of each run has its own idempotency key', async (t) => {
  const fake = await Fake.start(t, results(written(0), written(1)));
  const batch = puts(new Client(fake.endpoint), 'ab');
  await batch.run();
  await batch.run({ timeoutMs: Infinity });
  assert.equal(new Set(fake.received.flatMap(itemsOf).map((item) => item.idempotency_key)).size, 4);
});

test('a rejected fence ends the lease', async (t) => {
  const fake = await Fake.start(t, granted(), results(written(0), failed(1, 409, 'stale-token')));
  const lock = await new Client(fake.endpoint).lock('job');
  assert.deepEqual(types(await puts(lock, 'ab').run()), [Number, LockLost]);
  assert.deepEqual(types(await puts(lock, 'ab').run()), [LockLost, LockLost]);
  assert.deepEqual([lock.held, fake.received.length, itemsOf(fake.received[1])[0].fence], [false, 2, 'job=7']);
});

test('closing the client ends the retries', async (t) => {
  const fake = await Fake.start(t, problem(503, 'no-leader', { headers: { 'retry-after': '100' } }));
  const client = new Client(fake.endpoint, { timeoutMs: 600_000 });
  const running = puts(client, 'ab').run();
  await fake.next();
  client.close();
  assert.deepEqual(types(await running), [Unavailable, Unavailable]);
});

test('a signal ends the batch, whose outcome is unknown only after a request', async (t) => {
  const fake = await Fake.start(t, HANG);
  const batch = puts(new Client(fake.endpoint, { timeoutMs: 600_000 }), 'ab');
  await assert.rejects(batch.run({ signal: AbortSignal.abort() }), (error) => !isOutcomeUnknown(error));
  const controller = new AbortController();
  const running = batch.run({ signal: controller.signal });
  await fake.next();
  controller.abort();
  await assert.rejects(running, (error) => error === controller.signal.reason && isOutcomeUnknown(error));
  assert.deepEqual(getEventListeners(controller.signal, 'abort'), []);
});
