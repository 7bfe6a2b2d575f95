/** Discovery and routing, with fake members. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { AccessDenied, Client } from 'annulus-client';

import { Fake, HANG, LOST, ok, problem, refusing } from './fake.js';
import { CLUSTER, FakeStore, KEYS, OTHER_CLUSTER, writeEachKey } from './fake_store.js';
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

/**
 * Checks that the first member gets a series of writes.
 * @param {Client} client
 */
async function assertOnlyEndpointIsUsed(client) {
  for (let round = 0; round < 10; round += 1) assert.deepEqual(await writeEachKey(client), [0, 0, 0, 0]);
}

test('one endpoint is enough to send keys and locks to their leaders', LIMIT, async (t) => {
  const { store, client } = await routed(t);
  await client.withLock(KEYS[2], {}, () => {});
  assert.deepEqual(store.members[2].requests('/v1/locks/').map(({ method }) => method), ['POST', 'DELETE']);
  assert.ok(store.members[2].requests('/v1/').every(({ headers }) => headers['annulus-cluster'] === CLUSTER));
  assert.equal(store.members[0].requests('/v1/ring').filter(({ method }) => method === 'GET').length, 1);
});

test('a response corrects the leader', LIMIT, async (t) => {
  const { store, client } = await routed(t);
  store.members[1].headers['annulus-leader'] = '2';
  assert.deepEqual([await client.put(KEYS[1], '1'), await client.put(KEYS[1], '1')], [1, 2]);
});

test('the ring is fetched after a new epoch, and after a failure', LIMIT, async (t) => {
  const { store, client } = await routed(t);
  Object.assign(store, { epoch: 2, leaders: [2, 1, 0, 0] });
  await store.untilRouted(client);
  store.members[0].override = () => LOST;
  store.leaders = [1, 2, 2, 1];
  await store.untilRouted(client);
});

test('a member is used again when it responds again', LIMIT, async (t) => {
  const { store, client } = await routed(t);
  store.members[2].override = () => LOST;
  assert.notEqual(await client.put(KEYS[2], '1'), 2);
  store.members[2].override = () => undefined;
  await store.untilRouted(client);
});

test('only the endpoints are used without discovery, behind a sidecar, and after close', LIMIT, async (t) => {
  for (const way of ['option', 'sidecar', 'close']) {
    const [first, ...others] = (await FakeStore.start(t)).members;
    const client = new Client(first.endpoint, { ...OPTIONS, discover: way !== 'option' });
    if (way === 'sidecar') first.headers['annulus-relay'] = 'required';
    if (way === 'close') client.close();
    await client.put('a', '1');
    await until(() => first.requests('/v1/ring').length === Number(way === 'sidecar'));
    await assertOnlyEndpointIsUsed(client);
    assert.deepEqual([first.requests('/v1/ring').length, ...others.flatMap((member) => member.requests('/'))], [Number(way === 'sidecar')]);
  }
});

test('a ring that cannot be fetched fails no call', LIMIT, async (t) => {
  for (const reply of [HANG, LOST, problem(403, 'forbidden'), { status: 200, body: { cluster: CLUSTER, partitions: 3 } }]) {
    const [first] = (await FakeStore.start(t)).members;
    first.override = ({ path }) => (path === '/v1/ring' ? reply : undefined);
    await assertOnlyEndpointIsUsed(new Client(first.endpoint, OPTIONS));
    assert.ok(first.requests('/v1/ring').length < 10);
  }
});

test('an advertised address gets no call until it has proved itself', LIMIT, async (t) => {
  for (const reply of [HANG, LOST, { status: 200 }, problem(421, 'wrong-cluster'), problem(400, 'tls-required'), problem(503, 'not-ready')]) {
    const [store, stranger] = [await FakeStore.start(t), await Fake.start(t, reply)];
    store.members[1].advertised = stranger.endpoint;
    store.members[2].advertised = reply === HANG ? 'no address' : await refusing();
    const client = new Client(store.members[0].endpoint, OPTIONS);
    await until(async () => (await writeEachKey(client)) && stranger.received.length > 0);
    await assertOnlyEndpointIsUsed(client);
    assert.ok(stranger.received.every(({ path }) => path === '/v1/ring'));
  }
});

test('a discovered address that changes causes no error', LIMIT, async (t) => {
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

test('the client follows its endpoint to another store, and forgets the old members', LIMIT, async (t) => {
  const { store, client } = await routed(t);
  store.members[0].cluster = OTHER_CLUSTER;
  assert.equal(await client.put(KEYS[0], '1'), 0);
  await assertOnlyEndpointIsUsed(client);
  for (const member of store.members) member.cluster = OTHER_CLUSTER;
  await store.untilRouted(client);
});

test('background requests do not keep a program running', LIMIT, async (t) => {
  const [first, second] = (await FakeStore.start(t)).members;
  second.freeze();
  first.override = async ({ path }) => void (path === '/v1/kv/last' && (await until(() => second.requests('/').length > 0)));
  const code = `await store.put('a', '1'); await store.put('last', '1', { timeoutMs: ${LONG_MS} });
    setTimeout(() => setTimeout(() => console.log('still running'), 1000).unref());`;
  assert.equal((await runProgram(first.endpoint, code)).stdout, '');
});
