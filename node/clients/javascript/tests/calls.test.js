/** Retries, errors and connections, against a server that gives prepared responses. */

import assert from 'node:assert/strict';
import test from 'node:test';
import { inspect } from 'node:util';

import { Client, ConditionFailed, InvalidRequest, Item, LockLost, Outcome, OutcomeUnknown } from 'annulus-client';

import { Fake, LOST, ok, problem } from './fake.js';
import { all } from './waiting.js';

const NO_LEADER = problem(503, 'no-leader');

test('the store is asked to give up before the client', async (t) => {
  const fake = await Fake.start(t, ok());
  await new Client(fake.endpoint).put('a', '1', { ttlMs: 1500, timeoutMs: 8000 });
  assert.deepEqual(fake.received[0].query, { ttl: '1500ms', timeout: '1600ms' });
});

test('a stale token settles a retried write', async (t) => {
  await assert.rejects(new Client((await Fake.start(t, LOST, problem(409, 'stale-token'))).endpoint).put('a', '1'), LockLost);
});

test('a failed condition reports the version', async (t) => {
  const fake = await Fake.start(t, problem(412, 'condition-failed', { headers: { etag: '"9"' } }), problem(412, 'condition-failed'));
  const store = new Client(fake.endpoint);
  for (const version of [9, null]) {
    await assert.rejects(store.put('a', '1', { ifVersion: 8 }), (error) => error instanceof ConditionFailed && error.version === version);
  }
  assert.equal(fake.received[0].headers['if-match'], '"8"');
});

test('invalid arguments are rejected without a request', async (t) => {
  const fake = await Fake.start(t, ok());
  const store = new Client(fake.endpoint);
  await assert.rejects(store.put('', '1'), InvalidRequest);
  await assert.rejects(store.put('\ud800', '1'), InvalidRequest);
  await assert.rejects(store.put('a', '1', { ttlMs: NaN }), InvalidRequest);
  await assert.rejects(store.put('a', '1', { timeoutMs: 0 }), InvalidRequest);
  await assert.rejects(store.deletePrefix(''), InvalidRequest);
  await assert.rejects(store.increment('a', 0.5), InvalidRequest);
  // @ts-expect-error: a number is no value
  await assert.rejects(store.put('a', 1), TypeError);
  for (const endpoint of ['127.0.0.1', 'ftp://127.0.0.1:7070', '127.0.0.1:7070/path', '127.0.0.1:99999', 'a@b:1']) {
    assert.throws(() => new Client(endpoint), InvalidRequest);
  }
  assert.ok(new Client('http://[::1]:7070/', 'store.example:7070'));
  assert.equal(fake.received.length, 0);
});

test('a connection is reused', async (t) => {
  const missing = problem(404, 'key-not-found');
  const fake = await Fake.start(t, ok(), missing, missing, ok());
  const store = new Client(fake.endpoint);
  await store.put('a', '1');
  assert.equal(await store.get('a'), null);
  assert.equal(await store.delete('a'), false);
  assert.equal(new Set(fake.received.map(({ port }) => port)).size, 1);
  store.close();
  await store.put('a', '1');
  assert.notEqual(fake.received[3].port, fake.received[0].port);
});

test('keys and values are text or any bytes', async (t) => {
  const page = { items: [{ key_base64: '/y8=', version: 2, value_base64: '/w==', ttl_ms: 1500 }], cursor: null };
  const fake = await Fake.start(t, { status: 200, body: page }, ok());
  const store = new Client(fake.endpoint);
  const [item] = await all(store.scan(Uint8Array.of(255)));
  assert.deepEqual(item, new Item('\udcff/', Uint8Array.of(255), 2, 1500));
  assert.throws(() => item.text, TypeError);
  await store.delete(item.key);
  await store.put('ä b/../%😀', 'é');
  const [scan, remove, put] = fake.received;
  assert.deepEqual([scan.query.values, remove.path], ['true', '/v1/kv/%FF/']);
  assert.deepEqual([put.path, put.body.toString()], ['/v1/kv/%C3%A4%20b/../%25%F0%9F%98%80', 'é']);
});

test('a scan requests the next page', async (t) => {
  const pages = [
    { items: [{ key: 'a/1', version: 1, value: 'x' }], cursor: 'c+/=' },
    { items: [{ key: 'a/2', version: 2, value: '' }], cursor: null },
  ];
  const fake = await Fake.start(t, ...pages.map((body) => ({ status: 200, body })));
  const items = await all(new Client(fake.endpoint).scan('a/', { start: 'a/1' }));
  assert.deepEqual(items.map(({ text }) => text), ['x', '']);
  const [first, second] = fake.received.map(({ query }) => query);
  assert.deepEqual([first.prefix, first.start, second.prefix, second.cursor, second.start], ['a/', 'a/1', 'a/', 'c+/=', undefined]);
});

test('a prefix is deleted in several requests', async (t) => {
  const first = { status: 200, body: { deleted: 1000, more: true } };
  const fake = await Fake.start(t, first, LOST, { status: 200, body: { deleted: 5, more: false } });
  assert.equal(await new Client(fake.endpoint).deletePrefix('a/'), 1005);
  const failing = await Fake.start(t, first, NO_LEADER);
  await assert.rejects(new Client(failing.endpoint, { timeoutMs: 300 }).deletePrefix('a/'), {
    name: 'OutcomeUnknown',
    message: /^1000 keys were deleted/,
  });
});

test('touch repeats only what can succeed later', async (t) => {
  /** @param {Record<string, unknown>} fields */
  const touched = (fields) => ({ status: 200, body: { keys: [{ key: 'a', ...fields }] } });
  /**
   * @param {number} status
   * @param {string} name
   */
  const failed = (status, name) => touched({ problem: problem(status, name).body });
  const fake = await Fake.start(t, failed(503, 'no-leader'), touched({ version: 1 }), failed(404, 'key-not-found'), failed(422, 'invalid-ttl'));
  const store = new Client(fake.endpoint);
  assert.equal(await store.touch('a', { ttlMs: 30_000 }), true);
  assert.equal(await store.touch('a', { ttlMs: null }), false);
  await assert.rejects(store.touch('a', { ttlMs: 0 }), InvalidRequest);
  assert.deepEqual(fake.received.map(({ json }) => json.keys[0].ttl_ms), [30_000, 30_000, null, 0]);
  const failing = await Fake.start(t, failed(504, 'outcome-unknown'), NO_LEADER);
  await assert.rejects(new Client(failing.endpoint, { timeoutMs: 300 }).touch('a', { ttlMs: 1000 }), OutcomeUnknown);
});

test('a follower polls a store without watches', async (t) => {
  /**
   * @param {string} etag
   * @param {number} version
   */
  const page = (etag, version) => ({
    status: 200,
    headers: { etag },
    body: { items: [{ key: 'c/a', version, value: String(version) }], cursor: null },
  });
  const fake = await Fake.start(t, page('"x"', 1), { status: 304 }, NO_LEADER, page('"y"', 2));
  const controller = new AbortController();
  const seen = [];
  for await (const items of new Client(fake.endpoint).follow('c/', { intervalMs: 10, signal: controller.signal })) {
    seen.push(items.get('c/a')?.text);
    if (seen.length === 2) controller.abort();
  }
  assert.deepEqual(seen, ['1', '2']);
  assert.deepEqual(fake.received.slice(0, 4).map(({ headers }) => headers['if-none-match']), [undefined, '"x"', '"x"', '"x"']);
});

test('a transaction returns what each operation returns', async (t) => {
  const results = [
    { version: 5 },
    { deleted: false },
    { version: 6, value: '42' },
    { version: 3, value: 'x' },
    { version: null, value: null },
  ];
  const replies = [
    { id: 't', committed: true, results },
    { id: 't', committed: false, results: [{ version: 1, value_base64: '/w==' }] },
    { id: 't', committed: true, results: null },
  ];
  const fake = await Fake.start(t, ...replies.map((body) => ({ status: 200, body })));
  const transaction = new Client(fake.endpoint).transaction();
  transaction.ifValue('a', '1').ifVersion('b', 0).ifExists(Uint8Array.of(255));
  transaction.put('a', '2', { ttlMs: 'keep' }).delete('b').increment('n', 2).get('g').get('h').orElse().get('a');
  const done = await transaction.run();
  const item = new Item('g', new TextEncoder().encode('x'), 3, null);
  assert.deepEqual([done.committed, done.results], [true, [5, false, 42, item, null]]);
  const other = await transaction.run();
  assert.deepEqual([other.committed, other.results], [false, [new Item('a', Uint8Array.of(255), 1, null)]]);
  const repeated = await transaction.run();
  assert.equal(repeated.committed, true);
  assert.throws(() => repeated.results, OutcomeUnknown);
  const { id, ...sent } = fake.received[0].json;
  assert.match(id, /^txn-[0-9a-f]{32}$/);
  assert.ok(Math.abs(parseInt(id.slice(4, 12), 16) - Date.now() / 1000) < 600, 'the id starts with the time');
  assert.deepEqual(sent, {
    if: [
      { key: 'a', value: '1' },
      { key: 'b', exists: false },
      { key_base64: '/w==', exists: true },
    ],
    then: [
      { put: { key: 'a', value: '2', ttl: 'keep' } },
      { delete: { key: 'b' } },
      { increment: { key: 'n', by: 2 } },
      { get: { key: 'g' } },
      { get: { key: 'h' } },
    ],
    else: [{ get: { key: 'a' } }],
  });
});

test('an outcome names the failed conditions', async (t) => {
  const conditions = [{ index: 0, key: 'a' }, { index: 1, key_base64: '/w==' }, { index: 3, lock: 'job' }];
  const bodies = [{ committed: false, results: [], failed_conditions: conditions }, { committed: false, results: null }];
  const store = new Client((await Fake.start(t, ...bodies.map((body) => ({ status: 200, body })))).endpoint);
  const outcome = await store.transaction().ifExists('a').run();
  assert.deepEqual(outcome.failedConditions, [{ index: 0, key: 'a' }, { index: 1, key: '\udcff' }, { index: 3, lock: 'job' }]);
  assert.deepEqual(outcome, new Outcome(false, []));
  assert.match(inspect(outcome), /results: \[\],\s+failedConditions: \[\s+\{ index: 0/);
  assert.deepEqual((await store.transaction().ifExists('a').run()).failedConditions, []);
});

test('a sum that no number can represent needs a BigInt', async (t) => {
  const body = { committed: true, results: [{ version: 1, value: '9007199254740993' }] };
  const store = new Client((await Fake.start(t, { status: 200, body })).endpoint);
  assert.equal(await store.increment('a', 1n), 9007199254740993n);
  await assert.rejects(store.increment('a'), RangeError);
});

test('a transaction that only reads has no id', async (t) => {
  const fake = await Fake.start(t, { status: 200, body: { id: '~x', committed: true, results: [{ version: null, value: null }] } });
  await new Client(fake.endpoint).transaction().get('a').run();
  assert.equal(fake.received[0].json.id, undefined);
});
