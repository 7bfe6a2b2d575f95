/** `follow`, against a server whose key and events the test controls. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { Client, Unavailable } from 'annulus-client';

import { Fake, event, stream } from './fake.js';
import { LIMIT, LONG_MS, runProgram, until } from './waiting.js';

const PUT = event('put', 'changed', { key: 'a', version: 1 });

/** A store with one key, whose version never changes. */
class OneKey {
  value = 'first';
  /** @type {import('node:http').ServerResponse | undefined} */
  #stream;
  watchReply = stream(event('progress', 'start'), (response) => (this.#stream = response));
  server = new Fake([({ path }) => (path === '/v1/watch' ? this.watchReply : { status: 200, body: this.#page() })]);

  /**
   * Returns a loop that has yielded the first state.
   * @param {import('node:test').TestContext} t
   */
  async follow(t) {
    const client = new Client((await this.server.listen(t)).endpoint, { timeoutMs: LONG_MS });
    t.after(() => client.close());
    const states = client.follow('', { intervalMs: LONG_MS });
    assert.equal(await nextValue(states), 'first');
    return states;
  }

  /**
   * @param {string} value
   * @param {string} events
   */
  async change(value, events) {
    await until(() => this.#stream);
    this.value = value;
    this.#stream?.write(events);
  }

  #page() {
    return { items: [{ key: 'a', version: 1, value: this.value }], cursor: null, id: 'listed' };
  }
}

/** @param {ReturnType<Client['follow']>} states */
async function nextValue(states) {
  return (await states.next()).value?.get('a')?.text;
}

test('a burst of events causes few listings, through one watch', LIMIT, async (t) => {
  const store = new OneKey();
  const states = await store.follow(t);
  for (const value of ['second', 'third', 'fourth']) {
    assert.equal((await Promise.all([nextValue(states), store.change(value, PUT.repeat(100))]))[0], value);
  }
  const watches = store.server.received.filter(({ path }) => path === '/v1/watch');
  assert.deepEqual(watches.map(({ headers }) => headers['last-event-id']), ['listed']);
  assert.ok(store.server.received.length < 30);
});

test('the end of a reset causes a listing', LIMIT, async (t) => {
  const store = new OneKey();
  const next = nextValue(await store.follow(t));
  await store.change('first', event('reset', 'r', { reason: 'changes-unavailable' }));
  // With these events, the watch is never silent.
  await until(async () => (await store.change('second', event('progress', 'p')), store.server.received.length > 2));
  assert.equal(await next, 'second');
});

test('an error of the application is not taken for an outage', LIMIT, async (t) => {
  const store = new OneKey();
  const states = await store.follow(t);
  await Promise.all([states.next(), store.change('second', PUT)]);
  const error = new Unavailable('another store');
  await assert.rejects(states.throw(error), error);
});

test('only a wait for the next state keeps a program running', LIMIT, async (t) => {
  const store = new OneKey();
  const code = `const states = store.follow(''); await states.next(); console.log((await states.next()).value.get('a').text);`;
  const [{ stdout }] = await Promise.all([runProgram((await store.server.listen(t)).endpoint, code), store.change('second', PUT)]);
  assert.equal(stdout, 'second\n');
});
