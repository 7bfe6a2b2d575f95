/** Wrong arguments are errors, and nothing is sent. */

import assert from 'node:assert/strict';
import test from 'node:test';

import { Client, InvalidRequest } from 'annulus-client';

import { Fake, ok } from './fake.js';

/** @typedef {[(store: any) => unknown, RegExp][]} Cases */

/** @type {any} */
const AnyClient = Client;
const MOMENT = '0123456789abcdef';

/** @type {Cases} */
const WRONG_TYPES = [
  [() => new AnyClient(['127.0.0.1:1']), /new Client\(\.\.\.endpoints/],
  [() => new AnyClient({ endpoints: ['127.0.0.1:1'] }), /new Client\(\.\.\.endpoints/],
  [() => new AnyClient(new URL('http://127.0.0.1:1')), /endpoint must be a string.*not a URL/],
  [() => new AnyClient(undefined), /endpoint must be a string/],
  [() => new AnyClient('127.0.0.1', 1), /endpoint must be a string/],
  [() => new AnyClient('127.0.0.1:1', { token_file: 'a' }), /use `tokenFile`/],
  [() => new AnyClient('127.0.0.1:1', { ca: Buffer.from('a') }), /`ca`.*must be a string/],
  [() => new AnyClient('127.0.0.1:1', { discover: 'false' }), /`discover`.*true or false/],
  [(store) => store.put('a', '1', { ttl: 30 }), /use `ttlMs`, in milliseconds/],
  [(store) => store.put('a', '1', { if_absent: true }), /use `ifAbsent`/],
  [(store) => store.put('a', '1', { ifAbsent: 'false' }), /`ifAbsent`.*not a string/],
  [(store) => store.put('a', '1', 30), /options of `put` must be an object/],
  [(store) => store.put('a', '1', {}, { ifAbsent: true }), /3 parameters/],
  [(store) => store.put(7, '1'), /the key must be/],
  [(store) => store.put('a'), /the value must be/],
  [(store) => store.get('a', AbortSignal.abort()), /options of `get` must be an object/],
  [(store) => store.get('a', { signal: new AbortController() }), /controller\.signal/],
  [(store) => store.delete('a', { ttlMs: 1 }), /no option `ttlMs`; its options are ifVersion/],
  [(store) => store.deletePrefix('a', { ifVersion: 1 }), /no option/],
  [(store) => store.increment('a', { by: 2 }), /`by` must be/],
  [(store) => store.touch('a', { ttlMs: 'keep' }), /`ttlMs`/],
  [(store) => store.scan({ prefix: 'a' }).next(), /the prefix must be/],
  [(store) => store.keys('a', { limit: 1 }).next(), /no option `limit`/],
  [(store) => store.list('a', { start: 'b' }), /no option `start`/],
  [(store) => store.follow('a', { timeoutMs: 1 }).next(), /no option `timeoutMs`/],
  [(store) => store.follow().next(), /the prefix must be/],
  [(store) => store.watch({ prefix: 'a' }), /use `prefixes`/],
  [(store) => store.watch({ keys: [1] }), /each entry of the option `keys`/],
  [(store) => store.lock('a', { wait: 1 }), /use `waitMs`/],
  [(store) => store.lock('a', {}, () => {}), /2 parameters/],
  [(store) => store.lock('a', { onLost: true }), /`onLost`.*a function/],
  [(store) => store.withLock('a', () => {}), /options of `withLock`/],
  [(store) => store.withLock('a', {}), /third argument/],
  [(store) => store.moment({ keep: 1 }), /use `keepMs`/],
  [(store) => store.openMoment(MOMENT).get('a', { start: 'a' }), /no option/],
  [(store) => store.transaction({ id: 'a' }), /id of a transaction/],
  [(store) => store.transaction().put('a', '1', { ifAbsent: true }), /no option `ifAbsent`/],
  [(store) => store.transaction().delete('a', { ifVersion: 1 }), /1 parameter/],
  [(store) => store.transaction().ifVersion('a'), /the version must be/],
  [(store) => store.transaction().ifLock('job'), /must be a Lock/],
  [(store) => store.transaction().get('a').run({ id: 'a' }), /no option `id`/],
];

/** @type {Cases} */
const WRONG_VALUES = [
  [() => new Client(''), /must be one host:port/],
  [() => new Client('127.0.0.1:1,127.0.0.1:2'), /must be one host:port/],
  [() => new Client('127.0.0.1:1', { timeoutMs: NaN }), /`timeoutMs`/],
  [() => new Client('127.0.0.1:1', { fence: '' }), /NAME=TOKEN/],
  [(store) => store.put('a', '1', { ifVersion: 5, ifAbsent: true }), /cannot both hold/],
  [(store) => store.put('a', '1', { ttlMs: -1 }), /`ttlMs`.*not -1/],
  [(store) => store.delete('a', { ifVersion: 1.5 }), /`ifVersion`/],
  [(store) => store.touch('a'), /needs the option `ttlMs`/],
  [(store) => store.lock(''), /name of the lock is empty/],
  [(store) => store.lock('a', { waitMs: NaN }), /`waitMs`/],
  [(store) => store.lock('a', { ttlMs: Infinity }), /`ttlMs`/],
  [(store) => store.follow('a', { intervalMs: -1 }).next(), /`intervalMs`/],
  [(store) => store.openMoment('../ring'), /16 hexadecimal digits/],
];

test('wrong arguments are errors that name the remedy', async (t) => {
  const fake = await Fake.start(t, ok());
  // A constructor that ignores its endpoints must not reach a real store.
  process.env.ANNULUS_ENDPOINT = fake.endpoint;
  /** @type {[Cases, Function][]} */
  const groups = [[WRONG_TYPES, TypeError], [WRONG_VALUES, InvalidRequest]];
  for (const [cases, { name }] of groups) {
    for (const [call, message] of cases) await assert.rejects(async () => call(new Client(fake.endpoint)), { name, message }, String(call));
  }
  assert.equal(fake.received.length, 0);
});

test('a number that JSON would write as null is never sent', async (t) => {
  const fake = await Fake.start(t, ok());
  /** @type {((store: any, number: number) => unknown)[]} */
  const calls = [
    (store, number) => store.increment('a', number),
    (store, number) => store.put('a', '1', { ttlMs: number }),
    (store, number) => store.put('a', '1', { ifVersion: number }),
    (store, number) => store.delete('a', { ifVersion: number }),
    (store, number) => store.touch('a', { ttlMs: number }),
    (store, number) => store.lock('a', { ttlMs: number }),
    (store, number) => store.moment({ keepMs: number }),
    (store, number) => store.transaction().increment('a', number).run(),
    (store, number) => store.transaction().put('a', '1', { ttlMs: number }).run(),
    (store, number) => store.transaction().ifVersion('a', number).run(),
    (store, number) => store.transaction().ifLock({ name: 'a', token: number }).run(),
  ];
  for (const call of calls) {
    for (const number of [NaN, Infinity, -Infinity]) {
      await assert.rejects(async () => call(new Client(fake.endpoint), number), /must be .*nothing was changed/, `${call} with ${number}`);
    }
  }
  assert.equal(fake.received.length, 0);
});

test('absent options, agreeing conditions and an infinite timeout are valid', async (t) => {
  const store = new AnyClient((await Fake.start(t, ok(3))).endpoint, undefined);
  for (const options of [undefined, { ttlMs: undefined, signal: null }, { ifVersion: 0, ifAbsent: true }, { timeoutMs: Infinity }]) {
    assert.equal(await store.put('a', '1', options), 3);
  }
});
