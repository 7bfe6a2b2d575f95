/** Errors that a program may want to handle differently. */
/** The base class of all errors of this package. */
export declare class AnnulusError extends Error {
    /** The name that the store gave the problem, such as `txn-conflict`. Empty if the store did not respond. */
    problem: string;
    /** The fields of the store's response. */
    details: Record<string, any>;
    /**
     * @param {string} message
     * @param {{ problem?: string, details?: Record<string, any>, cause?: unknown }} [options]
     */
    constructor(message: string, { problem, details, cause }?: {
        problem?: string;
        details?: Record<string, any>;
        cause?: unknown;
    });
}
/** The key does not have the expected version, or exists already. Nothing was changed. */
export declare class ConditionFailed extends AnnulusError {
    /**
     * The version that the key has, or `null` if it does not exist.
     * @type {number | null}
     */
    version: number | null;
}
/** Another client holds the lock, and the wait is over. */
export declare class LockHeld extends AnnulusError {
    /**
     * The client that holds the lock, or `null` without the right `inspect`.
     * @type {{ owner: string, description: string, token: number } | null}
     */
    holder: {
        owner: string;
        description: string;
        token: number;
    } | null;
}
/** The lock is no longer held, so a write under it was not applied. Another client may hold the lock now. */
export declare class LockLost extends AnnulusError {
}
/** The store rejected the request. Retrying gives the same result. Nothing was changed. */
export declare class InvalidRequest extends AnnulusError {
}
/** The credentials are invalid, a right is missing, the store requires TLS, or a certificate was rejected. Nothing was changed. */
export declare class AccessDenied extends InvalidRequest {
}
/** The request did not succeed within the timeout. Nothing was changed. */
export declare class Unavailable extends AnnulusError {
}
/** The write may or may not have been applied, because the response was lost and the store did not respond again in time. */
export declare class OutcomeUnknown extends AnnulusError {
}
/**
 * Returns whether the write that threw this error may have been applied.
 *
 * That is true for an `OutcomeUnknown`, and for the reason of a signal that has ended a write after it was sent. Calls that share a signal
 * share the result. It is always true for a reason that is not an object.
 * @param {unknown} error
 * @returns {boolean}
 */
export declare function isOutcomeUnknown(error: unknown): boolean;
