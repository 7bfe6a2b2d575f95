/** Waits of tests. */

import { execFile } from 'node:child_process';
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

const PATIENCE_MS = 30_000;
/** Options of a test that must end long before `LONG_MS`. */
export const LIMIT = { timeout: 60_000 };
/** A timeout or a wait that is never reached. */
export const LONG_MS = 600_000;

/**
 * Waits for a condition, with a deadline.
 * @param {() => unknown} condition
 */
export async function until(condition) {
  const deadline = performance.now() + PATIENCE_MS;
  while (!(await condition())) {
    if (performance.now() > deadline) throw new Error(`this has not become true in time: ${condition}`);
    await sleep(20);
  }
}

/**
 * Returns all items of an iteration.
 * @template T
 * @param {AsyncIterable<T>} items
 */
export async function all(items) {
  const found = [];
  for await (const item of items) found.push(item);
  return found;
}

/**
 * Runs a program that has a client `store`, and returns its output when it has exited by itself.
 * @param {string} endpoint
 * @param {string} code
 */
export function runProgram(endpoint, code) {
  const program = `import { Client } from '${new URL('../src/index.js', import.meta.url)}'; const store = new Client('${endpoint}'); ${code}`;
  return promisify(execFile)(process.execPath, ['--expose-gc', '--input-type=module', '--eval', program], { timeout: PATIENCE_MS });
}
