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
import { ConditionFailed, InvalidRequest, LockHeld, LockLost } from './errors.js';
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
}
/**
 * Returns the error for an `application/problem+json`.
 * @param {number} status
 * @param {Record<string, any>} details
 * @param {string} [tag]
 */
export declare function problemError(status: number, details: Record<string, any>, tag?: string): ConditionFailed | InvalidRequest | LockHeld | LockLost;
