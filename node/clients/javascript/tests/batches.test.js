/** Batches, against servers that give prepared responses. */

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { performance } from 'node:perf_hooks';
import test from 'node:test';

import { Client, ConditionFailed, InvalidRequest, Item, LockLost, OutcomeUnknown, Unavailable, isOutcomeUnknown } from 'annulus-client';

import { Fake, HANG, LOST, granted, lines, ok, problem } from './fake.js';
import { FakeStore, KEYS } from './fake_store.js';
import { until } from './waiting.js';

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

/**
 * @param {import('node:test').TestContext} t
 * @param {true} [batches]
 */
async function routed(t, batches) {
  const store = await FakeStore.start(t);
  store.batches = batches;
  const client = await store.untilRouted(new Client(store.members[0].endpoint, { timeoutMs: 60_000 }));
  t.after(() => client.close());
  for (const { server } of store.members) server.received.length = 0;
  return { client, members: store.members };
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

test('an omitted value is read alone', async (t) => {
  const omitted = { index: 0, status: 200, version: 3, value_omitted: true };
  const fake = await Fake.start(t, results(omitted, written(1)), { status: 200, body: Buffer.of(7), headers: { etag: '"3"' } });
  assert.deepEqual(await new Client(fake.endpoint).batch().get('a').put('b', 'x').run(), [new Item('a', Uint8Array.of(7), 3, null), 1]);
});

test('a rejected fence ends the lease', async (t) => {
  const fake = await Fake.start(t, granted(), results(written(0), failed(1, 409, 'stale-token')));
  const lock = await new Client(fake.endpoint).lock('job');
  assert.deepEqual(types(await puts(lock, 'ab').run()), [Number, LockLost]);
  assert.deepEqual(types(await puts(lock, 'ab').run()), [LockLost, LockLost]);
  assert.deepEqual([lock.held, fake.received.length, itemsOf(fake.received[1])[0].fence], [false, 2, 'job=7']);
});

test('items go to their leaders in limited requests', async (t) => {
  const { client, members } = await routed(t, true);
  const batch = puts(client, Array(300).fill(KEYS[1])).put(KEYS[1], 'x'.repeat(20_000));
  for (let count = 0; count < 40; count += 1) batch.put(KEYS[2], 'x'.repeat(10_000));
  assert.deepEqual(await batch.run(), [...Array(301).fill(1), ...Array(40).fill(2)]);
  const counts = members.map((member) => member.requests('/v1/batch').map(({ json }) => json.items.length).sort((a, b) => a - b));
  assert.deepEqual(counts, [[], [44, 256], [13, 27]]);
});

test('an older store gets a limited number of single requests', async (t) => {
  const { client, members } = await routed(t);
  let most = 0;
  members[1].override = async () => {
    await until(() => members[1].requests('/v1/kv').length >= 32);
    most ||= members[1].requests('/v1/kv').length;
    return undefined;
  };
  assert.deepEqual(await puts(client, Array(50).fill(KEYS[1])).run(), Array(50).fill(1));
  assert.deepEqual([most, members[1].requests('/v1/batch')], [32, []]);
});

test('a rejected batch is sent as single requests', async (t) => {
  const fake = await Fake.start(t, problem(404, 'unknown-path'), ok(5));
  assert.deepEqual(await puts(new Client(fake.endpoint), 'abc').run(), [5, 5, 5]);
  assert.deepEqual(fake.received.map(({ method }) => method), ['POST', 'PUT', 'PUT', 'PUT']);
});

test('a blocked key in each request holds back no other item', async (t) => {
  let count = 0;
  const fake = await Fake.start(t, (request) => ({
    status: 200,
    async write(response) {
      count += request.json.items.length;
      response.write(lines(...itemsOf(request).map((_, index) => written(index)).slice(1)));
      await until(() => count === 1000);
      response.end(lines(written(0)));
    },
  }));
  assert.deepEqual(await puts(new Client(fake.endpoint), Array(1000).fill('a')).run({ timeoutMs: 200_000 }), Array(1000).fill(1));
});

test('items leave a member that freezes during its response', async (t) => {
  const { client, members } = await routed(t, true);
  const headers = { 'annulus-epoch': '1' };
  members[1].override = ({ path }) => (path === '/v1/batch' ? { status: 200, headers, write: (it) => it.write(lines(written(0, 7))) } : HANG);
  const began = performance.now();
  assert.deepEqual(await puts(client, Array(3).fill(KEYS[1])).run(), [7, 0, 0]);
  assert.ok(performance.now() - began < 10_000);
});

test('an item without a line is retried with its key and age', async (t) => {
  const body = Buffer.from(`${lines(written(1, 7))}{"index":0,"sta`);
  /** @type {import('./fake.js').Writer} */
  const write = (response) => response.write(body, () => response.destroy());
  for (const reply of [{ status: 200, body }, { status: 200, write }]) {
    const fake = await Fake.start(t, reply, ok(8));
    assert.deepEqual(await puts(new Client(fake.endpoint), 'ab').run(), [8, 7]);
    const [first, { headers }] = fake.received;
    assert.equal(headers['idempotency-key'], itemsOf(first)[0].idempotency_key);
    assert.match(String(headers['idempotency-age']), /^[0-9]+ms$/);
  }
});

test('retries share requests and have an age', async (t) => {
  const { client, members } = await routed(t, true);
  members[1].override = () => LOST;
  assert.deepEqual(await puts(client, Array(3).fill(KEYS[1])).run(), [0, 0, 0]);
  const [retried, first] = members.slice(0, 2).map((member) => member.requests('/v1/batch').flatMap(itemsOf));
  assert.deepEqual(retried.map((item) => item.idempotency_key).sort(), first.map((item) => item.idempotency_key).sort());
  assert.deepEqual([...first, ...retried].map((item) => item.idempotency_age_ms > 0), [false, false, false, true, true, true]);
});

test('a rejected retry leaves the outcome unknown', async (t) => {
  for (const rejection of [problem(403, 'forbidden'), problem(409, 'idempotency-forgotten'), problem(413, 'value-too-large')]) {
    const fake = await Fake.start(t, LOST, problem(404, 'unknown-path'), rejection);
    assert.deepEqual(types(await puts(new Client(fake.endpoint), 'ab').run()), [OutcomeUnknown, OutcomeUnknown]);
  }
});

test('temporary results are retried', async (t) => {
  const fake = await Fake.start(t, results(failed(0, 429, 'rate-limited'), written(1)), problem(503, 'no-leader'), ok(2));
  assert.deepEqual(await puts(new Client(fake.endpoint), 'ab').run(), [2, 1]);
});

test('a silent store costs one timeout', async (t) => {
  const batch = puts(new Client((await Fake.start(t, HANG)).endpoint), Array(3000).fill('a'));
  const began = performance.now();
  const errors = types(await batch.run({ timeoutMs: 2000 }));
  assert.ok(performance.now() - began < 3800);
  assert.deepEqual([errors[0], errors.at(-1)], [OutcomeUnknown, Unavailable]);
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
