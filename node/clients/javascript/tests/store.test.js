/** Each operation, with a real store. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { Client, ConditionFailed, InvalidRequest, LockHeld, LockLost } from 'annulus-client';

import { TEST_TIMEOUT_MS, Store, fill, live } from './processes.js';
import { all } from './waiting.js';

/** @type {[string, (client: Client, endpoints: string[]) => Promise<void>][]} */
const OPERATIONS = [
  ['any bytes can be written and read', bytes],
  ['a condition protects a key', conditions],
  ['the remaining time can be changed', times],
  ['a listing can start at a key and be deleted', listings],
  ['a number is incremented', numbers],
  ['a transaction is applied once and as a whole', transactions],
  ['a lock excludes others and fences writes', locks],
  ['a moment keeps its state', moments],
];

test('operations with a real store', live, async (t) => {
  const { endpoints } = await Store.start(t);
  const client = new Client(...endpoints, { timeoutMs: TEST_TIMEOUT_MS });
  for (const [name, check] of OPERATIONS) await t.test(name, () => check(client, endpoints));
});

/** @param {Client} client */
async function bytes(client) {
  const [key, value] = [Buffer.from('616e792fff00203f252b2e2e2fc3a4', 'hex'), Uint8Array.of(0xfe)];
  const version = await client.put(key, value, { ttlMs: 600_000 });
  const item = await client.get(key);
  assert.ok(item?.ttlMs && item.ttlMs > 590_000 && item.ttlMs <= 600_000);
  const [listed] = await all(client.scan('any/'));
  const [read] = (await client.transaction().get(item.key).run()).results;
  for (const found of [item, listed, read]) assert.deepEqual([found.key, found.value, found.version], [item.key, value, version]);
  assert.equal(await client.delete(item.key), true);
  assert.equal(await client.get(key), null);
  assert.equal(await client.delete(key), false);
}

/** @param {Client} client */
async function conditions(client) {
  const version = await client.put('condition', '1', { ifVersion: 0 });
  const isRejected = (/** @type {unknown} */ error) => error instanceof ConditionFailed && error.version === version;
  for (const condition of [{ ifAbsent: true }, { ifVersion: 0 }, { ifVersion: version + 1 }]) {
    await assert.rejects(client.put('condition', '2', condition), isRejected);
  }
  await assert.rejects(client.delete('condition', { ifVersion: version + 1 }), isRejected);
  assert.ok((await client.put('condition', '2', { ifVersion: version })) > version);
}

/** @param {Client} client */
async function times(client) {
  assert.equal(await client.touch('time', { ttlMs: 60_000 }), false);
  const version = await client.put('time', '1');
  for (const ttlMs of [60_000, null]) {
    assert.equal(await client.touch('time', { ttlMs }), true);
    const item = await client.get('time');
    assert.deepEqual([item?.version, item?.ttlMs === null], [version, ttlMs === null]);
  }
  await client.touch('time', { ttlMs: 60_000 });
  await client.put('time', '2', { ttlMs: 'keep' });
  assert.ok((await all(client.scan('time')))[0].ttlMs);
}

/** @param {Client} client */
async function listings(client) {
  const keys = Array.from({ length: 1100 }, (_, number) => `listing/${String(number).padStart(4, '0')}`);
  await fill(client, keys);
  assert.deepEqual(await all(client.keys('listing/')), keys);
  assert.deepEqual(await all(client.keys('listing/', { start: 'listing/0042' })), keys.slice(42));
  assert.deepEqual(await all(client.keys('listing/', { start: 'listing/0042+' })), keys.slice(43));
  assert.equal(await client.deletePrefix('listing/'), 1100);
  assert.deepEqual(await all(client.scan('listing/')), []);
}

/** @param {Client} client */
async function numbers(client) {
  assert.equal(await client.increment('number'), 1);
  assert.equal(await client.increment('number', -(2n ** 52n)), 1n - 2n ** 52n);
  await client.put('number', String(2n ** 63n - 1n));
  await assert.rejects(client.increment('number'), InvalidRequest);
  await client.put('number', 'one');
  await assert.rejects(client.increment('number'), InvalidRequest);
}

/** @param {Client} client */
async function transactions(client) {
  const create = client.transaction().ifAbsent('from').ifVersion('to', 0).put('from', '100').put('to', '0').orElse().get('from');
  const first = await create.run();
  assert.equal(first.committed, true);
  assert.deepEqual((await create.run()).results, first.results);
  const transfer = client.transaction().ifValue('from', '100').increment('from', -30).increment('to', 30).delete('draft');
  assert.deepEqual((await transfer.run()).results, [70, 30, false]);
  const late = await client.transaction().ifValue('from', '100').delete('from').orElse().get('from').get('draft').run();
  assert.deepEqual([late.committed, late.results[0].text, late.results[1]], [false, '70', null]);
  assert.deepEqual(late.failedConditions, [{ index: 0, key: 'from' }]);
}

/**
 * @param {Client} client
 * @param {string[]} endpoints
 */
async function locks(client, endpoints) {
  const { token, fence } = await client.withLock('a lock/1', { owner: 'one', description: 'test' }, async (lock) => {
    const holder = { owner: 'one', description: 'test', token: lock.token };
    await assert.rejects(client.lock('a lock/1', { owner: 'two' }), (error) => {
      assert.ok(error instanceof LockHeld);
      assert.deepEqual({ ...error.holder }, holder);
      return true;
    });
    await lock.put('fenced/1', '1');
    await lock.put('fenced/2', '2');
    assert.equal((await lock.transaction().ifLock(lock).increment('fenced/1').run()).committed, true);
    assert.equal((await lock.transaction().get('fenced/1').get('fenced/2').run()).results.length, 2);
    assert.equal(await lock.deletePrefix('fenced/'), 2);
    return lock;
  });
  await client.withLock('a lock/1', {}, (lock) => assert.ok(lock.token > token));
  await assert.rejects(new Client(...endpoints, { fence }).put('fenced/1', 'late'), LockLost);
}

/**
 * @param {Client} client
 * @param {string[]} endpoints
 */
async function moments(client, endpoints) {
  await client.put('moment/a', 'before');
  const created = await client.moment({ keepMs: 600_000 });
  await client.transaction().put('moment/a', 'after').put('moment/b', 'after').run();
  const moment = new Client(...endpoints, { timeoutMs: TEST_TIMEOUT_MS, fence: 'unrelated=1' }).openMoment(created.id);
  assert.deepEqual([(await moment.get('moment/a'))?.text, await moment.get('moment/b')], ['before', null]);
  assert.deepEqual((await all(moment.scan('moment/'))).map(({ text }) => text), ['before']);
  assert.deepEqual(await all(moment.keys('moment/', { start: 'moment/b' })), []);
  await moment.end();
  await created.end();
  await assert.rejects(created.get('moment/a'), { name: 'InvalidRequest', problem: 'moment-ended' });
}
