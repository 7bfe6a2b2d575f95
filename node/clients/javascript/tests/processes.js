/** A store of three members on loopback, each a process of its own. `$ANNULUS_BIN` names the program. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync } from 'node:fs';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';

import { Client } from 'annulus-client';

import { until } from './waiting.js';

export const binary = process.env.ANNULUS_BIN ?? '';
/** Options of a test that needs a real store. */
export const live = { skip: binary ? false : 'ANNULUS_BIN does not name the program `annulus`', timeout: 60_000 };

const MEMBERS = 3;
/** Longest time for a start or a stop. */
export const TEST_TIMEOUT_MS = 30_000;
/** A shell script that stops the store when its input is closed. That also happens if the test is killed. */
const STOP_WITH_STDIN = '"$@" & read -r _; kill "$!"; wait "$!"';

/** The store. */
export class Store {
  #folder;
  #process;
  #end;

  /**
   * @param {string} folder
   * @param {number} port
   */
  constructor(folder, port) {
    this.#folder = folder;
    this.endpoints = Array.from({ length: MEMBERS }, (_, place) => `127.0.0.1:${port + place}`);
    const command = [binary, 'dev', '--data', folder, '--client-port', `${port}`, '--members', `${MEMBERS}`];
    const output = openSync(join(folder, 'output'), 'w');
    this.#process = spawn('sh', ['-c', STOP_WITH_STDIN, 'sh', ...command], { stdio: ['pipe', output, output] });
    this.#end = once(this.#process, 'exit');
    closeSync(output);
  }

  /**
   * Starts a store, which ends with the test.
   * @param {{ after: (work: () => Promise<void>) => void }} test
   */
  static async start(test) {
    const store = new Store(await mkdtemp(join(tmpdir(), 'annulus-')), await freePort());
    test.after(() => store.#stop());
    try {
      // Until then, `annulus dev` ends if a member is killed.
      await until(async () => (await readFile(join(store.#folder, 'output'), 'utf8')).includes('Annulus is up'));
      await new Client(...store.endpoints, { timeoutMs: TEST_TIMEOUT_MS }).get('a');
    } catch (error) {
      const output = await readFile(join(store.#folder, 'output'), 'utf8');
      throw new Error(`the store did not start: ${output}`, { cause: error });
    }
    return store;
  }

  /**
   * Kills a member, and waits until `annulus dev` has started it again.
   * @param {number} place
   */
  async kill(place) {
    const killed = (await this.#pids())[place];
    process.kill(killed, 'SIGKILL');
    await until(async () => (await this.#pids())[place] !== killed);
  }

  /**
   * Stops a member for some time. Its connections stay open.
   * @param {number} place
   * @param {number} ms
   */
  async freeze(place, ms) {
    const pid = (await this.#pids())[place];
    process.kill(pid, 'SIGSTOP');
    await sleep(ms);
    process.kill(pid, 'SIGCONT');
  }

  /**
   * Kills and freezes one member after the other.
   * @param {number} ms
   */
  async disturb(ms) {
    const end = performance.now() + ms;
    for (let place = 0; performance.now() < end; place += 1) {
      await this.kill(place % MEMBERS);
      await sleep(500 + 1000 * Math.random());
      await this.freeze((place + 1) % MEMBERS, 1000 + 2000 * Math.random());
      await sleep(200 + 800 * Math.random());
    }
  }

  /** @returns {Promise<number[]>} */
  async #pids() {
    const { members } = JSON.parse(await readFile(join(this.#folder, 'dev.json'), 'utf8'));
    return members.map((/** @type {{ pid: number }} */ { pid }) => pid);
  }

  async #stop() {
    this.#process.stdin?.end();
    await this.#end;
    await rm(this.#folder, { recursive: true });
  }
}

/**
 * Writes many keys.
 * @param {Client} client
 * @param {string[]} keys
 */
export async function fill(client, keys) {
  for (let first = 0; first < keys.length; first += 100) {
    const transaction = client.transaction();
    for (const key of keys.slice(first, first + 100)) transaction.put(key, '1');
    await transaction.run();
  }
}

/** Returns the first of the ports that a store needs. They are below those that systems give to outgoing connections. */
async function freePort() {
  for (;;) {
    const port = 20_000 + Math.floor(12_000 * Math.random());
    const needed = [0, 100, 200].flatMap((offset) => [0, 1, 2].map((place) => port + offset + place));
    if ((await Promise.all(needed.map(isFree))).every(Boolean)) return port;
  }
}

/** @param {number} port */
async function isFree(port) {
  const server = net.createServer().listen(port, '127.0.0.1');
  try {
    await once(server, 'listening');
  } catch {
    return false;
  }
  server.close();
  await once(server, 'close');
  return true;
}
