/** Frozen members. With these long timeouts, only the health checks can end an attempt. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { Client } from 'annulus-client';

import { granted } from './fake.js';
import { FakeStore, KEYS } from './fake_store.js';
import { LIMIT, LONG_MS, until } from './waiting.js';

/** @typedef {import('./fake_store.js').FakeMember} FakeMember */

/** A key whose leader is the client's only endpoint. */
const [KEY] = KEYS;

/** @type {Record<string, (client: Client, first: FakeMember, second: FakeMember) => Promise<void>>} */
const CHECKS = {
  async 'writes leave a frozen member with their idempotency keys, and share a check'(client, first, second) {
    first.freeze();
    assert.deepEqual(await Promise.all([client.put(KEY, 'x'), client.put(KEY, 'y')]), [1, 1]);
    /** @param {FakeMember} member */
    const names = (member) => member.requests('/v1/kv/').filter(({ body }) => String(body) !== '1').map(({ headers }) => headers['idempotency-key']);
    assert.deepEqual(names(second).sort(), names(first).sort());
    assert.equal(first.requests('/healthz').length, 1);
  },

  async 'a renewal leaves a frozen member'(client, first, second) {
    first.override = () => granted({ validMs: LONG_MS });
    const lock = await client.lock(KEY, { ttlMs: 1500 });
    first.freeze();
    await until(() => second.requests(`/v1/locks/${KEY}/renew`).length > 0);
    await lock.release();
  },

  async 'the start of a watch leaves a frozen member'(client, first) {
    first.freeze();
    (await client.watch()).close();
    assert.equal(first.requests('/healthz').length, 1);
  },

  async 'calls with short deadlines leave a frozen member'(client, first) {
    first.freeze();
    await until(() => client.put(KEY, '1', { signal: AbortSignal.timeout(700) }).catch(() => false));
  },
};

test('frozen members', { ...LIMIT, concurrency: true }, async (t) => {
  const run = Object.entries(CHECKS).map(([name, check]) =>
    t.test(name, async (t) => {
      const store = await FakeStore.start(t);
      const [first, second] = store.members;
      await check(await store.untilRouted(new Client(first.endpoint, { timeoutMs: LONG_MS })), first, second);
    }),
  );
  await Promise.all(run);
});

test('an attempt that was too short gets more time', LIMIT, async (t) => {
  const [first] = (await FakeStore.start(t)).members;
  first.override = () => (first.requests('/').length === 1 ? { hang: true } : undefined);
  await new Client(first.endpoint, { timeoutMs: 10_000, discover: false }).put(KEY, '1');
  const [short, long] = first.requests('/').map(({ query }) => parseInt(query.timeout, 10));
  assert.ok(long > short);
});
