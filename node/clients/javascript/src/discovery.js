/**
 * Keeps a directory current: it fetches the ring, proves discovered addresses, and notices when an address responds again.
 *
 * Calls start this work, and never wait for it. So an idle client sends nothing, and an unreachable address delays no call.
 */

import { setMaxListeners } from 'node:events';
import { performance } from 'node:perf_hooks';

import { Ring } from './ring.js';
import { NoResponse } from './transport.js';

/** @typedef {import('./address.js').Address} Address */
/** @typedef {import('./directory.js').Directory} Directory */
/** @typedef {import('./transport.js').Response} Response */
/** @typedef {import('./transport.js').Transport} Transport */

const RING_PATH = '/v1/ring';
/** The time between two fetches of the ring. It doubles with each consecutive failure. */
const FETCH_INTERVAL_MS = 500;
const LONGEST_FETCH_INTERVAL_MS = 30_000;
const RESPONSE_LIMIT_MS = 3000;
/** Node.js does not exit while it opens a connection, so this time is short. */
const CONNECT_LIMIT_MS = 500;
/** An endpoint that calls do not use is checked at this interval, in case it now leads to another store. */
const ENDPOINT_CHECK_INTERVAL_MS = 30_000;

/** The background work of a client. */
export class Discovery {
  #directory;
  #transport;
  #fetchesRing;
  #closed = new AbortController();
  #isRingStale = false;
  #fetchAt = 0;
  #failedFetches = 0;

  /**
   * @param {Directory} directory
   * @param {Transport} transport
   * @param {boolean} fetchesRing If false, the client uses only its endpoints.
   */
  constructor(directory, transport, fetchesRing) {
    this.#directory = directory;
    this.#transport = transport;
    this.#fetchesRing = fetchesRing;
    setMaxListeners(0, this.#closed.signal);
  }

  /**
   * Returns the header that makes a member of another store reject a request.
   * @returns {Record<string, string>}
   */
  get clusterHeader() {
    const { ring } = this.#directory;
    return ring ? { 'Annulus-Cluster': ring.cluster } : {};
  }

  get isClosed() {
    return this.#closed.signal.aborted;
  }

  /** Ends the background work permanently. */
  close() {
    this.#closed.abort();
  }

  /**
   * Records a response. Returns false if it is not from the expected store, so that the request must be sent again.
   * @param {Address} address
   * @param {Record<string, string>} sent The headers of the request.
   * @param {Response} response
   */
  noteResponse(address, sent, { status, headers }) {
    const cluster = sent['Annulus-Cluster'];
    const isOtherStore = status === 421 && cluster !== undefined;
    // A member omits the epoch only if it rejects a connection.
    const isOtherServer = status < 500 && !('annulus-epoch' in headers);
    if (!address.isEndpoint && (isOtherStore || isOtherServer)) {
      this.#isRingStale = true;
      address.drop();
      return false;
    }
    address.markUp();
    if (isOtherStore && cluster === this.#directory.ring?.cluster) this.#directory.forgetRing();
    const epoch = Number(headers['annulus-epoch'] ?? 0);
    const isNewer = epoch > (this.#directory.ring?.epoch ?? 0);
    if (isNewer || (epoch > 0 && this.#isRingStale)) void this.#fetchRing(address);
    return !isOtherStore;
  }

  /**
   * Records that an address did not respond. Its partitions may get other leaders.
   * @param {Address} address
   */
  noteFailure(address) {
    this.#isRingStale = true;
    address.markDown();
  }

  /**
   * Fetches the ring if there is none. The first response starts that too, but a wait for a lock has none for a long time.
   * @param {Address} address
   */
  fetchFirstRing(address) {
    if (!this.#directory.ring) void this.#fetchRing(address);
  }

  /** Starts the checks that are due. */
  checkAddresses() {
    const { addresses, ring } = this.#directory;
    if (addresses.length === 1 || this.isClosed) return;
    const time = performance.now();
    for (const address of addresses) {
      const isUnused = ring && address.isEndpoint && time - address.respondedAt > ENDPOINT_CHECK_INTERVAL_MS;
      if ((!address.isUp || isUnused) && !address.isChecking && time >= address.checkAt) void this.#check(address);
    }
  }

  /** @param {Address} address */
  async #check(address) {
    const headers = this.clusterHeader;
    address.isChecking = true;
    // `/healthz` would not prove a discovered address: other servers and members without a store also respond to it.
    const response = await (this.#directory.ring ? this.#send(address, 'HEAD', RING_PATH, headers) : this.#send(address, 'GET', '/healthz', {}));
    address.isChecking = false;
    if (!response || (response.status !== 200 && !address.isEndpoint)) address.markDown();
    else if (this.noteResponse(address, headers, response)) address.isProven = true;
  }

  /** @param {Address} address */
  async #fetchRing(address) {
    if (!this.#fetchesRing || this.isClosed || performance.now() < this.#fetchAt) return;
    this.#fetchAt = Infinity;
    this.#isRingStale = false;
    const response = await this.#send(address, 'GET', RING_PATH, address.isEndpoint ? {} : this.clusterHeader);
    const ring = response && readRing(response);
    this.#failedFetches = ring ? 0 : this.#failedFetches + 1;
    this.#fetchAt = performance.now() + Math.min(FETCH_INTERVAL_MS * 2 ** this.#failedFetches, LONGEST_FETCH_INTERVAL_MS);
    if (!ring) {
      this.#isRingStale = true;
    } else if ('annulus-relay' in response.headers) {
      // The sidecar has credentials that this client lacks.
      this.#fetchesRing = false;
      this.#directory.forgetRing();
    } else {
      this.#directory.install(ring, address);
      this.checkAddresses();
    }
  }

  /**
   * Sends a request in the background. Returns `null` if there is no response.
   * @param {Address} address
   * @param {string} method
   * @param {string} path
   * @param {Record<string, string>} headers
   */
  async #send(address, method, path, headers) {
    const options = { limitMs: RESPONSE_LIMIT_MS, connectMs: CONNECT_LIMIT_MS, isBackground: true, signal: this.#closed.signal };
    try {
      return await this.#transport.send(address, { method, path, headers }, options);
    } catch (error) {
      if (error instanceof NoResponse) return null;
      throw error;
    }
  }
}

/**
 * Returns the ring of a response, or `null` if it has none.
 * @param {Response} response
 */
function readRing({ status, body }) {
  try {
    return status === 200 ? new Ring(body) : null;
  } catch {
    return null;
  }
}
