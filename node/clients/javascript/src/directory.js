/**
 * Routing: the endpoints, the cached ring, and the choice of an address for each attempt. It does no I/O.
 *
 * The order of preference is the leader of the key's partition, its other replicas, the endpoints, and the other members. Every member forwards
 * requests, so a wrong choice only costs time.
 */

import { performance } from 'node:perf_hooks';

import { parseAddress } from './address.js';

/** @typedef {import('./address.js').Address} Address */
/** @typedef {import('./ring.js').Ring} Ring */

/** A call uses an address that is down or unready only after this number of failures at each address that is up. */
const FAILURES_BEFORE_DOWN_ADDRESS = 3;
/** Only the endpoints get requests for this time, after the store has reported that it is not the primary. */
const ENDPOINTS_ONLY_MS = 3000;

/** The addresses of one store. */
export class Directory {
  #endpoints;
  #preferred;
  #endpointsOnlyUntil = 0;
  /**
   * The address of each member of the ring, by its id.
   * @type {Map<string, Address>}
   */
  #members = new Map();
  /** @type {Ring | undefined} */
  #ring;

  /** @param {Address[]} endpoints */
  constructor(endpoints) {
    this.#endpoints = [...new Map(endpoints.map((endpoint) => [endpoint.text, endpoint])).values()];
    // Clients with the same list begin with different members.
    this.#preferred = Math.floor(Math.random() * this.#endpoints.length);
  }

  get ring() {
    return this.#ring;
  }

  /** All addresses, also those that are unproven. The preferred endpoint is first. */
  get addresses() {
    const discovered = [...this.#members.values()].filter(({ isEndpoint }) => !isEndpoint);
    return [...this.#endpoints.slice(this.#preferred), ...this.#endpoints.slice(0, this.#preferred), ...discovered];
  }

  /**
   * Returns the best of the addresses at which a call has failed least often.
   * @param {Uint8Array | undefined} key
   * @param {Map<Address, number>} failures
   */
  choose(key, failures) {
    const holders = key && this.#ring ? this.#ring.holders(key).flatMap((id) => this.#members.get(id) ?? []) : [];
    /** @param {Address} address */
    const cost = (address) => (failures.get(address) ?? 0) + (address.isUp && !address.isUnready ? 0 : FAILURES_BEFORE_DOWN_ADDRESS);
    const usesMembers = performance.now() >= this.#endpointsOnlyUntil;
    const candidates = [...holders, ...this.addresses].filter(({ isProven, isEndpoint }) => isProven && (usesMembers || isEndpoint));
    return candidates.reduce((best, address) => (cost(address) < cost(best) ? address : best));
  }

  /**
   * Returns whether another address is up.
   * @param {Address} address
   */
  hasAlternative(address) {
    return this.addresses.some((other) => other !== address && other.isUp);
  }

  /**
   * Lets later calls prefer another endpoint.
   * @param {Address} address
   */
  avoid(address) {
    if (this.#endpoints[this.#preferred] === address) this.#preferred = (this.#preferred + 1) % this.#endpoints.length;
  }

  /** Prefers the endpoints, because they may soon lead to the next primary. */
  noteNotPrimary() {
    this.#endpointsOnlyUntil = performance.now() + ENDPOINTS_ONLY_MS;
  }

  /**
   * Caches a ring. An older one is ignored, because its member lags behind. Only an endpoint can lead the client to another store.
   * @param {Ring} ring
   * @param {Address} source
   */
  install(ring, source) {
    if (ring.cluster !== this.#ring?.cluster) {
      if (!source.isEndpoint) return;
      this.forgetRing();
    }
    if (this.#ring && ring.epoch < this.#ring.epoch) return;
    const known = new Map(this.addresses.map((address) => [address.text, address]));
    this.#ring = ring;
    this.#members = new Map();
    for (const [id, text] of ring.members) {
      const address = parseAddress(text, false);
      if (address) this.#members.set(id, known.get(address.text) ?? address);
    }
  }

  /** Leaves only the endpoints. */
  forgetRing() {
    this.#ring = undefined;
    this.#members = new Map();
  }
}
