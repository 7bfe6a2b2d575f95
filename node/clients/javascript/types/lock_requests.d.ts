/** The requests that acquire, renew and release a lock. */
export type Calls = import('./calls.js').Calls;
export type Request = import('./retry.js').Request;
export type Response = import('./transport.js').Response;
export type Grant = {
    token: number;
    sent: import('./clock.js').Instant;
    validMs: number;
};
/** The requests of one acquisition. */
export declare class LockRequests {
    #private;
    ttlMs: number;
    /**
     * @param {Calls} calls
     * @param {Uint8Array} name
     * @param {number} ttlMs
     */
    constructor(calls: Calls, name: Uint8Array, ttlMs: number);
    /**
     * Waits until the lock is granted. A cancelled wait leaves the queue in the background.
     * @param {import('./lock.js').LockOptions} options
     * @returns {Promise<Grant>}
     */
    acquire({ waitMs, shared, owner, description, timeoutMs, signal: callerSignal }: import('./lock.js').LockOptions): Promise<Grant>;
    /**
     * Renews a grant. The request is retried until the grant is over.
     * @param {Grant} grant
     * @param {AbortSignal} signal
     */
    renew(grant: Grant, signal: AbortSignal): Promise<Grant>;
    /**
     * Releases a grant. It is no error if the store does not respond.
     *
     * A retry succeeds for two minutes, but members of older releases reject it. So if it is rejected, the lock was not lost.
     * @param {Grant} grant
     */
    release(grant: Grant, longestMs?: number): Promise<void>;
}
/**
 * Returns the remaining time of a grant.
 * @param {Grant} grant
 */
export declare function remainingMs({ sent, validMs }: Grant): number;
