/** Retries, errors and connections, against a server that gives prepared responses. */

import assert from 'node:assert/strict';
import { performance } from 'node:perf_hooks';
import test from 'node:test';
import { inspect } from 'node:util';

import { Client, ConditionFailed, InvalidRequest, Item, LockLost, Outcome, OutcomeUnknown, Unavailable } from 'annulus-client';

import { Fake, HANG, LOST, ok, problem, refusing } from './fake.js';
import { all } from './waiting.js';

const NO_LEADER = problem(503, 'no-leader');
const HTML = { status: 200, body: Buffer.from('<html>') };

test('a write without a response is retried with the same idempotency key', async (t) => {
  const fake = await Fake.start(t, LOST, problem(504, 'outcome-unknown'), ok(7));
  assert.equal(await new Client(fake.endpoint).put('a', '1'), 7);
  const [first, ...repeated] = fake.received;
  assert.equal(first.headers['idempotency-age'], undefined);
  assert.equal(repeated.length, 2);
  for (const { headers } of repeated) {
    assert.equal(headers['idempotency-key'], first.headers['idempotency-key']);
    assert.match(String(headers['idempotency-age']), /^[0-9]+ms$/);
  }
});

test('each write has its own idempotency key', async (t) => {
  const fake = await Fake.start(t, ok());
  const store = new Client(fake.endpoint);
  await store.put('a', '1');
  await store.put('a', '1');
  assert.notEqual(fake.received[0].headers['idempotency-key'], fake.received[1].headers['idempotency-key']);
});

test('an endpoint without a listener is skipped', async (t) => {
  const fake = await Fake.start(t, ok(3));
  const gone = await refusing();
  for (const endpoints of [[gone, fake.endpoint], [fake.endpoint, gone]]) {
    const store = new Client(...endpoints);
    for (let round = 0; round < 3; round += 1) assert.equal(await store.put('a', '1'), 3);
  }
});

test('a member that hangs uses a part of the timeout', async (t) => {
  const [hangs, fake] = [await Fake.start(t, HANG), await Fake.start(t, ok(3))];
  for (const endpoints of [[hangs.endpoint, fake.endpoint], [fake.endpoint, hangs.endpoint]]) {
    assert.equal(await new Client(...endpoints, { timeoutMs: 4000 }).put('a', '1'), 3);
  }
});

test('the store is asked to give up before the client', async (t) => {
  const fake = await Fake.start(t, ok());
  await new Client(fake.endpoint).put('a', '1', { ttlMs: 1500, timeoutMs: 8000 });
  assert.deepEqual(fake.received[0].query, { ttl: '1500ms', timeout: '1600ms' });
});

test('Retry-After is respected', async (t) => {
  const fake = await Fake.start(t, problem(429, 'overloaded', { headers: { 'Retry-After': '1' } }), ok());
  const began = performance.now();
  await new Client(fake.endpoint).put('a', '1');
  assert.ok(performance.now() - began >= 1000);
  assert.equal(fake.received.length, 2);
});

test('a conflict of transactions is repeated', async (t) => {
  const fake = await Fake.start(t, problem(409, 'txn-conflict'), { status: 200, body: { committed: true, results: [{ version: 4 }] } });
  assert.deepEqual((await new Client(fake.endpoint).transaction().put('a', '1').run()).results, [4]);
  assert.equal(fake.received[0].json.id, fake.received[1].json.id);
});

test('a store that refuses until the timeout has changed nothing', async (t) => {
  const store = new Client((await Fake.start(t, NO_LEADER)).endpoint, { timeoutMs: 300 });
  await assert.rejects(store.put('a', '1'), (error) => error instanceof Unavailable && /nothing was changed.*no-leader/.test(error.message));
  await assert.rejects(store.get('a'), (error) => error instanceof Unavailable && !/changed/.test(error.message));
});

test('the outcome is unknown if an earlier attempt was lost', async (t) => {
  const store = new Client((await Fake.start(t, LOST, NO_LEADER)).endpoint, { timeoutMs: 300 });
  await assert.rejects(store.put('a', '1'), OutcomeUnknown);
});

test('a lost write is not repeated at the next primary', async (t) => {
  const store = new Client((await Fake.start(t, LOST, problem(503, 'not-primary'), ok())).endpoint);
  await assert.rejects(store.put('a', '1'), OutcomeUnknown);
});

test('a lost read is never an unknown outcome', async (t) => {
  const store = new Client((await Fake.start(t, LOST)).endpoint, { timeoutMs: 300 });
  await assert.rejects(store.get('a'), Unavailable);
});

test('a forgotten write has an unknown outcome', async (t) => {
  const store = new Client((await Fake.start(t, LOST, problem(409, 'idempotency-forgotten'))).endpoint);
  await assert.rejects(store.put('a', '1'), (error) => error instanceof OutcomeUnknown && error.problem === 'idempotency-forgotten');
});

test('a rejected retry settles a write but no transaction', async (t) => {
  const start = async () => new Client((await Fake.start(t, LOST, problem(409, 'stale-token'))).endpoint);
  await assert.rejects((await start()).put('a', '1'), LockLost);
  await assert.rejects((await start()).increment('a'), OutcomeUnknown);
});

test('a failed condition reports the version', async (t) => {
  const fake = await Fake.start(t, problem(412, 'condition-failed', { headers: { etag: '"9"' } }), problem(412, 'condition-failed'));
  const store = new Client(fake.endpoint);
  for (const version of [9, null]) {
    await assert.rejects(store.put('a', '1', { ifVersion: 8 }), (error) => error instanceof ConditionFailed && error.version === version);
  }
  assert.equal(fake.received[0].headers['if-match'], '"8"');
});

test('a rejected request is not retried', async (t) => {
  const fake = await Fake.start(t, problem(422, 'invalid-ttl'));
  await assert.rejects(new Client(fake.endpoint).put('a', '1', { ttlMs: 0 }), { name: 'InvalidRequest', message: 'it is invalid-ttl' });
  assert.equal(fake.received.length, 1);
});

test('another server is not taken for a store', async (t) => {
  const missing = new Client((await Fake.start(t, { ...HTML, status: 404 })).endpoint);
  await assert.rejects(missing.get('a'), /not a response from an Annulus member/);
  await assert.rejects(missing.delete('a'), /not a response from an Annulus member/);
  const strange = new Client((await Fake.start(t, HTML)).endpoint, { timeoutMs: 300 });
  await assert.rejects(all(strange.scan('a')), (error) => error instanceof Unavailable && /not from an Annulus/.test(error.message));
  await assert.rejects(strange.put('a', '1'), (error) => error instanceof OutcomeUnknown && /not from an Annulus/.test(error.message));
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

test('a call ends with its signal', async (t) => {
  const fake = await Fake.start(t, HANG);
  const controller = new AbortController();
  const read = new Client(fake.endpoint).get('a', { signal: controller.signal });
  await fake.next();
  controller.abort(new Error('enough'));
  await assert.rejects(read, /enough/);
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
