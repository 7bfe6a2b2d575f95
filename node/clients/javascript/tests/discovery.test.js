/** Discovery and routing, with fake members. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { AccessDenied, Client } from 'annulus-client';

import { LOST, ok, problem } from './fake.js';
import { FakeStore, KEYS, writeEachKey } from './fake_store.js';
import { LIMIT, LONG_MS, runProgram, until } from './waiting.js';

const OPTIONS = { timeoutMs: LONG_MS };

/**
 * Returns a store, and a client that has found its leaders through the first member.
 * @param {import('node:test').TestContext} t
 */
async function routed(t) {
  const store = await FakeStore.start(t);
  return { store, client: await store.untilRouted(new Client(store.members[0].endpoint, OPTIONS)) };
}

test('a closed client uses only its endpoints', LIMIT, async (t) => {
  const [first, ...others] = (await FakeStore.start(t)).members;
  const client = new Client(first.endpoint, OPTIONS);
  client.close();
  for (let round = 0; round < 10; round += 1) assert.deepEqual(await writeEachKey(client), [0, 0, 0, 0]);
  assert.deepEqual([...first.requests('/v1/ring'), ...others.flatMap((member) => member.requests('/'))], []);
});

test('a write that a discovered address rejects is sent to the endpoint as a first attempt', LIMIT, async (t) => {
  const epoch = { headers: { 'annulus-epoch': '1' } };
  for (const reply of [problem(421, 'wrong-cluster', epoch), problem(400, 'tls-required', epoch), problem(403, 'forbidden', epoch), ok(9)]) {
    const { store, client } = await routed(t);
    store.members[2].override = () => reply;
    assert.equal(await client.put(KEYS[2], '1'), 0);
    assert.equal(store.members[0].requests('/v1/kv/').at(-1)?.headers['idempotency-age'], undefined);
  }
});

test('a denial stays a denial while the endpoint is down', LIMIT, async (t) => {
  const { store, client } = await routed(t);
  store.members[0].override = () => LOST;
  await client.put(KEYS[0], '1');
  for (const member of store.members.slice(1)) member.override = () => problem(403, 'forbidden', { headers: { 'annulus-epoch': '1' } });
  await assert.rejects(client.put(KEYS[1], '1'), AccessDenied);
});

test('background requests do not keep a program running', LIMIT, async (t) => {
  const [first, second] = (await FakeStore.start(t)).members;
  second.freeze();
  first.override = async ({ path }) => void (path === '/v1/kv/last' && (await until(() => second.requests('/').length > 0)));
  const code = `await store.put('a', '1'); await store.put('last', '1', { timeoutMs: ${LONG_MS} });
    setTimeout(() => setTimeout(() => console.log('still running'), 1000).unref());`;
  assert.equal((await runProgram(first.endpoint, code)).stdout, '');
});
