/**
 * Retries a request until it succeeds, is rejected, or times out.
 *
 * | the attempt ended with                                     | what it means    | next                                    |
 * | ---------------------------------------------------------- | ---------------- | --------------------------------------- |
 * | no connection, or another store                            | nothing changed  | the next address                        |
 * | TLS handshake rejected                                     | nothing changed  | the next address; final after the last  |
 * | connection lost, frozen member, timeout, 504 and other 5xx | a write: unknown | the next address, with the same key     |
 * | 503, 429, 408, 507, 409 `txn-conflict`                     | nothing changed  | a pause, then the next address          |
 * | anything else                                              | final            |                                         |
 *
 * It retries a write only if the store cannot apply it twice: each has an `Idempotency-Key`, an `id`, or the same effect each time.
 */

import { randomBytes } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { performance } from 'node:perf_hooks';

import { AnnulusError, markOutcomeUnknown } from './errors.js';
import { readResponse } from './responses.js';
import { FailedAttempt, RetryState } from './retry.js';

/** @typedef {import('./address.js').Address} Address */
/** @typedef {import('./retry.js').Request} Request */
/** @typedef {import('./transport.js').Response} Response */

/** A request that waits for a lock is repeated after this time, in case its connection is broken. Its place in the queue is kept. */
const LONGEST_WAIT_MS = 20_000;

/**
 * Options of each call.
 * @typedef {object} CallOptions
 * @property {number} [timeoutMs] The time for the call with all its retries. The default is that of the client.
 * @property {AbortSignal} [signal] Ends the call, which throws the reason. `isOutcomeUnknown` returns whether a write may have been applied.
 */

/** Returns a name that no other request has, for an `Idempotency-Key` or an `id`. */
export function randomName() {
  return randomBytes(16).toString('hex');
}

/** Sends requests to one store. */
export class Calls {
  #router;
  #closing = sharedController();

  /**
   * @param {import('./router.js').Router} router
   * @param {number} timeoutMs
   */
  constructor(router, timeoutMs) {
    this.#router = router;
    this.timeoutMs = timeoutMs;
  }

  get router() {
    return this.#router;
  }

  /**
   * A signal that the next `close` aborts.
   * @returns {AbortSignal}
   */
  get closing() {
    return this.#closing.signal;
  }

  /** Ends the current waits and the background work. Later calls still work. */
  close() {
    const closing = this.#closing;
    this.#closing = sharedController();
    this.#router.close();
    closing.abort(Object.assign(new Error('the client was closed'), { name: 'AbortError' }));
  }

  /**
   * Sends a request and returns the response as parsed by `read`.
   *
   * `read` gets responses with a status below 400, and 404 if a key does not exist. It throws if the response is invalid, and throws
   * `FailedAttempt` if the request must be retried.
   * @template T
   * @param {Request} request
   * @param {(response: Response) => T} read
   * @param {CallOptions} [options]
   * @returns {Promise<T>}
   */
  async call(request, read, { timeoutMs = this.timeoutMs, signal } = {}) {
    const retry = new RetryState(request, timeoutMs, this.closing);
    try {
      return await this.repeat(retry, async (address) => readResponse(await this.send(address, retry, retry.attemptMs, signal), read), signal);
    } catch (error) {
      // A cancelled wait for a lock is undone.
      if (signal?.aborted && error === signal.reason && retry.doubt && !request.waiting) markOutcomeUnknown(error);
      throw error;
    }
  }

  /**
   * Calls `attempt` with one address after the other, while it throws `FailedAttempt`.
   * @template T
   * @param {RetryState} retry
   * @param {(address: Address) => Promise<T>} attempt
   * @param {AbortSignal} [signal]
   * @returns {Promise<T>}
   */
  async repeat(retry, attempt, signal) {
    for (;;) {
      signal?.throwIfAborted();
      const address = this.#router.choose(retry);
      try {
        return await attempt(address);
      } catch (error) {
        if (error instanceof FailedAttempt) await this.prepareRetry(retry, address, error, signal);
        else throw error instanceof AnnulusError && retry.doubt ? retry.settle(error) : error;
      }
    }
  }

  /**
   * Records a failure, and waits until the next attempt may begin. Throws the final error if there is no next attempt.
   * @param {RetryState} retry
   * @param {Address} address
   * @param {FailedAttempt} failure
   * @param {AbortSignal} [signal]
   */
  async prepareRetry(retry, address, failure, signal) {
    const pauseMs = this.noteFailure(retry, address, failure, signal);
    if (pauseMs > 0) await retry.pause(pauseMs, signal);
  }

  /**
   * Records a failure, and returns the time until the next attempt. Throws the final error if there is no next attempt.
   * @param {RetryState} retry
   * @param {Address} address
   * @param {FailedAttempt} failure
   * @param {AbortSignal} [signal]
   */
  noteFailure(retry, address, failure, signal) {
    retry.note(address, failure);
    signal?.throwIfAborted();
    this.#router.avoid(address);
    const isRoundOver = failure.pauseMs !== undefined || retry.tried.has(this.#router.choose(retry));
    if (isRoundOver) retry.checkTls();
    return retry.nextPauseMs(isRoundOver, failure.pauseMs);
  }

  /**
   * Sends a request once. Throws `FailedAttempt` if there is no response.
   * @param {Address} address
   * @param {RetryState} retry
   * @param {number} share The time for this attempt, in milliseconds.
   * @param {AbortSignal} [signal]
   */
  async send(address, retry, share, signal) {
    const { message, limitMs } = prepareAttempt(retry, share);
    return this.#router.send(address, message, { limitMs, isBackground: retry.request.isBackground, signal });
  }
}

/**
 * Returns the message of an attempt that begins now, and the time until its response must begin.
 * @param {RetryState} retry
 * @param {number} share The time for this attempt, in milliseconds.
 * @returns {{ message: import('./transport.js').Message & { key?: Uint8Array }, limitMs: number }}
 */
export function prepareAttempt({ request, began, doubt }, share) {
  const { method, key } = request;
  const { body, waitMs } = request.waiting?.() ?? { body: request.body ?? '', waitMs: 0 };
  const headers = { ...request.headers };
  if (doubt && 'Idempotency-Key' in headers && !request.waiting) headers['Idempotency-Age'] = `${Math.ceil(performance.now() - began)}ms`;
  // The store times out first, so that its response can report the cause.
  const limit = Math.min(Math.max(Math.floor(share - Math.min(share / 5, 500)), 1), 60_000);
  const path = `${request.path}?${request.query ? `${request.query}&` : ''}timeout=${limit}ms`;
  return { message: { method, path, key, headers, body: Buffer.from(body) }, limitMs: Math.min(waitMs, LONGEST_WAIT_MS) + share };
}

/** Returns a controller whose signal can have any number of listeners. */
function sharedController() {
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  return controller;
}
