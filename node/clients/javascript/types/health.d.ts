/**
 * Distinguishes a frozen member from a slow request, such as the wait for a lock.
 *
 * While an attempt has no response, the client sends `GET /healthz` on another connection. A running member responds to that at once. All
 * attempts at one address share these checks.
 */
export type Address = import('./address.js').Address;
/** The health checks of a client. */
export declare class Health {
    #private;
    /**
     * @param {import('./directory.js').Directory} directory
     * @param {import('./discovery.js').Discovery} discovery
     * @param {import('./transport.js').Transport} transport
     * @param {import('./readiness.js').Readiness} readiness
     */
    constructor(directory: import('./directory.js').Directory, discovery: import('./discovery.js').Discovery, transport: import('./transport.js').Transport, readiness: import('./readiness.js').Readiness);
    /**
     * Calls `abandon` if the member is frozen or unready, and another address is up. Returns a function that ends the monitoring.
     * @param {Address} address
     * @param {() => void} abandon
     */
    monitor(address: Address, abandon: () => void): () => void;
    /**
     * Returns whether a member is frozen, and then marks it down. The only address that is up is not checked.
     * @param {Address} address
     */
    check(address: Address): Promise<boolean>;
}
