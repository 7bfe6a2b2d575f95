/** The object through which a program holds a lock. */

import { CALL_OPTIONS, either, is } from './arguments.js';
import { LockLost } from './errors.js';
import { Lease } from './lease.js';
import { LockRequests } from './lock_requests.js';
import { segment, toKey, toText } from './wire.js';
import { Writes } from './writes.js';

/** @typedef {import('./calls.js').Calls} Calls */
/** @typedef {import('./retry.js').Request} Request */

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

/** The checks of `LockOptions`. */
export const LOCK_OPTIONS = {
  ttlMs: is.duration,
  waitMs: is.wait,
  shared: is.flag,
  owner: is.text,
  description: is.text,
  onLost: either(null, is.function),
  ...CALL_OPTIONS,
};

/**
 * Stops the renewal of locks that the program can no longer reach. It does not release them, because work under the lock may still run.
 * @type {FinalizationRegistry<{ name: string, lease: Lease }>}
 */
const unreachable = new FinalizationRegistry(({ name, lease }) => {
  if (!lease.isActive) return;
  lease.stop();
  const text = `the lock \`${name}\` was garbage collected without a release, and will expire; keep a reference to it, or use \`withLock\``;
  process.emitWarning(text, { code: 'ANNULUS_LOCK_UNREACHABLE' });
});

/**
 * A lock that this process holds. `Client.lock` acquires one.
 *
 * It is renewed in the background until `release`, and keeps the process running. If it is garbage collected, it expires. Its methods `put`,
 * `delete`, `deletePrefix`, `increment`, `transaction` and `batch` write only if the lock is still held.
 */
export class Lock extends Writes {
  #lease;

  /**
   * @internal
   * @param {Calls} calls
   * @param {string} name
   * @param {Lease} lease
   */
  constructor(calls, name, lease) {
    super(calls);
    this.#lease = lease;
    /** The name of the lock. */
    this.name = name;
    unreachable.register(this, { name, lease }, this);
  }

  /**
   * Waits until a lock is held.
   * @internal
   * @param {Calls} calls
   * @param {import('./wire.js').Data} data
   * @param {LockOptions} options
   */
  static async _acquire(calls, data, options) {
    const { ttlMs = 10_000, onLost } = options;
    const name = toKey(data, 'the name of the lock');
    const requests = new LockRequests(calls, name, ttlMs);
    const lock = new Lock(calls, toText(name), new Lease(requests, await requests.acquire(options)));
    if (onLost) {
      const { lost } = lock;
      if (lost.aborted) process.nextTick(onLost, lost.reason);
      else lost.addEventListener('abort', () => onLost(lost.reason), { once: true });
    }
    return lock;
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
   *
   * After the program has taken this signal, the lock is renewed even without a reference to it.
   * @returns {AbortSignal}
   */
  get lost() {
    // Code can wait for a signal without a reference that the library could see, for example through `AbortSignal.any`.
    this._keep();
    return this.#lease.lost;
  }

  /** Returns whether the lock is held now. */
  get held() {
    return this.#lease.isActive;
  }

  /**
   * Releases the lock, so that the next client can get it at once.
   *
   * If the store does not respond, the lock is free when its lease has expired. Throws `LockLost` if the lock was lost before.
   */
  async release() {
    await this.#lease.release();
  }

  /**
   * Continues the renewals even if this object is garbage collected.
   * @internal
   */
  _keep() {
    unreachable.unregister(this);
  }

  /**
   * @internal
   * @param {Request} request
   * @returns {Request}
   */
  _admit(request) {
    const { isReleased, lost } = this.#lease;
    if (isReleased) throw new LockLost('the lock is released; nothing was changed');
    if (lost.aborted) throw new LockLost(`${lost.reason.message}; nothing was changed`, { cause: lost.reason });
    return request.effect === 'read' ? request : { ...request, headers: { ...request.headers, 'Annulus-Fence': this.fence } };
  }

  /**
   * @internal
   * @param {unknown} error
   */
  _noteError(error) {
    if (error instanceof LockLost) this.#lease.lose(error.message);
  }
}
