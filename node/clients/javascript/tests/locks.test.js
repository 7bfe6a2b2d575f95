/** Locks, against a server that gives prepared responses. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { performance } from 'node:perf_hooks';
import test from 'node:test';

import { Client, LockHeld, LockLost } from 'annulus-client';

import { Fake, HANG, LOST, granted, ok, problem } from './fake.js';

const NOT_HELD = problem(409, 'lock-not-held');

test('a lock is held during the work and released after it', async (t) => {
  const fake = await Fake.start(t, granted(), ok(3), ok());
  const result = await new Client(fake.endpoint).withLock('jobs/a b', { owner: 'pod-1', description: 'nightly' }, async (lock) => {
    assert.deepEqual([lock.held, lock.token, lock.fence, lock.lost.aborted], [true, 7, 'jobs%2Fa%20b=7', false]);
    return lock.put('report', 'line 1');
  });
  assert.equal(result, 3);
  const [acquire, put, release] = fake.received;
  assert.deepEqual([acquire.method, acquire.path], ['POST', '/v1/locks/jobs%2Fa%20b']);
  assert.deepEqual(acquire.json, { owner: 'pod-1', description: 'nightly', mode: 'exclusive', ttl_ms: 10_000, wait_ms: 0 });
  assert.equal(put.headers['annulus-fence'], 'jobs%2Fa%20b=7');
  assert.deepEqual([release.method, release.query.token], ['DELETE', '7']);
});

test('the holder is reported', async (t) => {
  const holder = { owner: 'pod-2', token: 6, description: 'nightly' };
  const fake = await Fake.start(t, problem(423, 'lock-held', { holder, waiting: 0 }), problem(423, 'lock-held'));
  await assert.rejects(new Client(fake.endpoint).lock('job'), (error) => {
    assert.ok(error instanceof LockHeld);
    assert.deepEqual(error.holder, holder);
    return true;
  });
  await assert.rejects(new Client(fake.endpoint).lock('job'), { name: 'LockHeld', holder: null });
});

test('an ended wait leaves the queue', async (t) => {
  const fake = await Fake.start(t, HANG, granted(), ok());
  const controller = new AbortController();
  const lock = new Client(fake.endpoint).lock('job', { waitMs: 60_000, signal: controller.signal });
  const first = await fake.next();
  controller.abort(new Error('enough'));
  await assert.rejects(lock, /enough/);
  const [again, release] = [await fake.next(), await fake.next()];
  assert.equal(again.headers['idempotency-key'], first.headers['idempotency-key']);
  assert.deepEqual([again.json.wait_ms, release.method, release.query.token], [0, 'DELETE', '7']);
});

test('a released lock rejects writes', async (t) => {
  const lock = await new Client((await Fake.start(t, granted())).endpoint).lock('job');
  await lock.release();
  assert.ok(!lock.held);
  await assert.rejects(lock.put('a', '1'), LockLost);
});

test('a lock is lost when the store reports it', async (t) => {
  const fake = await Fake.start(t, granted(), NOT_HELD);
  /** @type {(error: LockLost) => void} */
  let report = () => {};
  const reported = new Promise((resolve) => (report = resolve));
  const lock = await new Client(fake.endpoint).lock('job', { ttlMs: 600, onLost: report });
  assert.ok((await reported) instanceof LockLost);
  assert.ok(lock.lost.aborted && lock.lost.reason instanceof LockLost);
  const before = fake.received.length;
  await assert.rejects(lock.put('a', '1'), LockLost);
  await assert.rejects(lock.increment('a'), LockLost);
  await assert.rejects(lock.deletePrefix('a'), LockLost);
  await assert.rejects(lock.release(), LockLost);
  assert.equal(fake.received.length, before);
});

test('a lock is lost when its lease ends without a response', async (t) => {
  const fake = await Fake.start(t, granted({ validMs: 700 }), HANG);
  const began = performance.now();
  const lock = await new Client(fake.endpoint).lock('job', { ttlMs: 600 });
  await once(lock.lost, 'abort');
  assert.ok(performance.now() - began >= 680);
  assert.ok(!lock.held);
});

test('a stale token ends the lock', async (t) => {
  const fake = await Fake.start(t, granted(), problem(409, 'stale-token'));
  await assert.rejects(new Client(fake.endpoint).withLock('job', {}, (lock) => lock.put('a', '1')), LockLost);
  assert.equal(fake.received.length, 2, 'a lost lock is not released');
});

test('the end of the work reports a loss unless the work failed', async (t) => {
  for (const error of [undefined, new Error('the work failed')]) {
    const fake = await Fake.start(t, granted(), NOT_HELD);
    const work = new Client(fake.endpoint).withLock('job', { ttlMs: 600 }, async (lock) => {
      await once(lock.lost, 'abort');
      if (error) throw error;
    });
    await assert.rejects(work, error ?? LockLost);
  }
});

test('a release without a response is no error', async (t) => {
  for (const replies of [[LOST], [LOST, NOT_HELD]]) {
    const fake = await Fake.start(t, granted(), ...replies);
    await new Client(fake.endpoint, { timeoutMs: 300 }).withLock('job', {}, () => {});
  }
});

test('a transaction that only reads has no fence', async (t) => {
  const read = { status: 200, body: { id: '~1', committed: true, results: [{ key: 'a', version: null, value: null }] } };
  const fake = await Fake.start(t, granted(), read, ok());
  await new Client(fake.endpoint).withLock('job', {}, async (lock) => {
    assert.deepEqual((await lock.transaction().get('a').run()).results, [null]);
  });
  assert.equal(fake.received[1].headers['annulus-fence'], undefined);
});
