/**
 * Locks: a lease that is renewed in the background.
 *
 * ```text
 *  acquireLock ──▶ held ──release──▶ free for the next client
 *                   │ renewed at a third of the lease
 *                   └──the lease is over, or the store reports that it is not held──▶ lost, permanently
 * ```
 *
 * The lease counts from the moment when the request was sent, which is before the store starts to count. A hundredth of it is left out, for
 * clocks that run at different rates. So the lock counts as lost here before another client can get it.
 */
import { LockLost } from './errors.js';
import { Writes } from './writes.js';
export type Calls = import('./calls.js').Calls;
export type CallOptions = import('./calls.js').CallOptions;
export type Request = import('./calls.js').Request;
export type Response = import('./transport.js').Response;
export type Lease = {
    token: number;
    sent: import('./clock.js').Moment;
    validMs: number;
};
export type LockOptions = {
    /**
     * The lease, 10 seconds by default. If this process ends without a release, other clients get the lock after that time.
     */
    ttlMs?: number;
    /**
     * The time to wait for the lock, 0 by default. `Infinity` means no limit.
     */
    waitMs?: number;
    /**
     * Whether several clients can hold the lock, if all of them set this option.
     */
    shared?: boolean;
    /**
     * Shown in lock listings. The default is the name of the host and the process id.
     */
    owner?: string;
    /**
     * Shown in lock listings.
     */
    description?: string;
    /**
     * Called if the lock is lost.
     */
    onLost?: (error: LockLost) => void;
    /**
     * The time for the response in addition to the wait. The default is that of the client.
     */
    timeoutMs?: number;
    /**
     * Ends the wait.
     */
    signal?: AbortSignal;
};
/**
 * A lock that this process holds. `Client.lock` acquires one.
 *
 * It is renewed in the background until `release`, and keeps the process running. Its methods `put`, `delete`, `deletePrefix`, `increment` and
 * `transaction` write only if the lock is still held.
 */
export declare class Lock extends Writes {
    #private;
    /** The name of the lock. */
    name: string;
    /** The number of this lease. A later holder of the lock has a higher one. */
    get token(): number;
    /** The lock and its token, as the option `fence` of `Client` and `annulus put --fence` take it. */
    get fence(): string;
    /**
     * A signal that is aborted when the lock is lost. Its `reason` is a `LockLost`.
     * @returns {AbortSignal}
     */
    get lost(): AbortSignal;
    /** Returns whether the lock is held now. */
    get held(): boolean;
    /**
     * Releases the lock, so that the next client can get it at once.
     *
     * If the store does not respond, the lock is free when its lease has expired. Throws `LockLost` if the lock was lost before.
     */
    release(): Promise<void>;
}
/**
 * Waits until the lock is held.
 * @param {Calls} calls
 * @param {import('./wire.js').Data} data
 * @param {LockOptions} options
 * @returns {Promise<Lock>}
 */
export declare function acquireLock(calls: Calls, data: import('./wire.js').Data, options: LockOptions): Promise<Lock>;
