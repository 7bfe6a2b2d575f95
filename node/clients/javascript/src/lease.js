/**
 * The lease of a lock, which is renewed in the background.
 *
 * ```text
 *  held ──release──▶ free for the next client
 *   │ renewed at a third of the lease
 *   ├──the lease is over, or the store reports that it is not held──▶ lost, permanently
 *   └──the program can no longer reach the lock──▶ expires
 * ```
 *
 * The lease counts from the time when the request was sent, which is before the store starts to count. So the lock counts as lost here before
 * another client can get it.
 *
 * Timers keep a lease alive. It must not refer to its `Lock`, so that the garbage collector can find an unreachable one.
 */

import { LockLost } from './errors.js';
import { remainingMs } from './lock_requests.js';

/** Timers stop while the machine is suspended, so the lease is checked at least this often. */
const LONGEST_SLEEP_MS = 1000;

/** The state of a granted lock. */
export class Lease {
  #requests;
  #grant;
  #lost = new AbortController();
  /** The cause of the loss. */
  #loss = '';
  #stopped = new AbortController();
  #lastError = '';
  /** @type {NodeJS.Timeout | undefined} */
  #expiryTimer;
  /** @type {NodeJS.Timeout | undefined} */
  #renewalTimer;
  isReleased = false;

  /**
   * @param {import('./lock_requests.js').LockRequests} requests
   * @param {import('./lock_requests.js').Grant} grant
   */
  constructor(requests, grant) {
    this.#requests = requests;
    this.#grant = grant;
    this.#watchExpiry();
    this.#renewAfter(Math.min(requests.ttlMs, remainingMs(grant)) / 3);
  }

  get token() {
    return this.#grant.token;
  }

  /**
   * A signal that is aborted when the lock is lost.
   * @returns {AbortSignal}
   */
  get lost() {
    this.#checkExpiry();
    return this.#lost.signal;
  }

  /** Whether the lease is still renewed. */
  get isActive() {
    this.#checkExpiry();
    return !this.#stopped.signal.aborted;
  }

  /** Throws `LockLost` if the lock was lost before. */
  async release() {
    if (this.isReleased) return;
    const { lost } = this;
    this.isReleased = true;
    this.stop();
    if (lost.aborted) throw new LockLost(`the lock was lost before its release: ${this.#loss}`, { cause: lost.reason });
    await this.#requests.release(this.#grant);
  }

  /** @param {string} reason */
  lose(reason) {
    if (this.#stopped.signal.aborted) return;
    this.stop();
    this.#loss = reason;
    this.#lost.abort(new LockLost(`the lock is lost: ${reason}`));
  }

  /** Ends the renewals. */
  stop() {
    clearTimeout(this.#expiryTimer);
    clearTimeout(this.#renewalTimer);
    this.#stopped.abort();
  }

  /** Notices the end of the lease, even if the process was paused and no timer has run since. */
  #checkExpiry() {
    if (remainingMs(this.#grant) <= 0) this.lose(`its lease has expired${this.#lastError}`);
  }

  /** Reports the loss of the lock at once, even while a renewal waits for its response. */
  #watchExpiry() {
    this.#expiryTimer = setTimeout(() => this.isActive && this.#watchExpiry(), Math.min(Math.max(remainingMs(this.#grant), 1), LONGEST_SLEEP_MS));
  }

  /** @param {number} ms */
  #renewAfter(ms) {
    this.#renewalTimer = setTimeout(async () => {
      const next = await this.#renew();
      if (this.isActive) this.#renewAfter(next);
    }, Math.max(ms, 1));
  }

  /** Renews the lease, and returns the time until the next renewal. */
  async #renew() {
    const { ttlMs } = this.#requests;
    try {
      const grant = await this.#requests.renew(this.#grant, this.#stopped.signal);
      // An expired lease never becomes valid again.
      if (this.isActive && remainingMs(grant) > remainingMs(this.#grant)) this.#grant = grant;
      this.#lastError = '';
      return Math.min(ttlMs, remainingMs(this.#grant)) / 3;
    } catch (error) {
      const { message } = /** @type {Error} */ (error);
      if (error instanceof LockLost) this.lose(message);
      this.#lastError = `: ${message}`;
      return ttlMs / 50;
    }
  }
}
