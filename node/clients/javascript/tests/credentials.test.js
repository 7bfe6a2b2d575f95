/** Invalid credentials and denied requests, without a store. */

import assert from 'node:assert/strict';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'node:test';
import { inspect } from 'node:util';

import { AccessDenied, Client } from 'annulus-client';

import { Fake, ok, problem } from './fake.js';

const DENIALS = [problem(401, 'unauthenticated'), problem(403, 'forbidden'), problem(400, 'tls-required'), { status: 403 }];

test('the connection of a denied request is not reused', async (t) => {
  for (const denial of DENIALS) {
    const fake = await Fake.start(t, denial, ok());
    const store = new Client(fake.endpoint);
    await assert.rejects(store.put('a', '1'), AccessDenied);
    await store.put('a', '1');
    assert.notEqual(fake.received[0].port, fake.received[1].port);
  }
});

test('one https endpoint prevents plain HTTP for all', async (t) => {
  const fake = await Fake.start(t, ok());
  await assert.rejects(new Client(`https://${fake.endpoint}`, fake.endpoint, { timeoutMs: 300 }).put('a', '1'), { name: 'Unavailable' });
  assert.equal(fake.received.length, 0);
});

test('invalid settings are rejected without showing the token', async (t) => {
  const folder = await mkdtemp(join(tmpdir(), 'annulus-'));
  t.after(() => rm(folder, { recursive: true }));
  const file = join(folder, 'file');
  await writeFile(file, 'SECRET\nSECRET');
  /** @type {[string, import('annulus-client').CredentialOptions, RegExp][]} */
  const cases = [
    ['http://127.0.0.1:1', { tokenFile: file }, /use https:/],
    ['https://a:SECRET@127.0.0.1:1', {}, /cannot contain credentials/],
    ['127.0.0.1:1', { tokenFile: 'SECRET' }, /cannot read the token file/],
    ['127.0.0.1:1', { tokenFile: file }, /one line/],
    ['127.0.0.1:1', { ca: file }, /CA file/],
    ['127.0.0.1:1', { cert: file }, /needs both/],
    ['127.0.0.1:1', { cert: file, certKey: file }, /and its key/],
  ];
  for (const [endpoint, options, message] of cases) {
    assert.throws(() => new Client(endpoint, options), { name: 'InvalidRequest', message });
    assert.throws(() => new Client(endpoint, options), (error) => !inspect(error).includes('SECRET'));
  }
});
