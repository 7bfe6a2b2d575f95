/** The types of events, with a real store. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { Client, InvalidRequest } from 'annulus-client';

import { TEST_TIMEOUT_MS, Store, fill, live } from './processes.js';

/** @typedef {import('annulus-client').Watch} Watch */
/** @typedef {(client: Client, signal: AbortSignal) => Promise<void>} Check */

/**
 * Returns the next event that is not `progress`.
 * @param {Watch} watch
 * @returns {Promise<any>}
 */
async function nextChange(watch) {
  for (;;) {
    const { value } = await watch.next();
    if (value?.type !== 'progress') return value;
  }
}

/**
 * Returns a signal that ends the watches of a test.
 * @param {import('node:test').TestContext} t
 */
function endOf(t) {
  const controller = new AbortController();
  t.after(() => controller.abort());
  return controller.signal;
}

/** @type {Record<string, Check>} */
const CHECKS = {
  async 'writes, deletions and expiries are events'(client, signal) {
    const [key, value] = ['bytes/\udcff +&', Uint8Array.of(0xfe)];
    const watch = await client.watch({ keys: [key], values: true, signal });
    const version = await client.put(key, value);
    await client.delete(key);
    await client.put(key, '\0'.repeat(2 ** 20), { ttlMs: 1000 });
    const [put, deleted, large, expired] = [await nextChange(watch), await nextChange(watch), await nextChange(watch), await nextChange(watch)];
    assert.deepEqual(put, { type: 'put', id: put.id, key, version, ttlMs: null, value });
    assert.deepEqual([deleted.type, deleted.key, deleted.expired, deleted.version > version], ['delete', key, false, true]);
    assert.deepEqual([large.text.length, typeof large.ttlMs, expired.expired], [2 ** 20, 'number', true]);
    const resumed = await nextChange(await client.watch({ keys: [key], from: deleted.id, signal }));
    assert.deepEqual([resumed.version, resumed.value], [large.version, null]);
  },

  async 'the holders of a lock are events'(client, signal) {
    const watches = [await client.watch({ locks: ['jobs/1'], signal }), await client.watch({ lockPrefixes: ['jobs/'], signal })];
    const token = await client.withLock('jobs/1', { owner: 'one', description: 'test' }, (lock) => lock.token);
    for (const watch of watches) {
      const [held, free] = [await nextChange(watch), await nextChange(watch)];
      assert.deepEqual([held.name, held.holders, free.holders], ['jobs/1', [{ token, owner: 'one', description: 'test', mode: 'exclusive' }], []]);
    }
  },

  async 'a watch starts after a listing, or with the current state'(client, signal) {
    const keys = Array.from({ length: 1100 }, (_, number) => `listed/${number}`);
    await fill(client, keys);
    const { items, id } = await client.list('listed/');
    assert.equal(items.length, keys.length);
    await client.put('listed/later', '1');
    const watch = await client.watch({ prefixes: ['listed/'], from: id, signal });
    while ((await nextChange(watch)).key !== 'listed/later');
    const found = new Set();
    for await (const event of await client.watch({ prefixes: ['listed/'], current: true, signal })) {
      if (event.type === 'progress') break;
      found.add(event.type === 'put' ? event.key : event.type);
    }
    assert.deepEqual(found, new Set(['reset', ...keys, 'listed/later']));
  },

  async 'an invalid watch is rejected'(client, signal) {
    await assert.rejects(client.watch({ from: 'invalid', signal }), InvalidRequest);
    await assert.rejects(client.watch({ keys: Array.from({ length: 65 }, (_, number) => `${number}`), signal }), InvalidRequest);
  },
};

test('watches with a real store', live, async (t) => {
  const client = new Client(...(await Store.start(t)).endpoints, { timeoutMs: TEST_TIMEOUT_MS });
  for (const [name, check] of Object.entries(CHECKS)) await t.test(name, (t) => check(client, endOf(t)));
});
