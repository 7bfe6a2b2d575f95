/** One request with the attempts of some items of a batch. It reports each attempt once, as soon as that has ended, and never retries. */
import { FailedAttempt } from './retry.js';
export type Response = import('./transport.js').Response;
export type BatchResult = import('./batch.js').BatchResult;
export type Entry = {
    index: number;
    request: import('./retry.js').Request;
    read: (response: Response) => BatchResult;
    isLarge?: boolean;
};
export type Attempt = {
    entry: Entry;
    retry: import('./retry.js').RetryState;
};
export type Ending = BatchResult | FailedAttempt | 'large-value' | 'no-batches';
/** @typedef {import('./transport.js').Response} Response */
/** @typedef {import('./batch.js').BatchResult} BatchResult */
/**
 * An item of a running batch. `isLarge` means that the store has omitted its value.
 * @typedef {{ index: number, request: import('./retry.js').Request, read: (response: Response) => BatchResult, isLarge?: boolean }} Entry
 */
/** @typedef {{ entry: Entry, retry: import('./retry.js').RetryState }} Attempt */
/**
 * The end of an attempt. With `large-value` and `no-batches`, it has changed nothing, and needs a single request.
 * @typedef {BatchResult | FailedAttempt | 'large-value' | 'no-batches'} Ending
 */
/** Sends items to one address. Only one item is sent as a single request. */
export declare class Flight {
    #private;
    /**
     * @param {import('./router.js').Router} router
     * @param {import('./address.js').Address} address
     * @param {Attempt[]} attempts
     * @param {(attempt: Attempt, ending: Ending, status?: number) => void} report
     */
    constructor(router: import('./router.js').Router, address: import('./address.js').Address, attempts: Attempt[], report: (attempt: Attempt, ending: Ending, status?: number) => void);
    /**
     * Makes the request.
     * @param {AbortSignal} signal
     */
    run(signal: AbortSignal): Promise<void>;
}
