/** A clock for leases. On Linux, it includes the time for which the machine was suspended. */
export type Instant = {
    timer: number;
    uptime: number;
};
/** @typedef {{ timer: number, uptime: number }} Instant */
/**
 * Returns the current time.
 * @returns {Instant}
 */
export declare function now(): Instant;
/**
 * Returns the time in milliseconds since an instant.
 * @param {Instant} instant
 */
export declare function since(instant: Instant): number;
