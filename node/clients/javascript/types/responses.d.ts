/** The meaning of a response: a result, a reason to retry, or an error. */
import { AnnulusError, ConditionFailed, InvalidRequest, LockHeld, LockLost } from './errors.js';
export type Response = import('./transport.js').Response;
/**
 * Returns the result of a response. Throws `FailedAttempt` if the request must be retried, otherwise the error that it describes.
 * @template T
 * @param {Response} response
 * @param {(response: Response) => T} read
 */
export declare function readResponse<T>(response: Response, read: (response: Response) => T): T;
/**
 * Returns whether only another store can serve the request.
 * @param {AnnulusError} error
 */
export declare function isNotPrimary({ problem }: AnnulusError): boolean;
/**
 * Returns the time in `Retry-After`, or 0.
 * @param {Response} response
 */
export declare function requestedPauseMs({ headers }: Response): number;
/**
 * Returns the error that a response describes.
 * @param {Response} response
 */
export declare function refusal({ status, headers, body }: Response): ConditionFailed | InvalidRequest | LockHeld | LockLost;
/**
 * Returns the error for an `application/problem+json`.
 * @param {number} status
 * @param {Record<string, any>} details
 * @param {string} [tag]
 */
export declare function problemError(status: number, details: Record<string, any>, tag?: string): ConditionFailed | InvalidRequest | LockHeld | LockLost;
