/**
 * The lease of a lock, which is renewed in the background.
 *
 * ```text
 *  held ──release──▶ free for the next client
 *   │ renewed at a third of the lease
 *   ├──the lease is over, or the store reports that it is not held──▶ lost, permanently
 *   └──the program can no longer reach the lock──▶ expires
 * ```
 *
 * The lease counts from the time when the request was sent, which is before the store starts to count. So the lock counts as lost here before
 * another client can get it.
 *
 * Timers keep a lease alive. It must not refer to its `Lock`, so that the garbage collector can find an unreachable one.
 */
/** The state of a granted lock. */
export declare class Lease {
    #private;
    isReleased: boolean;
    /**
     * @param {import('./lock_requests.js').LockRequests} requests
     * @param {import('./lock_requests.js').Grant} grant
     */
    constructor(requests: import('./lock_requests.js').LockRequests, grant: import('./lock_requests.js').Grant);
    get token(): number;
    /**
     * A signal that is aborted when the lock is lost.
     * @returns {AbortSignal}
     */
    get lost(): AbortSignal;
    /** Whether the lease is still renewed. */
    get isActive(): boolean;
    /** Throws `LockLost` if the lock was lost before. */
    release(): Promise<void>;
    /** @param {string} reason */
    lose(reason: string): void;
    /** Ends the renewals. */
    stop(): void;
}
