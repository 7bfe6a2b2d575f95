/**
 * An address of a member, a sidecar or a service, and what the client knows about it.
 *
 * ```text
 *              a check proves it            no response
 *  unproven ─────────────────────▶ up ◀──────────────────▶ down
 *     ▲                             │       a response
 *     └─────────────────────────────┘
 *       another store, or a TLS failure
 * ```
 *
 * A call never uses an unproven address. An endpoint, which is an address that the program has given, is never unproven.
 */

import { performance } from 'node:perf_hooks';

import { InvalidRequest } from './errors.js';

/** The time from a failure to the next check. It doubles with each consecutive failure. */
const FIRST_CHECK_MS = 500;
const LONGEST_CHECK_MS = 8000;

/** A host and a port. */
export class Address {
  #failures = 0;
  /** Time of the last response. */
  respondedAt = -Infinity;
  /** Earliest time of the next check. */
  checkAt = 0;
  isChecking = false;
  /** Whether the member cannot serve, while another one can. */
  isUnready = false;
  /** Earliest time of the next readiness probe. */
  probeAt = 0;

  /**
   * @param {string} name A host name or an IP address, as in a URL.
   * @param {number} port
   * @param {boolean} isEndpoint
   */
  constructor(name, port, isEndpoint) {
    this.host = name.replace(/^\[|\]$/g, '');
    this.port = port;
    this.text = `${name}:${port}`;
    this.isEndpoint = isEndpoint;
    this.isProven = isEndpoint;
  }

  get isUp() {
    return this.isProven && this.#failures === 0;
  }

  markUp() {
    this.respondedAt = performance.now();
    this.#failures = 0;
  }

  markDown() {
    // Concurrent calls that fail together count as one failure.
    if (this.#failures > 0 && performance.now() < this.checkAt) return;
    this.checkAt = performance.now() + Math.min(FIRST_CHECK_MS * 2 ** this.#failures, LONGEST_CHECK_MS);
    this.#failures += 1;
  }

  /** Stops the use of a discovered address until a check proves it again. */
  drop() {
    this.isProven = this.isEndpoint;
    this.markDown();
  }
}

/**
 * Reads `host:port`, `http://host:port` or `https://host:port`. Returns `null` for any other text.
 * @param {string} text
 * @param {boolean} isEndpoint
 */
export function parseAddress(text, isEndpoint) {
  const [, name, port] = /^(?:https?:\/\/)?(\[[0-9a-fA-F:.]+\]|[^[\]/:@?#\s]+):([0-9]{1,5})\/?$/.exec(text) ?? [];
  return name === undefined || Number(port) < 1 || Number(port) > 65535 ? null : new Address(name, Number(port), isEndpoint);
}

/**
 * Reads an address that the program has given.
 * @param {string} text
 */
export function parseEndpoint(text) {
  if (text.includes('@')) throw new InvalidRequest('an endpoint cannot contain credentials; use `tokenFile`');
  const address = parseAddress(text, true);
  if (address) return address;
  throw new InvalidRequest(`the endpoint \`${text}\` is invalid: it must be one host:port, such as 127.0.0.1:7070`);
}
