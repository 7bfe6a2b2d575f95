/** The object through which a program holds a lock. */
import { LockLost } from './errors.js';
import { Writes } from './writes.js';
export type Calls = import('./calls.js').Calls;
export type Request = import('./retry.js').Request;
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
/** @typedef {import('./calls.js').Calls} Calls */
/** @typedef {import('./retry.js').Request} Request */
/**
 * @typedef {object} LockOptions
 * @property {number} [ttlMs] The lease, 10 seconds by default. If this process ends without a release, other clients get the lock after that time.
 * @property {number} [waitMs] The time to wait for the lock, 0 by default. `Infinity` means no limit.
 * @property {boolean} [shared] Whether several clients can hold the lock, if all of them set this option.
 * @property {string} [owner] Shown in lock listings. The default is the name of the host and the process id.
 * @property {string} [description] Shown in lock listings.
 * @property {(error: LockLost) => void} [onLost] Called if the lock is lost.
 * @property {number} [timeoutMs] The time for the response in addition to the wait. The default is that of the client.
 * @property {AbortSignal} [signal] Ends the wait.
 */
/** The checks of `LockOptions`. */
export declare const LOCK_OPTIONS: {
    timeoutMs: import("./arguments.js").Check;
    signal: import("./arguments.js").Check;
    ttlMs: import("./arguments.js").Check;
    waitMs: import("./arguments.js").Check;
    shared: import("./arguments.js").Check;
    owner: import("./arguments.js").Check;
    description: import("./arguments.js").Check;
    onLost: import("./arguments.js").Check;
};
/**
 * A lock that this process holds. `Client.lock` acquires one.
 *
 * It is renewed in the background until `release`, and keeps the process running. If it is garbage collected, it expires. Its methods `put`,
 * `delete`, `deletePrefix`, `increment`, `transaction` and `batch` write only if the lock is still held.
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
     *
     * After the program has taken this signal, the lock is renewed even without a reference to it.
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
