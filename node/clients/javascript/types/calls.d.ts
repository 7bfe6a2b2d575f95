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
import { AnnulusError, ConditionFailed, InvalidRequest, LockHeld, LockLost } from './errors.js';
import { Transport } from './transport.js';
export type Endpoint = import('./transport.js').Endpoint;
export type Response = import('./transport.js').Response;
export type Request = {
    method: 'GET' | 'PUT' | 'POST' | 'DELETE';
    path: string;
    effect: 'read' | 'write' | 'transaction';
    query?: string;
    headers?: Record<string, string>;
    body?: Uint8Array | string;
    waiting?: () => {
        body: string;
        waitMs: number;
    };
};
export type CallOptions = {
    /**
     * The time for the call with all its retries. The default is that of the client.
     */
    timeoutMs?: number;
    /**
     * Ends the call. The outcome of a write is then unknown.
     */
    signal?: AbortSignal;
};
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
export declare class Again extends Error {
    isUnknown: boolean;
    /** @param {string} reason */
    constructor(reason: string, { isUnknown }?: {
        isUnknown?: boolean | undefined;
    });
}
/** An attempt without a result. */
export declare class FailedAttempt extends Error {
    isSent: boolean;
    isRejected: boolean;
    isUnknown: boolean;
    pauseMs: number | undefined;
    /**
     * @param {string} reason
     * @param {{ isSent?: boolean, isRejected?: boolean, isUnknown?: boolean, pauseMs?: number }} what
     */
    constructor(reason: string, { isSent, isRejected, isUnknown, pauseMs }: {
        isSent?: boolean;
        isRejected?: boolean;
        isUnknown?: boolean;
        pauseMs?: number;
    });
}
/** Returns a name that no other request has, for an `Idempotency-Key` or an `id`. */
export declare function randomName(): string;
/** Sends requests to the endpoints of one store. */
export declare class Calls {
    #private;
    timeoutMs: number;
    transport: Transport;
    /**
     * @param {Endpoint[]} endpoints
     * @param {number} timeoutMs
     * @param {import('./credentials.js').Credentials} credentials
     */
    constructor(endpoints: Endpoint[], timeoutMs: number, credentials: import('./credentials.js').Credentials);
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
    call<T>(request: Request, read: (response: Response) => T, { timeoutMs, signal }?: CallOptions): Promise<T>;
    /**
     * Calls `attempt` with one endpoint after the other, while it throws `FailedAttempt`.
     * @template T
     * @param {RetryState} retry
     * @param {(endpoint: Endpoint) => Promise<T>} attempt
     * @param {AbortSignal} [signal]
     * @returns {Promise<T>}
     */
    repeat<T>(retry: RetryState, attempt: (endpoint: Endpoint) => Promise<T>, signal?: AbortSignal): Promise<T>;
    /**
     * Records a failure, and waits until the next attempt may begin. Throws the final error if there is no next attempt.
     * @param {RetryState} retry
     * @param {Endpoint} endpoint
     * @param {FailedAttempt} failure
     * @param {AbortSignal} [signal]
     */
    prepareRetry(retry: RetryState, endpoint: Endpoint, failure: FailedAttempt, signal?: AbortSignal): Promise<void>;
    /**
     * Sends a request once. Throws `FailedAttempt` if there is no response.
     * @param {Endpoint} endpoint
     * @param {RetryState} retry
     * @param {number} share The time for this attempt, in milliseconds.
     * @param {AbortSignal} [signal]
     */
    send(endpoint: Endpoint, { request, began, doubt }: RetryState, share: number, signal?: AbortSignal): Promise<import("./transport.js").Response>;
}
/** The retry state of a call. With an infinite timeout, it has no deadline. */
export declare class RetryState {
    #private;
    request: Request;
    timeoutMs: number;
    began: number;
    deadline: number;
    /**
     * The endpoints that were tried since the last pause, with the results.
     * @type {Map<Endpoint, FailedAttempt>}
     */
    tried: Map<Endpoint, FailedAttempt>;
    /** Reason why an earlier attempt may have been applied. Empty if none can have been. */
    doubt: string;
    /**
     * @param {Request} request
     * @param {number} timeoutMs
     */
    constructor(request: Request, timeoutMs: number);
    /** The time for an attempt that begins now. */
    get attemptMs(): number;
    /**
     * @param {Endpoint} endpoint
     * @param {FailedAttempt} failure
     */
    note(endpoint: Endpoint, failure: FailedAttempt): void;
    /**
     * Waits before the next round of attempts, at least for the time that the store requested. Throws the final error if there is no time for
     * another attempt.
     * @param {boolean} isRoundOver
     * @param {number} [leastMs]
     * @param {AbortSignal} [signal]
     */
    pause(isRoundOver: boolean, leastMs?: number, signal?: AbortSignal): Promise<void>;
    /** Throws the final error if a handshake of this round was rejected, and no other endpoint was reached. */
    checkTls(): void;
    /**
     * Returns the error for a rejection that came after an attempt with an unknown outcome.
     * @param {AnnulusError} error
     */
    settle(error: AnnulusError): AnnulusError;
}
/**
 * Returns the result of a response. Throws `FailedAttempt` if the request must be retried, otherwise the error that it describes.
 * @template T
 * @param {Response} response
 * @param {(response: Response) => T} read
 */
export declare function readResponse<T>(response: Response, read: (response: Response) => T): T;
/**
 * Returns the error for an `application/problem+json`.
 * @param {number} status
 * @param {Record<string, any>} details
 * @param {string} [tag]
 */
export declare function problemError(status: number, details: Record<string, any>, tag?: string): ConditionFailed | InvalidRequest | LockHeld | LockLost;
