/** Signals, `close`, and locks that the program has dropped. */

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import test from 'node:test';

import { Client, LockHeld, LockLost, OutcomeUnknown, Unavailable, isOutcomeUnknown } from 'annulus-client';

import { Fake, HANG, LOST, event, granted, ok, problem, stream } from './fake.js';
import { LIMIT, LONG_MS, all, runProgram, until } from './waiting.js';

const OPTIONS = { timeoutMs: LONG_MS };
const BUSY = problem(503, 'overloaded', { headers: { 'Retry-After': '100' } });

/**
 * Aborts a call when the server has received `count` requests. Checks that it throws the reason, and returns that.
 * @param {Fake} fake
 * @param {number} count
 * @param {(signal: AbortSignal) => Promise<unknown>} call
 */
async function cancel(fake, count, call, reason = new Error('enough')) {
  const controller = new AbortController();
  const ended = assert.rejects(call(controller.signal), (error) => error === reason);
  await until(() => fake.received.length >= count);
  controller.abort(reason);
  await ended;
  assert.equal(getEventListeners(controller.signal, 'abort').length, 0);
  return reason;
}

test('a cancelled write reports whether it may have been applied', LIMIT, async (t) => {
  const partly = { status: 200, body: { deleted: 1000, more: true } };
  /** @type {[import('./fake.js').Reply[], (store: Client, signal: AbortSignal) => Promise<unknown>, boolean][]} */
  const cases = [
    [[HANG], (store, signal) => store.put('a', '1', { signal }), true],
    [[LOST, BUSY], (store, signal) => store.increment('a', 1, { signal }), true],
    [[partly, BUSY], (store, signal) => store.deletePrefix('a', { signal }), true],
    [[HANG], (store, signal) => store.get('a', { signal }), false],
  ];
  for (const [replies, call, isUnknown] of cases) {
    const fake = await Fake.start(t, ...replies);
    assert.equal(isOutcomeUnknown(await cancel(fake, replies.length, (signal) => call(new Client(fake.endpoint, OPTIONS), signal))), isUnknown);
  }
});

test('a call whose signal is already aborted sends nothing', LIMIT, async (t) => {
  const fake = await Fake.start(t, ok());
  const [store, signal] = [new Client(fake.endpoint), AbortSignal.abort()];
  for (const call of [() => store.put('a', '1', { signal }), () => store.lock('a', { signal }), () => store.watch({ signal })]) {
    await assert.rejects(call, (error) => error === signal.reason && !isOutcomeUnknown(error));
  }
  await store.put('a', '1');
  assert.equal(fake.received.length, 1);
});

test('a rejection by a proxy leaves an outcome unknown', LIMIT, async (t) => {
  for (const status of [400, 404, 413]) {
    await assert.rejects(new Client((await Fake.start(t, LOST, { status })).endpoint).put('a', '1'), OutcomeUnknown);
  }
});

test('a wait leaves the queue whatever the reason of its signal is', LIMIT, async (t) => {
  for (const reason of [new LockLost('another lock'), new LockHeld('another lock'), new Unavailable('another store')]) {
    const fake = await Fake.start(t, HANG, granted(), ok());
    await cancel(fake, 1, (signal) => new Client(fake.endpoint, OPTIONS).lock('job', { waitMs: LONG_MS, signal }), reason);
    await until(() => fake.received.at(-1)?.method === 'DELETE');
  }
});

test('a lock stays held when the loss of another lock ends its write', LIMIT, async (t) => {
  const fake = await Fake.start(t, granted(), HANG, ok());
  await new Client(fake.endpoint, OPTIONS).withLock('job', { ttlMs: LONG_MS }, async (lock) => {
    await cancel(fake, 2, (signal) => lock.put('a', '1', { signal }), new LockLost('another lock'));
    assert.ok(lock.held);
  });
});

test('close ends the wait for a lock, and releases its grant', LIMIT, async (t) => {
  const fake = await Fake.start(t, HANG, granted(), ok());
  const store = new Client(fake.endpoint, OPTIONS);
  const waiting = store.lock('job', { waitMs: Infinity });
  await fake.next();
  store.close();
  await assert.rejects(waiting, { name: 'AbortError', message: 'the client was closed' });
  await until(() => fake.received.at(-1)?.method === 'DELETE');
});

test('close ends retries, but not an attempt', LIMIT, async (t) => {
  const store = new Client((await Fake.start(t, BUSY, LOST, ok(3))).endpoint, OPTIONS);
  /** @param {Promise<number>} call */
  const closing = (call) => (store.close(), call);
  await assert.rejects(closing(store.put('a', '1')), { name: 'Unavailable', message: /closed; nothing was changed/ });
  await assert.rejects(closing(store.put('a', '1')), OutcomeUnknown);
  assert.equal(await closing(store.put('a', '1')), 3);
});

test('close ends the loops over watches, but not a watch that is read later', LIMIT, async (t) => {
  const listing = { status: 200, body: { items: [], cursor: null, id: 'listed' } };
  const fake = await Fake.start(t, ({ path }) => (path === '/v1/kv' ? listing : stream(event('progress', 'start'))));
  const store = new Client(fake.endpoint, OPTIONS);
  const unread = await store.watch();
  const loops = [all(await store.watch()), all(store.follow(''))];
  await until(() => fake.received.length === 4);
  store.close();
  await Promise.all(loops);
  assert.equal((await unread.next()).value?.id, 'start');
  unread.close();
});

test('a lock that no code can reach is neither renewed nor released', LIMIT, async (t) => {
  const fake = await Fake.start(t, granted());
  const { stderr } = await runProgram(fake.endpoint, `setInterval(gc, 50).unref(); store.lock('job', { ttlMs: 600 }).then((lock) => lock.held);`);
  assert.match(stderr, /ANNULUS_LOCK_UNREACHABLE.*`job`/);
  assert.ok(fake.received.every(({ method }) => method === 'POST'));
});

test('a lock is renewed while code waits for its loss', LIMIT, async (t) => {
  const waits = [
    `store.lock('job', { ttlMs: 600, onLost })`,
    `store.lock('job', { ttlMs: 600 }).then(({ lost }) => lost.addEventListener('abort', onLost))`,
    `process.on('exit', onLost); store.withLock('job', { ttlMs: 600 }, () => new Promise(() => {}))`,
  ];
  for (const wait of waits) {
    const fake = await Fake.start(t, ...Array(4).fill(granted()), problem(409, 'lock-not-held'));
    const { stdout, stderr } = await runProgram(fake.endpoint, `setInterval(gc, 50).unref(); const onLost = () => console.log('lost'); ${wait};`);
    assert.deepEqual([stdout, stderr], ['lost\n', '']);
  }
});
