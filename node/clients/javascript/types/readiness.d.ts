/**
 * Detects members that respond but cannot serve, for example with a hung disk.
 *
 * A member is unready while its `/readyz` returns 503, and that of another address returns 200. Calls leave it and avoid it. If no member is
 * ready, nothing changes.
 */
export type Address = import('./address.js').Address;
/** The readiness probes of a client. */
export declare class Readiness {
    #private;
    /**
     * @param {import('./directory.js').Directory} directory
     * @param {import('./transport.js').Transport} transport
     */
    constructor(directory: import('./directory.js').Directory, transport: import('./transport.js').Transport);
    /** Probes the unready members, which may have recovered. */
    probeUnready(): void;
    /**
     * Updates `isUnready` of an address, unless a probe is running or has just ended.
     * @param {Address} address
     */
    probe(address: Address): Promise<void>;
}
