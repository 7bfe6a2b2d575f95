/**
 * Retries a request until it succeeds, is rejected, or times out.
 *
 * | the attempt ended with                         | what it means     | next                                     |
 * | ---------------------------------------------- | ----------------- | ---------------------------------------- |
 * | no connection                                  | not sent          | the next endpoint                        |
 * | TLS handshake rejected                         | not sent          | the next endpoint; final after the last  |
 * | connection lost, timeout, 504 and other 5xx    | a write: unknown  | the next endpoint, with the same key     |
 * | 503, 429, 408, 507, 409 `txn-conflict`         | nothing changed   | a pause, then the next endpoint          |
 * | anything else                                  | final             |                                          |
 *
 * It retries a write only if the store cannot apply it twice: each has an `Idempotency-Key`, an `id`, or the same effect each time.
 */

import { randomBytes } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';

import { AccessDenied, AnnulusError, ConditionFailed, InvalidRequest, LockHeld, LockLost, OutcomeUnknown, Unavailable } from './errors.js';
import { NotSent, ResponseLost, TlsRejected, Transport } from './transport.js';

/** @typedef {import('./transport.js').Endpoint} Endpoint */
/** @typedef {import('./transport.js').Response} Response */

/** Number of attempts that fit into the timeout if their members hang. */
const ATTEMPT_SHARE = 4;
/** Divisor of the timeout for its last part, in which no attempt begins. A late response would make a known outcome unknown. */
const LAST_SHARE = 20;
const FIRST_PAUSE_MS = 10;
const LONGEST_PAUSE_MS = 500;
/** Limit for `Retry-After` if there is no deadline. One member or proxy must not stop a watch for a long time. */
const LONGEST_REQUESTED_PAUSE_MS = 5000;
/** A request that waits for a lock is repeated after this time, in case its member hangs. Its place in the queue is kept. */
const LONGEST_WAIT_MS = 20_000;
/** Problems that a member reports before it looks for an earlier attempt. */
const DENIALS = ['unauthenticated', 'forbidden', 'tls-disabled', 'tls-required'];

/**
 * A request that can be repeated.
 *
 * `effect` is the meaning of a lost response. A `read` changes nothing. A `write` may have been applied, and a retry returns the result
 * of the first attempt, or has the same effect. A `transaction` may also still be in progress: if a retry is rejected, the first
 * attempt can have succeeded.
 *
 * A request that waits at the store has `waiting`, which returns the body and the remaining wait.
 * @typedef {object} Request
 * @property {'GET' | 'PUT' | 'POST' | 'DELETE'} method
 * @property {string} path
 * @property {'read' | 'write' | 'transaction'} effect
 * @property {string} [query]
 * @property {Record<string, string>} [headers]
 * @property {Uint8Array | string} [body]
 * @property {() => { body: string, waitMs: number }} [waiting]
 */

/**
 * Options of each call.
 * @typedef {object} CallOptions
 * @property {number} [timeoutMs] The time for the call with all its retries. The default is that of the client.
 * @property {AbortSignal} [signal] Ends the call. The outcome of a write is then unknown.
 */

/** Thrown by the reader of a response if the request must be retried. Nothing was changed, unless `isUnknown` is true. */
export class Again extends Error {
  /** @param {string} reason */
  constructor(reason, { isUnknown = false } = {}) {
    super(reason);
    this.isUnknown = isUnknown;
  }
}

/** An attempt without a result. */
export class FailedAttempt extends Error {
  /**
   * @param {string} reason
   * @param {{ isSent?: boolean, isRejected?: boolean, isUnknown?: boolean, pauseMs?: number }} what
   */
  constructor(reason, { isSent = true, isRejected = false, isUnknown = false, pauseMs }) {
    super(reason);
    this.isSent = isSent;
    this.isRejected = isRejected;
    this.isUnknown = isUnknown;
    this.pauseMs = pauseMs;
  }
}

/** Returns a name that no other request has, for an `Idempotency-Key` or an `id`. */
export function randomName() {
  return randomBytes(16).toString('hex');
}

/** Sends requests to the endpoints of one store. */
export class Calls {
  #endpoints;
  #preferred;

  /**
   * @param {Endpoint[]} endpoints
   * @param {number} timeoutMs
   * @param {import('./credentials.js').Credentials} credentials
   */
  constructor(endpoints, timeoutMs, credentials) {
    this.timeoutMs = timeoutMs;
    this.transport = new Transport(credentials);
    this.#endpoints = endpoints;
    // Clients with the same list begin with different members.
    this.#preferred = Math.floor(Math.random() * endpoints.length);
  }

  /**
   * Sends a request and returns the response as parsed by `read`.
   *
   * `read` gets responses with a status below 400, and 404 if a key does not exist. It throws
   * if the response is invalid.
   * @template T
   * @param {Request} request
   * @param {(response: Response) => T} read
   * @param {CallOptions} [options]
   * @returns {Promise<T>}
   */
  async call(request, read, { timeoutMs = this.timeoutMs, signal } = {}) {
    const retry = new RetryState(request, timeoutMs);
    return this.repeat(retry, async (endpoint) => readResponse(await this.send(endpoint, retry, retry.attemptMs, signal), read), signal);
  }

  /**
   * Calls `attempt` with one endpoint after the other, while it throws `FailedAttempt`.
   * @template T
   * @param {RetryState} retry
   * @param {(endpoint: Endpoint) => Promise<T>} attempt
   * @param {AbortSignal} [signal]
   * @returns {Promise<T>}
   */
  async repeat(retry, attempt, signal) {
    for (;;) {
      signal?.throwIfAborted();
      const endpoint = this.#choose(retry.tried);
      try {
        return await attempt(endpoint);
      } catch (error) {
        signal?.throwIfAborted();
        if (error instanceof FailedAttempt) {
          await this.prepareRetry(retry, endpoint, error, signal);
        } else if (error instanceof AnnulusError && retry.doubt) {
          throw retry.settle(error);
        } else {
          throw error;
        }
      }
    }
  }

  /**
   * Records a failure, and waits until the next attempt may begin. Throws the final error if there is no next attempt.
   * @param {RetryState} retry
   * @param {Endpoint} endpoint
   * @param {FailedAttempt} failure
   * @param {AbortSignal} [signal]
   */
  async prepareRetry(retry, endpoint, failure, signal) {
    this.#avoid(endpoint);
    retry.note(endpoint, failure);
    const isRoundOver = failure.pauseMs !== undefined || retry.tried.size >= this.#endpoints.length;
    if (isRoundOver) retry.checkTls();
    await retry.pause(isRoundOver, failure.pauseMs, signal);
  }

  /**
   * Sends a request once. Throws `FailedAttempt` if there is no response.
   * @param {Endpoint} endpoint
   * @param {RetryState} retry
   * @param {number} share The time for this attempt, in milliseconds.
   * @param {AbortSignal} [signal]
   */
  async send(endpoint, { request, began, doubt }, share, signal) {
    const time = performance.now();
    const { body, waitMs } = request.waiting?.() ?? { body: request.body ?? '', waitMs: 0 };
    const headers = { ...request.headers };
    if (doubt && 'Idempotency-Key' in headers && !request.waiting) headers['Idempotency-Age'] = `${Math.ceil(time - began)}ms`;
    // The store times out first, so that its response can report the cause.
    const limit = Math.min(Math.max(Math.floor(share - Math.min(share / 5, 500)), 1), 60_000);
    const path = `${request.path}?${request.query ? `${request.query}&` : ''}timeout=${limit}ms`;
    const message = { method: request.method, path, headers, body: Buffer.from(body) };
    try {
      return await this.transport.send(endpoint, message, Math.min(waitMs, LONGEST_WAIT_MS) + share, signal);
    } catch (error) {
      if (error instanceof NotSent) throw new FailedAttempt(error.message, { isSent: false, isRejected: error instanceof TlsRejected });
      if (error instanceof ResponseLost) throw new FailedAttempt(error.message, { isUnknown: true });
      throw error;
    }
  }

  /**
   * Returns the preferred endpoint, or the next one that was not tried since the last pause.
   * @param {Map<Endpoint, FailedAttempt>} tried
   */
  #choose(tried) {
    const ordered = [...this.#endpoints.slice(this.#preferred), ...this.#endpoints.slice(0, this.#preferred)];
    return ordered.find((endpoint) => !tried.has(endpoint)) ?? ordered[0];
  }

  /** @param {Endpoint} endpoint */
  #avoid(endpoint) {
    if (this.#endpoints[this.#preferred] === endpoint) this.#preferred = (this.#preferred + 1) % this.#endpoints.length;
  }
}

/** The retry state of a call. With an infinite timeout, it has no deadline. */
export class RetryState {
  #last = '';
  #isSent = false;
  #pauses = 0;

  /**
   * @param {Request} request
   * @param {number} timeoutMs
   */
  constructor(request, timeoutMs) {
    if (!(timeoutMs > 0)) throw new InvalidRequest(`the timeout is ${timeoutMs}; it must be more than 0 ms; nothing was changed`);
    this.request = request;
    this.timeoutMs = timeoutMs;
    this.began = performance.now();
    this.deadline = this.began + timeoutMs + (request.waiting?.().waitMs ?? 0);
    /**
     * The endpoints that were tried since the last pause, with the results.
     * @type {Map<Endpoint, FailedAttempt>}
     */
    this.tried = new Map();
    /** Reason why an earlier attempt may have been applied. Empty if none can have been. */
    this.doubt = '';
  }

  /** The time for an attempt that begins now. */
  get attemptMs() {
    return Math.min(this.timeoutMs / ATTEMPT_SHARE, Math.max(this.deadline - performance.now(), 1));
  }

  /**
   * @param {Endpoint} endpoint
   * @param {FailedAttempt} failure
   */
  note(endpoint, failure) {
    this.tried.set(endpoint, failure);
    this.#last = `${endpoint.text}: ${failure.message}`;
    this.#isSent ||= failure.isSent;
    if (failure.isUnknown && this.request.effect !== 'read') this.doubt ||= this.#last;
  }

  /**
   * Waits before the next round of attempts, at least for the time that the store requested. Throws the final error if there is no time for
   * another attempt.
   * @param {boolean} isRoundOver
   * @param {number} [leastMs]
   * @param {AbortSignal} [signal]
   */
  async pause(isRoundOver, leastMs = 0, signal) {
    const longest = Math.min(FIRST_PAUSE_MS * 2 ** this.#pauses, LONGEST_PAUSE_MS);
    const hasDeadline = Number.isFinite(this.timeoutMs);
    const requested = hasDeadline ? leastMs : Math.min(leastMs, LONGEST_REQUESTED_PAUSE_MS);
    const wait = isRoundOver ? requested + longest * (0.5 + Math.random() / 2) : 0;
    // Do not use the whole wait time on a store that has never responded.
    const deadline = this.#isSent ? this.deadline : this.began + this.timeoutMs;
    if (hasDeadline && performance.now() + wait >= deadline - this.timeoutMs / LAST_SHARE) throw this.#end();
    if (!isRoundOver) return;
    await sleep(wait, undefined, { signal }).catch(() => signal?.throwIfAborted());
    this.#pauses += 1;
    this.tried.clear();
  }

  /** Throws the final error if a handshake of this round was rejected, and no other endpoint was reached. */
  checkTls() {
    const round = [...this.tried];
    const rejection = round.find(([, { isRejected }]) => isRejected);
    if (!rejection || round.some(([, { isSent }]) => isSent)) return;
    const [endpoint, failure] = rejection;
    const error = new AccessDenied(`${endpoint.text}: ${failure.message}`);
    throw this.doubt ? this.settle(error) : error;
  }

  /**
   * Returns the error for a rejection that came after an attempt with an unknown outcome.
   * @param {AnnulusError} error
   */
  settle(error) {
    const isUnrelated = error instanceof AccessDenied || error.problem === 'idempotency-forgotten';
    if (this.request.effect !== 'transaction' && !isUnrelated) return error;
    const { problem, details, message } = error;
    const text = `the outcome is unknown: ${this.doubt}; a retry was rejected: ${message}`;
    return new OutcomeUnknown(text, { problem, details, cause: error });
  }

  #end() {
    if (this.doubt) {
      const more = this.#last === this.doubt ? '' : `; last attempt: ${this.#last}`;
      return new OutcomeUnknown(`the outcome is unknown: ${this.doubt}${more}`);
    }
    const changed = this.request.effect === 'read' ? '' : '; nothing was changed';
    return new Unavailable(`the request did not succeed within ${this.timeoutMs} ms${changed}; last attempt: ${this.#last}`);
  }
}

/**
 * Returns the result of a response. Throws `FailedAttempt` if the request must be retried, otherwise the error that it describes.
 * @template T
 * @param {Response} response
 * @param {(response: Response) => T} read
 */
export function readResponse(response, read) {
  const { status } = response;
  const error = status >= 400 ? refusal(response) : null;
  if (error) {
    if ([408, 429, 503, 507].includes(status) || error.problem === 'txn-conflict') {
      throw new FailedAttempt(error.message, { pauseMs: 1000 * Number(/^[0-9]+$/.exec(response.headers['retry-after'] ?? '')?.[0] ?? 0) });
    }
    if (status >= 500) throw new FailedAttempt(error.message, { isUnknown: true });
    if (error.problem !== 'key-not-found') throw error;
  }
  try {
    return read(response);
  } catch (error) {
    if (error instanceof AnnulusError) throw error;
    if (error instanceof Again) throw new FailedAttempt(error.message, { isUnknown: error.isUnknown, pauseMs: 0 });
    throw new FailedAttempt(`the response is not from an Annulus member (HTTP status ${status})`, { isUnknown: true });
  }
}

/**
 * Returns the error that a response describes.
 * @param {Response} response
 */
function refusal({ status, headers, body }) {
  let problem;
  try {
    problem = JSON.parse(body.toString());
  } catch {
    // The text below quotes it.
  }
  if (typeof problem?.type !== 'string') {
    // The error page of a proxy can quote the token.
    if (status === 401 || status === 403) return new AccessDenied(`access was denied (HTTP status ${status})`);
    const text = body.toString('utf8', 0, 200).trim();
    return new InvalidRequest(`not a response from an Annulus member (HTTP status ${status}): ${text}`);
  }
  return problemError(status, problem, headers.etag);
}

/**
 * Returns the error for an `application/problem+json`.
 * @param {number} status
 * @param {Record<string, any>} details
 * @param {string} [tag]
 */
export function problemError(status, details, tag = '') {
  const problem = String(details.type).split('/').at(-1) ?? '';
  const text = String(details.detail || details.title || problem);
  if (status === 412) {
    const failed = new ConditionFailed(text, { problem, details });
    failed.version = /^"[0-9]+"$/.test(tag) ? Number(tag.slice(1, -1)) : null;
    return failed;
  }
  if (problem === 'lock-held') {
    const held = new LockHeld(text, { problem, details });
    const { owner = '', description = '', token = 0 } = details.holder ?? {};
    held.holder = details.holder ? { owner, description, token } : null;
    return held;
  }
  if (DENIALS.includes(problem)) return new AccessDenied(text, { problem, details });
  if (problem === 'lock-not-held' || problem === 'stale-token') return new LockLost(text, { problem, details });
  return new InvalidRequest(text, { problem, details });
}
