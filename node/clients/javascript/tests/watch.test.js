/** Watches, against a server that gives prepared responses. */

import assert from 'node:assert/strict';
import { getEventListeners, once } from 'node:events';
import { performance } from 'node:perf_hooks';
import test from 'node:test';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';

import { Client, InvalidRequest } from 'annulus-client';

import { Fake, HANG, event, problem, stream } from './fake.js';

/** @typedef {import('./fake.js').Writer} Writer */

const LIMIT = { timeout: 30_000 };
const START = event('progress', 'start');
const NO_LEADER = problem(503, 'no-leader');

/** @type {Writer} */
const end = (response) => response.end();
/** @param {string} id */
const put = (id, value = '') => event('put', id, { key: 'a', version: 1, value });
/** @param {Fake} fake */
const sentIds = (fake) => fake.received.map(({ headers }) => headers['last-event-id']);

/**
 * Starts a watch, which ends with the test.
 * @param {import('node:test').TestContext} t
 * @param {Fake} fake
 * @param {import('annulus-client').WatchOptions} [options]
 */
async function open(t, fake, options) {
  const watch = await new Client(fake.endpoint).watch(options);
  t.after(() => watch.close());
  return watch;
}

/**
 * @param {import('annulus-client').Watch} watch
 * @param {number} count
 * @returns {Promise<any[]>}
 */
async function take(watch, count) {
  const events = [];
  while (events.length < count) events.push((await watch.next()).value);
  return events;
}

/**
 * @param {import('annulus-client').Watch} watch
 * @param {number} count
 */
async function takeIds(watch, count) {
  return (await take(watch, count)).map(({ id }) => id);
}

test('the options of a watch become its request', LIMIT, async (t) => {
  const fake = await Fake.start(t, stream(START));
  await open(t, fake, { prefixes: ['a/', ''], keys: [Uint8Array.of(255)], locks: ['l&'], lockPrefixes: ['m'], values: true, current: true });
  await open(t, fake, { from: 'earlier' });
  assert.deepEqual(fake.received.map(({ url }) => url), [
    '/v1/watch?prefix=a%2F&prefix=&key=%FF&locks=l%26&lock_prefix=m&values=true&current=true&progress=2s&timeout=2000ms',
    '/v1/watch?progress=2s&timeout=2000ms',
  ]);
  assert.deepEqual(sentIds(fake), [undefined, 'earlier']);
});

test('a mistake in the options does not start another watch than intended', LIMIT, async (t) => {
  const fake = await Fake.start(t, stream(START));
  /** @type {any[]} */
  const [mistyped, invalid] = [['a/', { prefix: 'a/' }, { prefixes: 'a/' }], [{ keys: [] }, { from: '' }, { from: null }, { timeoutMs: 0 }]];
  for (const options of mistyped) await assert.rejects(open(t, fake, options), TypeError);
  for (const options of invalid) await assert.rejects(open(t, fake, options), InvalidRequest);
  assert.equal(fake.received.length, 0);
});

test('each kind of event has its fields', LIMIT, async (t) => {
  const holders = [{ token: 3, owner: 'one', description: 'test', mode: 'shared' }];
  const events = [
    event('reset', '1', { reason: 'requested' }),
    event('put', '2', { key: 'a', version: 1, value: 'é', ttl_ms: 5, later: true }),
    event('put', '3', { key_base64: '/w==', version: 2, value_base64: '/g==' }),
    event('put', '4', { key: 'a', version: 3 }),
    event('delete', '5', { key: 'a', version: 4, expired: true }),
    event('lock', '6', { name_base64: '/w==', holders }),
    event('progress', '7'),
  ];
  const found = await take(await open(t, await Fake.start(t, stream(events.join('')))), events.length);
  assert.deepEqual([found[1].text, found[3].text], ['é', null]);
  assert.throws(() => found[2].text, TypeError);
  assert.deepEqual(found, [
    { type: 'reset', id: '1', reason: 'requested' },
    { type: 'put', id: '2', key: 'a', version: 1, ttlMs: 5, value: Uint8Array.of(0xc3, 0xa9) },
    { type: 'put', id: '3', key: '\udcff', version: 2, ttlMs: null, value: Uint8Array.of(254) },
    { type: 'put', id: '4', key: 'a', version: 3, ttlMs: null, value: null },
    { type: 'delete', id: '5', key: 'a', version: 4, expired: true },
    { type: 'lock', id: '6', name: '\udcff', holders },
    { type: 'progress', id: '7' },
  ]);
});

test('unknown parts are ignored, and a chunk can end anywhere', LIMIT, async (t) => {
  const unknown = ': comment\n\nretry: 60000\n\nevent: constructor\ndata: no JSON\nid: 1\n\n';
  const text = `${unknown}id:2\r\nidentity: 3\r\nevent:put\rdata: {"key":"😀",\r\n: comment\ndata:"version":1}\r\n\r\n${event('later', '4')}`;
  /** @type {Writer} */
  const slowly = async (response) => {
    for (const byte of Buffer.from(text)) {
      response.write(Uint8Array.of(byte));
      await sleep(1);
    }
    response.end();
  };
  const fake = await Fake.start(t, stream(START, slowly), stream(put('5')));
  const [, first, second] = await take(await open(t, fake), 3);
  assert.deepEqual([first.id, first.key, second.id], ['2', '😀', '5']);
  assert.deepEqual(sentIds(fake), [undefined, '4']);
});

test('a large event is read, up to a limit', LIMIT, async (t) => {
  const value = '\0'.repeat(2 ** 20);
  for (const endless of [`data: ${'x'.repeat(2 ** 25)}`, `data: ${'x'.repeat(2 ** 20)}\n`.repeat(33)]) {
    const watch = await open(t, await Fake.start(t, stream(START + put('1', value) + endless)));
    assert.ok((await take(watch, 2))[1].text === value);
    await assert.rejects(watch.next(), { name: 'AnnulusError', message: /more than 33554432 characters/ });
  }
});

test('an invalid event is not skipped', LIMIT, async (t) => {
  for (const invalid of ['event: put\ndata: {\nid: 2\n\n', event('delete', '2', { version: 1 }), put('')]) {
    const watch = await open(t, await Fake.start(t, stream(START + put('1') + invalid + put('3'))));
    assert.deepEqual(await takeIds(watch, 2), ['start', '1']);
    await assert.rejects(watch.next(), { name: 'AnnulusError', message: /event is invalid/ });
    assert.equal((await watch.next()).done, true);
  }
});

test('a watch reconnects with a new connection', LIMIT, async (t) => {
  const fake = await Fake.start(t, stream(START, end), stream(put('1')));
  await take(await open(t, fake), 2);
  assert.notEqual(fake.received[0].port, fake.received[1].port);
});

test('a watch keeps its connection while the program blocks the event loop', LIMIT, async (t) => {
  /** @type {(response: import('node:http').ServerResponse) => void} */
  let onResponse = () => {};
  const responded = new Promise((resolve) => (onResponse = resolve));
  const fake = await Fake.start(t, stream(START, onResponse));
  const ids = takeIds(await open(t, fake), 2);
  const response = await responded;
  // Timers run next after this phase of the event loop, before the event is read.
  await nextTurn();
  response.write(put('1'), () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5200));
  assert.deepEqual([await ids, fake.received.length], [['start', '1'], 1]);
});

test('reconnecting has growing pauses and no deadline', LIMIT, async (t) => {
  const fake = await Fake.start(t, ...Array(5).fill(stream(START, end)), ...Array(4).fill(NO_LEADER), stream(put('1')));
  const watch = await new Client(fake.endpoint, { timeoutMs: 800 }).watch();
  const began = performance.now();
  for await (const { id } of watch) if (id === '1') break;
  assert.ok(performance.now() - began > 1000);
});

test('a permanent error is thrown', LIMIT, async (t) => {
  /** @type {[number, string, string][]} */
  const cases = [
    [400, 'invalid-parameter', 'InvalidRequest'],
    [401, 'unauthenticated', 'AccessDenied'],
    [403, 'forbidden', 'AccessDenied'],
    [409, 'update-unfinished', 'InvalidRequest'],
  ];
  for (const [status, type, name] of cases) {
    const fake = await Fake.start(t, stream(START, end), problem(status, type));
    await assert.rejects(take(await open(t, fake), 2), { name, problem: type });
    await assert.rejects(open(t, fake), { name, problem: type });
    assert.equal(fake.received.length, 3);
  }
});

test('a long Retry-After is shortened', LIMIT, async (t) => {
  const fake = await Fake.start(t, stream(START, end), problem(503, 'overloaded', { headers: { 'Retry-After': '3600' } }), stream(put('1')));
  assert.deepEqual(await takeIds(await open(t, fake), 2), ['start', '1']);
});

test('close, the signal and break end a watch and its connection', LIMIT, async (t) => {
  for (const way of ['close', 'signal', 'break', 'unread']) {
    /** @type {(response: import('node:http').ServerResponse) => void} */
    let onResponse = () => {};
    const closed = new Promise((resolve) => (onResponse = (response) => resolve(once(response, 'close'))));
    const controller = new AbortController();
    const watch = await open(t, await Fake.start(t, stream(START, onResponse)), { signal: controller.signal });
    if (way === 'unread') controller.abort();
    for await (const { id } of watch) {
      assert.deepEqual([id, way === 'unread'], ['start', false]);
      if (way === 'break') break;
      setTimeout(() => (way === 'close' ? watch.close() : controller.abort()), 10);
    }
    await closed;
    assert.equal((await watch.next()).done, true);
    assert.equal(getEventListeners(controller.signal, 'abort').length, 0);
  }
});

test('the signal ends a watch that is connecting', LIMIT, async (t) => {
  for (const reply of [HANG, stream(': nothing\n\n'), problem(429, 'too-many-watches', { headers: { 'Retry-After': '5' } })]) {
    const fake = await Fake.start(t, stream(START, end), reply);
    const watch = await open(t, fake);
    const events = take(watch, 2);
    for (let count = 0; count < 2; count += 1) await fake.next();
    watch.close();
    assert.equal((await events)[1], undefined);
    await assert.rejects(open(t, fake, { signal: AbortSignal.timeout(50) }), { name: 'TimeoutError' });
  }
});

test('a listing has the id of its first page', LIMIT, async (t) => {
  const pages = [
    { items: [{ key: 'a/1', version: 1, value: 'x' }], cursor: 'c', id: 'first' },
    { items: [{ key: 'a/2', version: 2, value: 'y' }], cursor: null, id: 'second' },
    { items: [], cursor: null },
  ];
  const store = new Client((await Fake.start(t, ...pages.map((body) => ({ status: 200, body })))).endpoint);
  const { items, id } = await store.list('a/');
  assert.deepEqual([items.map(({ text }) => text), id], [['x', 'y'], 'first']);
  assert.deepEqual(await store.list('a/'), { items: [], id: '' });
});
