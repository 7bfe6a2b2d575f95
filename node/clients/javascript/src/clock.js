/** A clock for leases. On Linux, it includes the time for which the machine was suspended. */

import { uptime } from 'node:os';
import { performance } from 'node:perf_hooks';

// The clock of timers stops during a suspension. The uptime does not, but it is less precise.
const suspended = process.platform === 'linux' ? () => uptime() * 1000 : () => 0;

/** @typedef {{ timer: number, uptime: number }} Instant */

/**
 * Returns the current time.
 * @returns {Instant}
 */
export function now() {
  return { timer: performance.now(), uptime: suspended() };
}

/**
 * Returns the time in milliseconds since an instant.
 * @param {Instant} instant
 */
export function since(instant) {
  return Math.max(performance.now() - instant.timer, suspended() - instant.uptime);
}
