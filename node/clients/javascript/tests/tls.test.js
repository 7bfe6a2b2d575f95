/** TLS, tokens, client certificates and access rules, with a store of `annulus dev --tls`. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import test from 'node:test';

import { AccessDenied, Client } from 'annulus-client';

import { Fake, LOST, event, stream } from './fake.js';
import { TEST_TIMEOUT_MS, Store, binary, live } from './processes.js';

const RULE = 'spec: {subjects: [{user: alice}], allow: [{keys: alice/, can: [read, write]}, {locks: alice-, can: [hold]}]}';

/** @type {Store} */
let store;

/** @param {string} name */
const file = (name) => resolve(dirname(store.credentials.ca), name);
/** @param {import('annulus-client').CredentialOptions} options */
const client = (options) => new Client(...store.endpoints, { ca: store.credentials.ca, ...options });
/** @param {string} name */
const certified = (name) => client({ cert: file(`${name}.crt`), certKey: file(`${name}.key`) });
const foreignServer = (replies = [LOST]) =>
  new Fake(replies, { cert: readFileSync(file('foreign/member.crt')), key: readFileSync(file('foreign/member.key')) });

/**
 * @param {string} name
 * @param {string} source
 */
function replace(name, source) {
  copyFileSync(file(source), file('next'));
  renameSync(file('next'), file(name));
  return file(name);
}

function variables() {
  const { ca, tokenFile } = store.credentials;
  return { ANNULUS_ENDPOINT: `https://${store.endpoints[0]}`, ANNULUS_CA: ca, ANNULUS_TOKEN_FILE: tokenFile };
}

/** @type {Record<string, (t: import('node:test').TestContext) => Promise<void>>} */
const CHECKS = {
  async 'the environment configures the client'(t) {
    Object.assign(process.env, variables());
    t.after(() => Object.keys(variables()).forEach((name) => delete process.env[name]));
    assert.equal(await new Client().increment('environment'), 1);
    await assert.rejects(certified('user-bob').get('a'), /bob/);
  },

  async 'denials name their cause'() {
    /** @type {[Client, object][]} */
    const cases = [
      [client({ ca: '' }), { problem: 'tls-required' }],
      [client({}), { problem: 'unauthenticated' }],
      [certified('user-bob'), { problem: 'forbidden' }],
      [certified('foreign/user-alice'), { message: /rejected the client certificate/ }],
      [client({ ...store.credentials, ca: '' }), { message: /TLS handshake failed/ }],
    ];
    for (const [denied, expected] of cases) {
      await assert.rejects(denied.put('alice/a', '1'), { name: 'AccessDenied', ...expected });
      await assert.rejects(denied.touch('alice/a', { ttlMs: 1000 }), AccessDenied);
      await assert.rejects(denied.lock('alice-a', { waitMs: TEST_TIMEOUT_MS }), AccessDenied);
      await assert.rejects(denied.watch({ prefixes: ['alice/'] }), { name: 'AccessDenied', ...expected });
    }
  },

  async 'a watch shows only the allowed keys'() {
    const watch = await certified('user-alice').watch({ current: true });
    for (const key of ['bob/watched', 'alice/watched']) await client(store.credentials).put(key, '1');
    for await (const change of watch) {
      if (change.type !== 'put') continue;
      assert.match(change.key, /^alice\//);
      if (change.key === 'alice/watched') break;
    }
  },

  async 'a watch reconnects with the current token and CA'(t) {
    const ending = (/** @type {string} */ id) => stream(event('progress', id), (response) => response.end());
    const fake = await foreignServer([ending('a'), ending('b')]).listen(t);
    writeFileSync(file('watch-token'), 'first');
    const watch = await new Client(fake.endpoint, { ca: replace('watch-ca', 'foreign/ca.crt'), tokenFile: file('watch-token') }).watch();
    t.after(() => watch.close());
    writeFileSync(file('watch-token'), 'second');
    assert.deepEqual([(await watch.next()).value?.id, (await watch.next()).value?.id], ['a', 'b']);
    assert.deepEqual(fake.received.map(({ headers }) => headers.authorization), ['Bearer first', 'Bearer second']);
    replace('watch-ca', 'ca.crt');
    await assert.rejects(watch.next(), { name: 'AccessDenied', message: /TLS handshake failed/ });
  },

  async 'locks need only the right hold'() {
    const alice = certified('user-alice');
    await alice.withLock('alice-a', {}, async (lock) => {
      await lock.put('alice/a', '1');
      await assert.rejects(alice.lock('alice-a', { waitMs: 100 }), { name: 'LockHeld', holder: null });
    });
  },

  async 'a changed token is used, and a missing one is ignored'() {
    writeFileSync(file('token'), 'wrong\n');
    const rotated = client({ tokenFile: file('token') });
    await assert.rejects(rotated.get('a'), AccessDenied);
    replace('token', store.credentials.tokenFile);
    await rotated.get('a');
    rmSync(file('token'));
    await rotated.get('a');
  },

  async 'a changed certificate is used once its key matches'() {
    const rotated = client({ cert: replace('own.crt', 'user-alice.crt'), certKey: replace('own.key', 'user-alice.key') });
    replace('own.crt', 'user-bob.crt');
    await rotated.get('alice/a');
    replace('own.key', 'user-bob.key');
    await assert.rejects(rotated.get('alice/a'), AccessDenied);
  },

  async 'an endpoint with a foreign certificate is skipped'(t) {
    const fake = await foreignServer().listen(t);
    t.mock.method(Math, 'random', () => 0);
    await new Client(fake.endpoint, ...store.endpoints, store.credentials).put('a', '1');
    assert.equal(fake.received.length, 0);
  },

  async 'an unknown outcome stays unknown after a certificate error'(t) {
    const fake = await foreignServer().listen(t);
    const put = new Client(fake.endpoint, { ca: replace('bundle', 'foreign/ca.crt') }).put('a', '1');
    await fake.next();
    replace('bundle', 'ca.crt');
    await assert.rejects(put, { name: 'OutcomeUnknown', message: /was rejected.*TLS handshake failed/ });
  },
};

test('a store with TLS', live, async (t) => {
  store = await Store.start(t, '--tls');
  const options = { env: { ...process.env, ...variables() }, timeout: TEST_TIMEOUT_MS };
  execFileSync(binary, ['certs', '--dir', file('.'), '--user', 'alice', '--user', 'bob'], options);
  execFileSync(binary, ['certs', '--dir', file('foreign'), '--user', 'alice'], options);
  execFileSync(binary, ['access', 'apply', '--file', '-', '--name', 'alice'], { ...options, input: RULE });
  for (const [name, check] of Object.entries(CHECKS)) await t.test(name, check);
});
