/** The state of a call between its attempts: the deadline, the pauses, and whether a write may have been applied. */
export type Address = import('./address.js').Address;
export type Request = {
    method: 'GET' | 'PUT' | 'POST' | 'DELETE';
    path: string;
    effect: 'read' | 'write' | 'transaction';
    /**
     * The key or the name of the lock whose leader should get the request.
     */
    key?: Uint8Array;
    query?: string;
    headers?: Record<string, string>;
    body?: Uint8Array | string;
    /**
     * Returns the body and the remaining wait of a request that waits at the store.
     */
    waiting?: () => {
        body: string;
        waitMs: number;
    };
    /**
     * If true, the request does not keep the process running.
     */
    isBackground?: boolean;
};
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
export declare class FailedAttempt extends Error {
    isSent: boolean;
    isRejected: boolean;
    isUnknown: boolean;
    isSlow: boolean;
    isNotPrimary: boolean;
    pauseMs: number | undefined;
    /**
     * @param {string} reason
     * @param {{ isSent?: boolean, isRejected?: boolean, isUnknown?: boolean, isSlow?: boolean, isNotPrimary?: boolean, pauseMs?: number }} [what]
     */
    constructor(reason: string, { isSent, isRejected, isUnknown, isSlow, isNotPrimary, pauseMs }?: {
        isSent?: boolean;
        isRejected?: boolean;
        isUnknown?: boolean;
        isSlow?: boolean;
        isNotPrimary?: boolean;
        pauseMs?: number;
    });
}
/** The retry state of a call. With an infinite timeout, it has no deadline. */
export declare class RetryState {
    #private;
    request: Request;
    timeoutMs: number;
    began: number;
    deadline: number;
    /**
     * The addresses that were tried since the last pause, with the results.
     * @type {Map<Address, FailedAttempt>}
     */
    tried: Map<Address, FailedAttempt>;
    /**
     * Number of failed attempts at each address.
     * @type {Map<Address, number>}
     */
    failures: Map<Address, number>;
    /** Reason why an earlier attempt may have been applied. Empty if none can have been. */
    doubt: string;
    /**
     * @param {Request} request
     * @param {number} timeoutMs
     * @param {AbortSignal} [closing] Ends the call at its next pause.
     * @param {number} [spentMs] The part of the timeout that is over.
     */
    constructor(request: Request, timeoutMs: number, closing?: AbortSignal, spentMs?: number);
    /** The time for an attempt that begins now. */
    get attemptMs(): number;
    /**
     * Records a failure. Throws the final error if the request must not be sent again.
     * @param {Address} address
     * @param {FailedAttempt} failure
     */
    note(address: Address, failure: FailedAttempt): void;
    /**
     * Returns the time to wait before the next attempt. After a round, it is at least the time that the store requested. Throws the final error if
     * there is no time for another attempt.
     * @param {boolean} isRoundOver
     * @param {number} [leastMs]
     */
    nextPauseMs(isRoundOver: boolean, leastMs?: number): number;
    /**
     * Waits between two rounds of attempts. Throws the final error if the client is closed.
     * @param {number} ms
     * @param {AbortSignal} [signal]
     */
    pause(ms: number, signal?: AbortSignal): Promise<void>;
    /** Throws the final error if it is too late for an attempt after `waitMs`. */
    checkTime(waitMs?: number): void;
    /** Throws the final error if the client was closed. */
    checkOpen(): void;
    /** Throws the final error if an endpoint's handshake of this round was rejected, and no other address was reached. */
    checkTls(): void;
    /**
     * Returns the error for a rejection that came after an attempt with an unknown outcome.
     * @param {import('./errors.js').AnnulusError} error
     * @param {boolean} [isUnrelated] Whether the caller knows that the rejection shows nothing about the earlier attempt.
     */
    settle(error: import('./errors.js').AnnulusError, isUnrelated?: boolean): import("./errors.js").AnnulusError;
}
