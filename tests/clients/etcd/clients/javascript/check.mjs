// Puts, watches and locks with the npm package etcd3. The arguments are a URL, a prefix for keys, and with https the folder of the credentials.

import console from 'node:console';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { argv } from 'node:process';

import { Etcd3, EtcdLockFailedError } from 'etcd3';

const [url, prefix, folder] = argv.slice(2);
const [key, name] = [`${prefix}/key`, `${prefix}/lock`];
const access = folder && {
  credentials: { rootCertificate: readFileSync(`${folder}/ca.crt`) },
  auth: { username: 'programs', password: readFileSync(`${folder}/token`, 'utf8').trim() },
};
const client = new Etcd3({ hosts: url, ...access });

const watcher = await client.watch().key(key).create();
const change = once(watcher, 'put');
await client.put(key).value('one');
console.log(`get=${await client.get(key).string()}`);
console.log(`watch=${(await change)[0].value}`);
await watcher.cancel();

const held = await client.lock(name).acquire();
const second = await client.lock(name).acquire().catch((/** @type {unknown} */ error) => error);
console.log(`excluded=${second instanceof EtcdLockFailedError}`);
await held.release();
console.log(`acquired=${await client.lock(name).do(() => true)}`);
client.close();
