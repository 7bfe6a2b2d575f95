/** The state of a call between its attempts: the deadline, the pauses, and whether a write may have been applied. */

import { performance } from 'node:perf_hooks';

import { AccessDenied, OutcomeUnknown, Unavailable } from './errors.js';
import { sleep } from './waiting.js';

/** @typedef {import('./address.js').Address} Address */

/** Number of attempts that fit into the timeout if they get no response. */
const ATTEMPT_SHARE = 4;
/** The same number after an attempt was too short for a member that is not known to have failed. */
const SLOW_ATTEMPT_SHARE = 2;
/** Divisor of the timeout for its last part, in which no attempt begins. A late response would make a known outcome unknown. */
const LAST_SHARE = 20;
const FIRST_PAUSE_MS = 10;
const LONGEST_PAUSE_MS = 500;
/** Limit for `Retry-After` if there is no deadline. One member or proxy must not stop a watch for a long time. */
const LONGEST_REQUESTED_PAUSE_MS = 5000;

/**
 * A request that can be repeated.
 *
 * `effect` is the meaning of a lost response. A `read` changes nothing. A `write` may have been applied, and a retry returns the result
 * of the first attempt, or has the same effect. A `transaction` may also still be in progress: if a retry is rejected, the first
 * attempt can have succeeded.
 * @typedef {object} Request
 * @property {'GET' | 'PUT' | 'POST' | 'DELETE'} method
 * @property {string} path
 * @property {'read' | 'write' | 'transaction'} effect
 * @property {Uint8Array} [key] The key or the name of the lock whose leader should get the request.
 * @property {string} [query]
 * @property {Record<string, string>} [headers]
 * @property {Uint8Array | string} [body]
 * @property {() => { body: string, waitMs: number }} [waiting] Returns the body and the remaining wait of a request that waits at the store.
 * @property {boolean} [isBackground] If true, the request does not keep the process running.
 */

/** An attempt without a result. */
export class FailedAttempt extends Error {
  /**
   * @param {string} reason
   * @param {{ isSent?: boolean, isRejected?: boolean, isUnknown?: boolean, isSlow?: boolean, isNotPrimary?: boolean, pauseMs?: number }} [what]
   */
  constructor(reason, { isSent = true, isRejected = false, isUnknown = false, isSlow = false, isNotPrimary = false, pauseMs } = {}) {
    super(reason);
    this.isSent = isSent;
    this.isRejected = isRejected;
    this.isUnknown = isUnknown;
    this.isSlow = isSlow;
    this.isNotPrimary = isNotPrimary;
    this.pauseMs = pauseMs;
  }
}

/** The retry state of a call. With an infinite timeout, it has no deadline. */
export class RetryState {
  #closing;
  #last = 'none';
  #isSent = false;
  #share = ATTEMPT_SHARE;
  #pauses = 0;

  /**
   * @param {Request} request
   * @param {number} timeoutMs
   * @param {AbortSignal} [closing] Ends the call at its next pause.
   * @param {number} [spentMs] The part of the timeout that is over.
   */
  constructor(request, timeoutMs, closing, spentMs = 0) {
    this.#closing = closing;
    this.request = request;
    this.timeoutMs = timeoutMs;
    this.began = performance.now();
    this.deadline = this.began + timeoutMs - spentMs + (request.waiting?.().waitMs ?? 0);
    /**
     * The addresses that were tried since the last pause, with the results.
     * @type {Map<Address, FailedAttempt>}
     */
    this.tried = new Map();
    /**
     * Number of failed attempts at each address.
     * @type {Map<Address, number>}
     */
    this.failures = new Map();
    /** Reason why an earlier attempt may have been applied. Empty if none can have been. */
    this.doubt = '';
  }

  /** The time for an attempt that begins now. */
  get attemptMs() {
    return Math.min(this.timeoutMs / this.#share, Math.max(this.deadline - performance.now(), 1));
  }

  /**
   * Records a failure. Throws the final error if the request must not be sent again.
   * @param {Address} address
   * @param {FailedAttempt} failure
   */
  note(address, failure) {
    this.tried.set(address, failure);
    this.failures.set(address, (this.failures.get(address) ?? 0) + 1);
    this.#last = `${address.text}: ${failure.message}`;
    this.#isSent ||= failure.isSent;
    if (failure.isSlow) this.#share = SLOW_ATTEMPT_SHARE;
    if (failure.isUnknown && this.request.effect !== 'read') this.doubt ||= this.#last;
    // The next primary can have the write, but has neither its idempotency key nor the id of its transaction.
    if (failure.isNotPrimary && this.doubt && !this.request.waiting) throw this.#end('at this store');
  }

  /**
   * Returns the time to wait before the next attempt. After a round, it is at least the time that the store requested. Throws the final error if
   * there is no time for another attempt.
   * @param {boolean} isRoundOver
   * @param {number} [leastMs]
   */
  nextPauseMs(isRoundOver, leastMs = 0) {
    const longest = Math.min(FIRST_PAUSE_MS * 2 ** this.#pauses, LONGEST_PAUSE_MS);
    const hasDeadline = Number.isFinite(this.timeoutMs);
    const requested = hasDeadline ? leastMs : Math.min(leastMs, LONGEST_REQUESTED_PAUSE_MS);
    const wait = isRoundOver ? requested + longest * (0.5 + Math.random() / 2) : 0;
    this.checkTime(wait);
    if (isRoundOver) {
      this.#pauses += 1;
      this.tried.clear();
    }
    return wait;
  }

  /**
   * Waits between two rounds of attempts. Throws the final error if the client is closed.
   * @param {number} ms
   * @param {AbortSignal} [signal]
   */
  async pause(ms, signal) {
    await sleep(ms, [signal, this.#closing], this.request.isBackground);
    if (!signal?.aborted) this.checkOpen();
  }

  /** Throws the final error if it is too late for an attempt after `waitMs`. */
  checkTime(waitMs = 0) {
    // Do not use the whole wait time on a store that has never responded.
    const deadline = this.#isSent ? this.deadline : Math.min(this.deadline, this.began + this.timeoutMs);
    const isLate = Number.isFinite(this.timeoutMs) && performance.now() + waitMs >= deadline - this.timeoutMs / LAST_SHARE;
    if (isLate) throw this.#end(`within ${this.timeoutMs} ms`);
  }

  /** Throws the final error if the client was closed. */
  checkOpen() {
    if (this.#closing?.aborted) throw this.#end('before the client was closed');
  }

  /** Throws the final error if an endpoint's handshake of this round was rejected, and no other address was reached. */
  checkTls() {
    const round = [...this.tried];
    const rejection = round.find(([{ isEndpoint }, { isRejected }]) => isEndpoint && isRejected);
    if (!rejection || round.some(([, { isSent }]) => isSent)) return;
    const [address, failure] = rejection;
    const error = new AccessDenied(`${address.text}: ${failure.message}`);
    throw this.doubt ? this.settle(error) : error;
  }

  /**
   * Returns the error for a rejection that came after an attempt with an unknown outcome.
   * @param {import('./errors.js').AnnulusError} error
   * @param {boolean} [isUnrelated] Whether the caller knows that the rejection shows nothing about the earlier attempt.
   */
  settle(error, isUnrelated = false) {
    // These rejections come from a proxy, or from a member that has not looked for the earlier attempt.
    isUnrelated ||= error instanceof AccessDenied || ['', 'idempotency-forgotten'].includes(error.problem);
    if (this.request.effect !== 'transaction' && !isUnrelated) return error;
    const { problem, details, message } = error;
    const text = `the outcome is unknown: ${this.doubt}; a retry was rejected: ${message}`;
    return new OutcomeUnknown(text, { problem, details, cause: error });
  }

  /** @param {string} when */
  #end(when) {
    if (this.doubt) {
      const more = this.#last === this.doubt ? '' : `; last attempt: ${this.#last}`;
      return new OutcomeUnknown(`the outcome is unknown: ${this.doubt}${more}`);
    }
    const changed = this.request.effect === 'read' ? '' : '; nothing was changed';
    return new Unavailable(`the request did not succeed ${when}${changed}; last attempt: ${this.#last}`);
  }
}
