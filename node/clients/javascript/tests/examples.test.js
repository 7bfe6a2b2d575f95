/** The example program, while members of the store and the program itself are killed. */

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import test from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { Fake, event, stream } from './fake.js';
import { Store, live } from './processes.js';

const PROGRAM = fileURLToPath(new URL('../examples/shared_configuration.mjs', import.meta.url));
const PROGRAMS = 4;
const WORDS = 8;

test('only a complete configuration is loaded', { timeout: 30_000 }, async (t) => {
  const put = (/** @type {string} */ name) => event('put', name, { key: `configuration/${name}`, version: 1, value: '1' });
  const [reset, progress] = [event('reset', 'r', { reason: 'interrupted' }), event('progress', 'p')];
  const remove = event('delete', 'x', { key: 'configuration/e', version: 2, expired: false });
  const events = [reset, put('b'), put('a'), progress, progress, put('c'), reset, put('d'), reset, put('e'), progress, remove];
  const fake = await Fake.start(t, stream(events.join('')));
  const env = { ...process.env, ANNULUS_ENDPOINT: fake.endpoint };
  const follower = spawn(process.execPath, [PROGRAM, 'follow'], { env, stdio: ['ignore', 'pipe', 'inherit'] });
  t.after(() => follower.kill());
  const loaded = [];
  for await (const line of createInterface({ input: follower.stdout })) {
    loaded.push(Object.keys(JSON.parse(line)).join());
    if (line === '{}') break;
  }
  assert.deepEqual(loaded, ['a,b', 'a,b,c', 'e', '']);
});

test('no change of the shared configuration is lost', live, async (t) => {
  const store = await Store.start(t);
  const env = { ...process.env, ANNULUS_ENDPOINT: store.endpoints.join(',') };
  /** @param {...string} words */
  const start = (...words) => spawn(process.execPath, [PROGRAM, ...words], { env, stdio: ['ignore', 'pipe', 'inherit'] });

  const follower = start('follow');
  let isFollowing = true;
  follower.on('exit', () => (isFollowing = false));
  t.after(() => follower.kill());
  let newest = '{}';
  createInterface({ input: follower.stdout }).on('line', (line) => (newest = line));

  /** @param {number} number */
  const addWords = async (number) => {
    for (let place = 0; place < WORDS; place += 1) {
      const word = `word-${number}-${place}`;
      const killed = start('add', 'words', word);
      const killing = setTimeout(() => killed.kill('SIGKILL'), 500 * Math.random());
      await once(killed, 'exit');
      clearTimeout(killing);
      // If the first program has added the word already, the second one changes nothing.
      const [code] = await once(start('add', 'words', word), 'exit');
      assert.equal(code, 0);
    }
  };
  const numbers = Array.from({ length: PROGRAMS }, (_, number) => number);
  for (const ended of await Promise.allSettled([store.disturb(10_000), ...numbers.map(addWords)])) {
    if (ended.status === 'rejected') throw ended.reason;
  }
  const expected = numbers.flatMap((number) => Array.from({ length: WORDS }, (_, place) => `word-${number}-${place}`));
  const words = () => String(JSON.parse(newest).words).split(' ').sort();
  while (words().length < expected.length && isFollowing) await sleep(100);
  assert.deepEqual(words(), expected);
});
