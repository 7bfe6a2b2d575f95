// Puts, watches and locks with the npm package etcd3. The arguments are a URL and a prefix for keys.

import console from 'node:console';
import { once } from 'node:events';
import { argv } from 'node:process';

import { Etcd3, EtcdLockFailedError } from 'etcd3';

const [url, prefix] = argv.slice(2);
const [key, name] = [`${prefix}/key`, `${prefix}/lock`];
const client = new Etcd3({ hosts: url });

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
