/**
 * Runs the items of a batch. Each has the `RetryState` of a single call, and attempts for the same address share a request.
 *
 * ```text
 *  queue of first attempts ──▶ request ──▶ result or final error
 *                              ▲     │
 *        queue of retries ─────┘     ▼
 *               ▲───────────────── pause
 * ```
 *
 * Each queue has its own limits, so retries never hold back first attempts.
 */
export type Address = import('./address.js').Address;
export type BatchResult = import('./batch.js').BatchResult;
export type Attempt = import('./batch_flight.js').Attempt;
export type Entry = import('./batch_flight.js').Entry;
export type Queue = {
    waiting: Entry[];
    runningItems: number;
    requests: number;
};
export type Group = {
    address: Address;
    attempts: Attempt[];
    size: number;
};
/** One run of a batch. */
export declare class Schedule {
    #private;
    /**
     * @param {import('./writes.js').Writes} store
     * @param {import('./calls.js').Calls} calls
     * @param {Entry[]} entries
     * @param {import('./calls.js').CallOptions} options
     */
    constructor(store: import('./writes.js').Writes, calls: import('./calls.js').Calls, entries: Entry[], { timeoutMs, signal }: import('./calls.js').CallOptions);
    /** Returns the result or the error of each item. */
    run(): Promise<import("./batch.js").BatchResult[]>;
}
