/** Programs that continue, with exact results, while members of their store are killed and frozen. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { Client, LockLost, OutcomeUnknown } from 'annulus-client';

import { TEST_TIMEOUT_MS, Store, fill, live } from './processes.js';

/** @typedef {import('annulus-client').Lock} Lock */
/** @typedef {(client: Client) => Promise<void>} Work */

/** Time for which members are killed and frozen. */
const DISTURBANCE_MS = 15_000;
const KEYS = Array.from({ length: 1200 }, (_, number) => `listing/${String(number).padStart(4, '0')}`);

/**
 * Returns the whole numbers from 1 to `last`.
 * @param {number} last
 */
function numbersTo(last) {
  return Array.from({ length: last }, (_, place) => place + 1);
}

/** Increments numbers by transactions. */
class Sums {
  /** @type {number[]} */
  singles = [];
  /**
   * The results of transactions over two keys.
   * @type {(number | null)[]}
   */
  pairs = [];

  /** @type {Work} */
  single = async (client) => {
    this.singles.push(await client.increment('single'));
  };

  /** @type {Work} */
  pair = async (client) => {
    const transaction = client.transaction().increment('left').increment('right');
    const run = () => transaction.run().catch((error) => assert.ok(error instanceof OutcomeUnknown, error));
    let outcome;
    while (!outcome) outcome = await run();
    assert.ok(outcome.committed);
    try {
      const [left, right] = outcome.results;
      assert.equal(left, right);
      this.pairs.push(left);
    } catch (error) {
      // The member that did the transaction was killed before it responded, and the sums are lost with it.
      if (!(error instanceof OutcomeUnknown)) throw error;
      this.pairs.push(null);
    }
  };

  /** @param {Client} client */
  async check(client) {
    const totals = [await client.increment('single', 0), await client.increment('left', 0), await client.increment('right', 0)];
    assert.deepEqual(totals, [this.singles.length, this.pairs.length, this.pairs.length]);
    assert.deepEqual(this.singles.sort((one, other) => one - other), numbersTo(this.singles.length));
    const known = this.pairs.filter((sum) => sum !== null);
    assert.equal(new Set(known).size, known.length);
    assert.ok(this.singles.length > 0 && known.length > 0);
  }
}

/** Takes turns under a lock, and counts them without an atomic increment. Only the lock and its fence keep the count exact. */
class Turns {
  /**
   * Tokens of the turns that were counted.
   * @type {number[]}
   */
  done = [];
  /**
   * Tokens of the turns that were not counted, because the lock was lost.
   * @type {number[]}
   */
  rejected = [];
  /** @type {Lock | undefined} */
  newest;

  /** @type {Work} */
  take = async (client) => {
    try {
      await client.withLock('turn', { ttlMs: 2000, waitMs: Infinity }, async (lock) => {
        assert.ok(!this.newest?.held, 'the lock is held twice');
        this.newest = lock;
        try {
          ((await this.#count(client, lock)) ? this.done : this.rejected).push(lock.token);
        } catch (error) {
          if (!(error instanceof OutcomeUnknown)) throw error;
        }
        assert.ok(this.newest === lock || !lock.held, 'the lock was given to another client');
      });
    } catch (error) {
      if (!(error instanceof LockLost)) throw error;
    }
  };

  /**
   * @param {Client} client
   * @param {Lock} lock
   */
  async #count(client, lock) {
    const number = String(Number((await client.get('turns'))?.text ?? 0) + 1);
    const transaction = lock.transaction().ifLock(lock).put('turns', number).put(`turns/${String(lock.token).padStart(12, '0')}`, number);
    try {
      return (await transaction.run()).committed;
    } catch (error) {
      if (error instanceof LockLost) return false;
      throw error;
    }
  }

  /** @param {Client} client */
  async check(client) {
    const tokens = new Set();
    /** @type {number[]} */
    const numbers = [];
    for await (const { key, text } of client.scan('turns/')) {
      tokens.add(Number(key.slice('turns/'.length)));
      numbers.push(Number(text));
    }
    assert.deepEqual(numbers, numbersTo(numbers.length));
    assert.ok(this.done.length > 0 && this.done.every((token) => tokens.has(token)));
    assert.ok(!this.rejected.some((token) => tokens.has(token)));
  }
}

/** @type {Work} */
async function list(client) {
  const found = [];
  for await (const key of client.keys('listing/')) found.push(key);
  assert.deepEqual(found.filter((key) => !key.includes('+')), KEYS);
  assert.deepEqual(found, [...new Set(found)].sort());
}

/** @type {Work} */
async function changeListing(client) {
  for (const key of ['listing/0000+', 'listing/0500+', 'listing/0999+']) await client.put(key, '1');
  await client.deletePrefix('listing/0500+');
}

test('results are exact while members fail', live, async (t) => {
  const store = await Store.start(t);
  const connect = () => new Client(...store.endpoints, { timeoutMs: TEST_TIMEOUT_MS });
  const [client, sums, turns] = [connect(), new Sums(), new Turns()];
  await fill(client, KEYS);
  let isOver = false;
  /** @param {Work} work */
  const repeat = async (work) => {
    for (const own = connect(); !isOver; ) await work(own);
  };
  const work = [sums.single, sums.single, sums.pair, sums.pair, turns.take, turns.take, turns.take, list, changeListing];
  const disturbed = store.disturb(DISTURBANCE_MS).finally(() => (isOver = true));
  for (const ended of await Promise.allSettled([disturbed, ...work.map(repeat)])) {
    if (ended.status === 'rejected') throw ended.reason;
  }
  await sums.check(client);
  await turns.check(client);
});
