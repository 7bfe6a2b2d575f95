/**
 * Distinguishes a frozen member from a slow request, such as the wait for a lock.
 *
 * While an attempt has no response, the client sends `GET /healthz` on another connection. A running member responds to that at once. All
 * attempts at one address share these checks.
 */

import { performance } from 'node:perf_hooks';

import { NoResponse } from './transport.js';
import { onTimeout } from './waiting.js';

/** @typedef {import('./address.js').Address} Address */

/** A member is checked after this time without a response. */
const SILENCE_MS = 1000;
/** A member is frozen if it does not respond to a check within this time. */
const CHECK_LIMIT_MS = 1500;

/** The health checks of a client. */
export class Health {
  #directory;
  #discovery;
  #transport;
  #readiness;
  /**
   * The last check of each address. `endedAt` is infinite while it runs.
   * @type {WeakMap<Address, { isFrozen: Promise<boolean>, endedAt: number }>}
   */
  #checks = new WeakMap();

  /**
   * @param {import('./directory.js').Directory} directory
   * @param {import('./discovery.js').Discovery} discovery
   * @param {import('./transport.js').Transport} transport
   * @param {import('./readiness.js').Readiness} readiness
   */
  constructor(directory, discovery, transport, readiness) {
    this.#directory = directory;
    this.#discovery = discovery;
    this.#transport = transport;
    this.#readiness = readiness;
  }

  /**
   * Calls `abandon` if the member is frozen or unready, and another address is up. Returns a function that ends the monitoring.
   * @param {Address} address
   * @param {() => void} abandon
   */
  monitor(address, abandon) {
    let isOver = false;
    const check = async () => {
      this.#discovery.fetchFirstRing(address);
      this.#discovery.checkAddresses();
      const isFrozen = await this.check(address);
      if (isOver) return;
      if ((isFrozen || address.isUnready) && this.#directory.hasAlternative(address)) abandon();
      else cancel = onTimeout(SILENCE_MS, check);
    };
    let cancel = onTimeout(SILENCE_MS, check);
    return () => {
      isOver = true;
      cancel();
    };
  }

  /**
   * Returns whether a member is frozen, and then marks it down. The only address that is up is not checked.
   * @param {Address} address
   */
  async check(address) {
    const time = performance.now();
    if (time - address.respondedAt < SILENCE_MS || !this.#directory.hasAlternative(address)) return false;
    const last = this.#checks.get(address);
    if (last && time - last.endedAt < SILENCE_MS) return last.isFrozen;
    const check = { isFrozen: this.#isFrozen(address), endedAt: Infinity };
    this.#checks.set(address, check);
    return check.isFrozen.finally(() => (check.endedAt = performance.now()));
  }

  /** @param {Address} address */
  async #isFrozen(address) {
    const began = performance.now();
    try {
      const options = { limitMs: CHECK_LIMIT_MS, isBackground: true };
      const { headers } = await this.#transport.send(address, { method: 'GET', path: '/healthz', headers: {} }, options);
      address.markUp();
      if (headers['annulus-ready'] === 'false') void this.#readiness.probe(address);
      return false;
    } catch (error) {
      if (!(error instanceof NoResponse)) throw error;
      // A member that shuts down refuses connections, but finishes its requests.
      if (!error.isTimeout || address.respondedAt > began) return false;
      this.#discovery.noteFailure(address);
      return true;
    }
  }
}
