/** The requests that acquire, renew and release a lock. */

import { hostname } from 'node:os';

import { randomName } from './calls.js';
import { now, since } from './clock.js';
import { AnnulusError, LockHeld, OutcomeUnknown, Unavailable } from './errors.js';
import { FailedAttempt } from './retry.js';
import { link } from './waiting.js';
import { segment, whole } from './wire.js';

/** @typedef {import('./calls.js').Calls} Calls */
/** @typedef {import('./retry.js').Request} Request */
/** @typedef {import('./transport.js').Response} Response */

/**
 * A grant or a renewal. It is valid for `validMs`, counted from `sent`.
 * @typedef {{ token: number, sent: import('./clock.js').Instant, validMs: number }} Grant
 */

/** The store limits a wait to a day. */
const LONGEST_WAIT_MS = 86_400_000;
/** The time for leaving the queue of a lock after the program ends the wait. */
const LEAVE_TIMEOUT_MS = 5000;

/** The requests of one acquisition. */
export class LockRequests {
  #calls;
  #key;
  #path;

  /**
   * @param {Calls} calls
   * @param {Uint8Array} name
   * @param {number} ttlMs
   */
  constructor(calls, name, ttlMs) {
    this.#calls = calls;
    this.#key = name;
    this.#path = `/v1/locks/${segment(name)}`;
    this.ttlMs = Math.ceil(ttlMs);
  }

  /**
   * Waits until the lock is granted. A cancelled wait leaves the queue in the background.
   * @param {import('./lock.js').LockOptions} options
   * @returns {Promise<Grant>}
   */
  async acquire({ waitMs = 0, shared, owner = `${hostname()}/${process.pid}`, description = '', timeoutMs, signal: callerSignal }) {
    callerSignal?.throwIfAborted();
    // Without the preference, a sidecar would keep the lock after this process has died.
    const headers = { 'Idempotency-Key': randomName(), Prefer: 'renewal=client' };
    const fields = { owner, description, mode: shared ? 'shared' : 'exclusive', ttl_ms: this.ttlMs };
    const began = now();
    const waitLeft = () => Math.max(waitMs - since(began), 0);
    const { signal, unlink } = link(callerSignal, waitMs > 0 ? this.#calls.closing : undefined);
    try {
      for (;;) {
        const grant = await this.#calls.call(this.#request(headers, fields, waitLeft), readGrant, { timeoutMs, signal }).catch((error) => {
          if (!signal.aborted && !(error instanceof LockHeld && waitLeft() > 0)) throw error;
        });
        if (signal.aborted) void this.#leave(this.#request(headers, fields, () => 0));
        signal.throwIfAborted();
        if (grant) return grant;
      }
    } finally {
      unlink();
    }
  }

  /**
   * Renews a grant. The request is retried until the grant is over.
   * @param {Grant} grant
   * @param {AbortSignal} signal
   */
  async renew(grant, signal) {
    const body = JSON.stringify({ token: grant.token, ttl_ms: this.ttlMs });
    /** @type {Request} */
    const request = { method: 'POST', path: `${this.#path}/renew`, key: this.#key, effect: 'write', body };
    return this.#calls.call(request, readRenewal, { timeoutMs: Math.max(remainingMs(grant), 10), signal });
  }

  /**
   * Releases a grant. It is no error if the store does not respond.
   *
   * A retry succeeds for two minutes, but members of older releases reject it. So if it is rejected, the lock was not lost.
   * @param {Grant} grant
   */
  async release(grant, longestMs = this.#calls.timeoutMs) {
    /** @type {Request} */
    const request = { method: 'DELETE', path: this.#path, key: this.#key, effect: 'transaction', query: `token=${grant.token}` };
    try {
      await this.#calls.call(request, () => {}, { timeoutMs: Math.max(Math.min(remainingMs(grant), longestMs), 100) });
    } catch (error) {
      if (!(error instanceof OutcomeUnknown || error instanceof Unavailable)) throw error;
    }
  }

  /**
   * @param {Record<string, string>} headers
   * @param {object} fields
   * @param {() => number} waitLeft
   * @returns {Request}
   */
  #request(headers, fields, waitLeft) {
    const waiting = () => {
      const waitMs = waitLeft();
      return { body: JSON.stringify({ ...fields, wait_ms: Math.floor(Math.min(waitMs, LONGEST_WAIT_MS)) }), waitMs };
    };
    return { method: 'POST', path: this.#path, key: this.#key, effect: 'write', headers, waiting };
  }

  /**
   * Gives up the place in the queue, or the lock if it was already granted.
   * @param {Request} request The same request without a wait.
   */
  async #leave(request) {
    try {
      await this.release(await this.#calls.call(request, readGrant, { timeoutMs: LEAVE_TIMEOUT_MS }), LEAVE_TIMEOUT_MS);
    } catch (error) {
      // `LockHeld` is the usual result. After another error, the store removes the place a few seconds after the end of the connection.
      if (!(error instanceof AnnulusError)) throw error;
    }
  }
}

/**
 * Returns the remaining time of a grant.
 * @param {Grant} grant
 */
export function remainingMs({ sent, validMs }) {
  return validMs - since(sent);
}

/**
 * A hundredth of the time is left out, for clocks that run at different rates.
 * @param {Response} response
 * @returns {Grant}
 */
function readRenewal({ body, sent }) {
  const { token, valid_ms: validMs } = JSON.parse(body.toString());
  return { token: whole(token), sent, validMs: whole(validMs) * 0.99 };
}

/** @param {Response} response */
function readGrant(response) {
  const grant = readRenewal(response);
  if (remainingMs(grant) <= 0) throw new FailedAttempt('the response came after the end of the lease', { pauseMs: 0 });
  return grant;
}
