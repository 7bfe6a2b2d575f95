/**
 * Detects members that respond but cannot serve, for example with a hung disk.
 *
 * A member is unready while its `/readyz` returns 503, and that of another address returns 200. Calls leave it and avoid it. If no member is
 * ready, nothing changes.
 */

import { performance } from 'node:perf_hooks';

import { NoResponse } from './transport.js';

/** @typedef {import('./address.js').Address} Address */

/** The shortest time between two probes of one member. */
const PROBE_PAUSE_MS = 500;
const PROBE_LIMIT_MS = 1500;
/** Limit on the other addresses that one probe asks. */
const COMPARED_ADDRESSES = 3;

/** The readiness probes of a client. */
export class Readiness {
  #directory;
  #transport;

  /**
   * @param {import('./directory.js').Directory} directory
   * @param {import('./transport.js').Transport} transport
   */
  constructor(directory, transport) {
    this.#directory = directory;
    this.#transport = transport;
  }

  /** Probes the unready members, which may have recovered. */
  probeUnready() {
    for (const address of this.#directory.addresses) if (address.isUnready) void this.probe(address);
  }

  /**
   * Updates `isUnready` of an address, unless a probe is running or has just ended.
   * @param {Address} address
   */
  async probe(address) {
    if (performance.now() < address.probeAt) return;
    address.probeAt = Infinity;
    const others = this.#directory.addresses.filter((other) => other !== address && other.isUp && !other.isUnready);
    let isUnready = false;
    if (others.length > 0 && (await this.#status(address)) === 503) {
      for (const other of others.slice(0, COMPARED_ADDRESSES)) isUnready ||= (await this.#status(other)) === 200;
    }
    address.isUnready = isUnready;
    address.probeAt = performance.now() + PROBE_PAUSE_MS;
  }

  /** @param {Address} address */
  async #status(address) {
    const options = { limitMs: PROBE_LIMIT_MS, isBackground: true };
    try {
      return (await this.#transport.send(address, { method: 'GET', path: '/readyz', headers: {} }, options)).status;
    } catch (error) {
      if (error instanceof NoResponse) return null;
      throw error;
    }
  }
}
