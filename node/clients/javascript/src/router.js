/** Sends single attempts, and records what their results show about the members. */

import { performance } from 'node:perf_hooks';

import { Directory } from './directory.js';
import { Discovery } from './discovery.js';
import { AccessDenied } from './errors.js';
import { Health } from './health.js';
import { Readiness } from './readiness.js';
import { isNotPrimary, refusal } from './responses.js';
import { FailedAttempt } from './retry.js';
import { NoResponse, Transport } from './transport.js';
import { link } from './waiting.js';

/** @typedef {import('./address.js').Address} Address */
/** @typedef {import('./transport.js').Message} Message */
/** @typedef {import('./transport.js').Response} Response */
/** @typedef {import('./transport.js').SendOptions} SendOptions */

/** The members of one store, and the connections to them. */
export class Router {
  #transport;
  #directory;
  #discovery;
  #health;
  #readiness;

  /**
   * @param {Address[]} endpoints
   * @param {import('./credentials.js').Credentials} credentials
   * @param {boolean} discover
   */
  constructor(endpoints, credentials, discover) {
    this.#transport = new Transport(credentials);
    this.#directory = new Directory(endpoints);
    this.#discovery = new Discovery(this.#directory, this.#transport, discover);
    this.#readiness = new Readiness(this.#directory, this.#transport);
    this.#health = new Health(this.#directory, this.#discovery, this.#transport, this.#readiness);
  }

  /** The cached ring, if there is one. */
  get ring() {
    return this.#directory.ring;
  }

  /**
   * Returns the address for the next attempt of a call.
   * @param {import('./retry.js').RetryState} retry
   */
  choose({ request, failures }) {
    this.#discovery.checkAddresses();
    this.#readiness.probeUnready();
    return this.#directory.choose(request.key, failures);
  }

  /**
   * Lets later calls prefer another endpoint.
   * @param {Address} address
   */
  avoid(address) {
    this.#directory.avoid(address);
  }

  /** Ends the background work, and closes the idle connections. */
  close() {
    this.#discovery.close();
    this.#transport.close();
  }

  /**
   * Sends a request once. Throws `FailedAttempt` if there is no response from the store.
   * @param {Address} address
   * @param {Message & { key?: Uint8Array }} message
   * @param {SendOptions} options
   */
  async send(address, { key, ...message }, options) {
    const headers = { ...message.headers, ...this.#discovery.clusterHeader };
    const response = await this.#sendMonitored(address, { ...message, headers }, options);
    if (!this.#discovery.noteResponse(address, headers, response)) {
      response.stream?.destroy();
      throw new FailedAttempt(`the address now leads to another store or server (HTTP status ${response.status})`);
    }
    this.noteResult(address, key, response);
    return response;
  }

  /**
   * Learns from the response to a request, or to an item of a batch. Throws `FailedAttempt` if an endpoint may have another result.
   * @param {Address} address
   * @param {Uint8Array | undefined} key
   * @param {Response} response
   */
  noteResult(address, key, response) {
    if (!address.isEndpoint) this.#checkDenial(address, response);
    if (response.status === 503 && isNotPrimary(refusal(response))) {
      this.#directory.noteNotPrimary();
      // Behind a load balancer, open connections stay with the old store.
      this.#transport.closeIdle();
    }
    // Without a ring, calls leave an address after one failure anyway.
    if (this.#directory.ring && [503, 504].includes(response.status)) void this.#readiness.probe(address);
    const leader = response.headers['annulus-leader'];
    if (key && leader) this.#directory.ring?.setLeader(key, String(leader));
  }

  /**
   * @param {Address} address
   * @param {Message} message
   * @param {SendOptions} options
   */
  async #sendMonitored(address, message, options) {
    const began = performance.now();
    const { signal, abort, unlink } = link(options.signal);
    const endMonitoring = this.#health.monitor(address, abort);
    try {
      // A member can freeze between two lines of a batch.
      return await this.#transport.send(address, message, { ...options, signal, onResponse: options.onPart ? undefined : endMonitoring });
    } catch (error) {
      if (!(error instanceof NoResponse)) throw error;
      const { isSent, isRejected } = error;
      if (!signal.aborted) throw this.#noteFailure(address, error, began);
      // A program whose deadlines end each attempt before its first check must also leave a frozen member.
      if (!this.#discovery.isClosed) void this.#health.check(address);
      throw new FailedAttempt('the member does not respond', { isSent, isRejected, isUnknown: isSent });
    } finally {
      endMonitoring();
      unlink();
    }
  }

  /**
   * Records an attempt without a response, and returns its failure.
   * @param {Address} address
   * @param {NoResponse} error
   * @param {number} began
   */
  #noteFailure(address, { message, isSent, isRejected, isTimeout }, began) {
    const isRunning = isTimeout && address.respondedAt > began;
    if (isRejected) address.drop();
    else if (!isRunning) this.#discovery.noteFailure(address);
    const isSlow = isRunning || (isTimeout && !this.#directory.hasAlternative(address));
    return new FailedAttempt(message, { isSent, isRejected, isSlow, isUnknown: isSent });
  }

  /**
   * Throws `FailedAttempt` for a denial at a discovered address if an endpoint may accept the request. It can be a proxy that adds TLS or
   * credentials.
   * @param {Address} address
   * @param {Response} response
   */
  #checkDenial(address, response) {
    const error = response.status >= 400 && refusal(response);
    if (!(error instanceof AccessDenied)) return;
    if (!error.problem.startsWith('tls-') && !this.#directory.addresses.some(({ isEndpoint, isUp }) => isEndpoint && isUp)) return;
    address.drop();
    throw new FailedAttempt(error.message);
  }
}
