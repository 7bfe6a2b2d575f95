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
import { FailedAttempt, RetryState } from './retry.js';
export type Address = import('./address.js').Address;
export type Request = import('./retry.js').Request;
export type Response = import('./transport.js').Response;
export type CallOptions = {
    /**
     * The time for the call with all its retries. The default is that of the client.
     */
    timeoutMs?: number;
    /**
     * Ends the call, which throws the reason. `isOutcomeUnknown` returns whether a write may have been applied.
     */
    signal?: AbortSignal;
};
/**
 * Options of each call.
 * @typedef {object} CallOptions
 * @property {number} [timeoutMs] The time for the call with all its retries. The default is that of the client.
 * @property {AbortSignal} [signal] Ends the call, which throws the reason. `isOutcomeUnknown` returns whether a write may have been applied.
 */
/** Returns a name that no other request has, for an `Idempotency-Key` or an `id`. */
export declare function randomName(): string;
/** Sends requests to one store. */
export declare class Calls {
    #private;
    timeoutMs: number;
    /**
     * @param {import('./router.js').Router} router
     * @param {number} timeoutMs
     */
    constructor(router: import('./router.js').Router, timeoutMs: number);
    get router(): import("./router.js").Router;
    /**
     * A signal that the next `close` aborts.
     * @returns {AbortSignal}
     */
    get closing(): AbortSignal;
    /** Ends the current waits and the background work. Later calls still work. */
    close(): void;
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
    call<T>(request: Request, read: (response: Response) => T, { timeoutMs, signal }?: CallOptions): Promise<T>;
    /**
     * Calls `attempt` with one address after the other, while it throws `FailedAttempt`.
     * @template T
     * @param {RetryState} retry
     * @param {(address: Address) => Promise<T>} attempt
     * @param {AbortSignal} [signal]
     * @returns {Promise<T>}
     */
    repeat<T>(retry: RetryState, attempt: (address: Address) => Promise<T>, signal?: AbortSignal): Promise<T>;
    /**
     * Records a failure, and waits until the next attempt may begin. Throws the final error if there is no next attempt.
     * @param {RetryState} retry
     * @param {Address} address
     * @param {FailedAttempt} failure
     * @param {AbortSignal} [signal]
     */
    prepareRetry(retry: RetryState, address: Address, failure: FailedAttempt, signal?: AbortSignal): Promise<void>;
    /**
     * Records a failure, and returns the time until the next attempt. Throws the final error if there is no next attempt.
     * @param {RetryState} retry
     * @param {Address} address
     * @param {FailedAttempt} failure
     * @param {AbortSignal} [signal]
     */
    noteFailure(retry: RetryState, address: Address, failure: FailedAttempt, signal?: AbortSignal): number;
    /**
     * Sends a request once. Throws `FailedAttempt` if there is no response.
     * @param {Address} address
     * @param {RetryState} retry
     * @param {number} share The time for this attempt, in milliseconds.
     * @param {AbortSignal} [signal]
     */
    send(address: Address, retry: RetryState, share: number, signal?: AbortSignal): Promise<import("./transport.js").Response>;
}
/**
 * Returns the message of an attempt that begins now, and the time until its response must begin.
 * @param {RetryState} retry
 * @param {number} share The time for this attempt, in milliseconds.
 * @returns {{ message: import('./transport.js').Message & { key?: Uint8Array }, limitMs: number }}
 */
export declare function prepareAttempt({ request, began, doubt }: RetryState, share: number): {
    message: import('./transport.js').Message & {
        key?: Uint8Array;
    };
    limitMs: number;
};
