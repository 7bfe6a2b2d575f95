/**
 * Locks: a lease that is renewed in the background.
 *
 * ```text
 *  acquireLock ──▶ held ──release──▶ free for the next client
 *                   │ renewed at a third of the lease
 *                   └──the lease is over, or the store reports that it is not held──▶ lost, permanently
 * ```
 *
 * The lease counts from the moment when the request was sent, which is before the store starts to count. A hundredth of it is left out, for
 * clocks that run at different rates. So the lock counts as lost here before another client can get it.
 */

import { hostname } from 'node:os';

import { Again, randomName } from './calls.js';
import { now, since } from './clock.js';
import { AnnulusError, LockHeld, LockLost, OutcomeUnknown, Unavailable } from './errors.js';
import { segment, toBytes, toMs, toText, whole } from './wire.js';
import { Writes } from './writes.js';

/** @typedef {import('./calls.js').Calls} Calls */
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./calls.js').Request} Request */
/** @typedef {import('./transport.js').Response} Response */
/** @typedef {{ token: number, sent: import('./clock.js').Moment, validMs: number }} Lease */

/**
 * @typedef {object} LockOptions
 * @property {number} [ttlMs] The lease, 10 seconds by default. If this process ends without a release, other clients get the lock after that time.
 * @property {number} [waitMs] The time to wait for the lock, 0 by default. `Infinity` means no limit.
 * @property {boolean} [shared] Whether several clients can hold the lock, if all of them set this option.
 * @property {string} [owner] Shown in lock listings. The default is the name of the host and the process id.
 * @property {string} [description] Shown in lock listings.
 * @property {(error: LockLost) => void} [onLost] Called if the lock is lost.
 * @property {number} [timeoutMs] The time for the response in addition to the wait. The default is that of the client.
 * @property {AbortSignal} [signal] Ends the wait.
 */

const LONGEST_WAIT_MS = 86_400_000;
/** The time for leaving the queue of a lock after the program ends the wait. */
const LEAVE_TIMEOUT_MS = 2000;
/** Timers stop while the machine is suspended, so the lease is checked at least this often. */
const LONGEST_SLEEP_MS = 1000;

/**
 * A lock that this process holds. `Client.lock` acquires one.
 *
 * It is renewed in the background until `release`, and keeps the process running. Its methods `put`, `delete`, `deletePrefix`, `increment` and
 * `transaction` write only if the lock is still held.
 */
export class Lock extends Writes {
  #calls;
  #lease;
  #ttlMs;
  #isReleased = false;
  #lost = new AbortController();
  #lastError = '';
  /** @type {NodeJS.Timeout | undefined} */
  #watch;
  /** @type {NodeJS.Timeout | undefined} */
  #renewal;

  /**
   * @internal
   * @param {Calls} calls
   * @param {string} name
   * @param {number} ttlMs
   * @param {Lease} lease
   */
  constructor(calls, name, ttlMs, lease) {
    super();
    this.#calls = calls;
    this.#lease = lease;
    this.#ttlMs = ttlMs;
    /** The name of the lock. */
    this.name = name;
    this.#watchLease();
    this.#renewAfter(ttlMs / 3);
  }

  /** The number of this lease. A later holder of the lock has a higher one. */
  get token() {
    return this.#lease.token;
  }

  /** The lock and its token, as the option `fence` of `Client` and `annulus put --fence` take it. */
  get fence() {
    return `${segment(this.name)}=${this.token}`;
  }

  /**
   * A signal that is aborted when the lock is lost. Its `reason` is a `LockLost`.
   * @returns {AbortSignal}
   */
  get lost() {
    this.#check();
    return this.#lost.signal;
  }

  /** Returns whether the lock is held now. */
  get held() {
    return !this.#isReleased && !this.lost.aborted;
  }

  /**
   * Releases the lock, so that the next client can get it at once.
   *
   * If the store does not respond, the lock is free when its lease has expired. Throws `LockLost` if the lock was lost before.
   */
  async release() {
    if (this.#isReleased) return;
    const { lost } = this;
    this.#isReleased = true;
    this.#stop();
    if (lost.aborted) throw new LockLost(`the lock was lost before its release: ${lost.reason.message}`, { cause: lost.reason });
    const timeoutMs = Math.max(Math.min(left(this.#lease), this.#calls.timeoutMs), 100);
    await free(this.#calls, this.name, this.token, timeoutMs);
  }

  /**
   * @internal
   * @template T
   * @param {Request} request
   * @param {(response: Response) => T} read
   * @param {CallOptions} [options]
   * @returns {Promise<T>}
   */
  async _call(request, read, options) {
    if (this.#isReleased) throw new LockLost('the lock is released; nothing was changed');
    const { lost } = this;
    if (lost.aborted) throw new LockLost(`${lost.reason.message}; nothing was changed`, { cause: lost.reason });
    try {
      const headers = request.effect === 'read' ? request.headers : { ...request.headers, 'Annulus-Fence': this.fence };
      return await this.#calls.call({ ...request, headers }, read, options);
    } catch (error) {
      if (error instanceof LockLost) this.#lose(error.message);
      throw error;
    }
  }

  /** Notices the end of the lease, even if the process was paused and no timer has run since. */
  #check() {
    if (left(this.#lease) <= 0) this.#lose(`its lease has expired${this.#lastError}`);
  }

  /** @param {string} reason */
  #lose(reason) {
    if (this.#isReleased || this.#lost.signal.aborted) return;
    this.#stop();
    this.#lost.abort(new LockLost(`the lock is lost: ${reason}`));
  }

  #stop() {
    clearTimeout(this.#watch);
    clearTimeout(this.#renewal);
  }

  /** Reports the loss of the lock at once, even while a renewal waits for its response. */
  #watchLease() {
    this.#watch = setTimeout(() => {
      this.#check();
      if (this.held) this.#watchLease();
    }, Math.min(left(this.#lease), LONGEST_SLEEP_MS));
  }

  /** @param {number} ms */
  #renewAfter(ms) {
    this.#renewal = setTimeout(async () => {
      const next = await this.#renew();
      if (this.held) this.#renewAfter(next);
    }, ms);
  }

  /**
   * Renews the lease. One call retries the request until the lease is over.
   * @returns {Promise<number>} the time until the next renewal
   */
  async #renew() {
    const { token } = this;
    const body = JSON.stringify({ token, ttl_ms: toMs(this.#ttlMs) });
    /** @type {Request} */
    const request = { method: 'POST', path: `${lockPath(this.name)}/renew`, effect: 'write', body };
    try {
      const lease = await this.#calls.call(request, readLease, { timeoutMs: Math.max(left(this.#lease), 10) });
      // An expired lease never becomes valid again.
      this.#check();
      if (left(lease) > left(this.#lease)) this.#lease = lease;
      this.#lastError = '';
      return this.#ttlMs / 3;
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      if (error instanceof LockLost) this.#lose(reason);
      this.#lastError = `: ${reason}`;
      return this.#ttlMs / 50;
    }
  }
}

/**
 * Waits until the lock is held.
 * @param {Calls} calls
 * @param {import('./wire.js').Data} data
 * @param {LockOptions} options
 * @returns {Promise<Lock>}
 */
export async function acquireLock(calls, data, options) {
  const { ttlMs = 10_000, waitMs = 0, shared = false, description = '', onLost, timeoutMs, signal } = options;
  const { owner = `${hostname()}/${process.pid}` } = options;
  const name = toText(toBytes(data));
  const headers = { 'Idempotency-Key': randomName() };
  const params = { owner, description, mode: shared ? 'shared' : 'exclusive', ttl_ms: toMs(ttlMs) };
  const began = now();
  /**
   * @param {() => number} wait
   * @returns {Request}
   */
  const request = (wait) => {
    const waiting = () => {
      const waitMs = wait();
      return { body: JSON.stringify({ ...params, wait_ms: Math.floor(Math.min(waitMs, LONGEST_WAIT_MS)) }), waitMs };
    };
    return { method: 'POST', path: lockPath(name), effect: 'write', headers, waiting };
  };
  const waitLeft = () => Math.max(waitMs - since(began), 0);
  for (;;) {
    try {
      const lease = await calls.call(request(waitLeft), readGrant, { timeoutMs, signal });
      const lock = new Lock(calls, name, ttlMs, lease);
      if (onLost) lock.lost.addEventListener('abort', () => onLost(lock.lost.reason), { once: true });
      return lock;
    } catch (error) {
      // The store limits a wait to a day.
      if (error instanceof LockHeld && waitLeft() > 0) continue;
      if (!(error instanceof AnnulusError)) void leave(calls, name, request(() => 0));
      throw error;
    }
  }
}

/**
 * Gives up the place in the queue, or the lock if it was already granted.
 * @param {Calls} calls
 * @param {string} name
 * @param {Request} request
 */
async function leave(calls, name, request) {
  const timeoutMs = LEAVE_TIMEOUT_MS;
  // If this fails, the store removes the place a few seconds after the end of the connection.
  const lease = await calls.call(request, readGrant, { timeoutMs }).catch(() => null);
  if (lease) await free(calls, name, lease.token, timeoutMs).catch(() => {});
}

/**
 * Releases a lock. It is no error if the store does not respond.
 *
 * A retry succeeds for two minutes, but members of older releases reject it. So if it is rejected, the lock was not lost.
 * @param {Calls} calls
 * @param {string} name
 * @param {number} token
 * @param {number} timeoutMs
 */
async function free(calls, name, token, timeoutMs) {
  try {
    await calls.call({ method: 'DELETE', path: lockPath(name), effect: 'transaction', query: `token=${token}` }, () => {}, { timeoutMs });
  } catch (error) {
    if (!(error instanceof OutcomeUnknown || error instanceof Unavailable)) throw error;
  }
}

/** @param {string} name */
function lockPath(name) {
  return `/v1/locks/${segment(name)}`;
}

/**
 * @param {Response} response
 * @returns {Lease}
 */
function readLease({ body, sent }) {
  const { token, valid_ms: validMs } = JSON.parse(body.toString());
  return { token: whole(token), sent, validMs: whole(validMs) * 0.99 };
}

/** @param {Response} response */
function readGrant(response) {
  const lease = readLease(response);
  if (left(lease) <= 0) throw new Again('the response came after the end of the lease');
  return lease;
}

/**
 * Returns the remaining time of a lease in milliseconds.
 * @param {Lease} lease
 */
function left({ sent, validMs }) {
  return validMs - since(sent);
}
