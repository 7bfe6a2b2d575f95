/**
 * Routing: the endpoints, the cached ring, and the choice of an address for each attempt. It does no I/O.
 *
 * The order of preference is the leader of the key's partition, its other replicas, the endpoints, and the other members. Every member forwards
 * requests, so a wrong choice only costs time.
 */
export type Address = import('./address.js').Address;
export type Ring = import('./ring.js').Ring;
/** The addresses of one store. */
export declare class Directory {
    #private;
    /** @param {Address[]} endpoints */
    constructor(endpoints: Address[]);
    get ring(): import("./ring.js").Ring | undefined;
    /** All addresses, also those that are unproven. The preferred endpoint is first. */
    get addresses(): import("./address.js").Address[];
    /**
     * Returns the best of the addresses at which a call has failed least often.
     * @param {Uint8Array | undefined} key
     * @param {Map<Address, number>} failures
     */
    choose(key: Uint8Array | undefined, failures: Map<Address, number>): import("./address.js").Address;
    /**
     * Returns whether another address is up.
     * @param {Address} address
     */
    hasAlternative(address: Address): boolean;
    /**
     * Lets later calls prefer another endpoint.
     * @param {Address} address
     */
    avoid(address: Address): void;
    /** Prefers the endpoints, because they may soon lead to the next primary. */
    noteNotPrimary(): void;
    /**
     * Caches a ring. An older one is ignored, because its member lags behind. Only an endpoint can lead the client to another store.
     * @param {Ring} ring
     * @param {Address} source
     */
    install(ring: Ring, source: Address): void;
    /** Leaves only the endpoints. */
    forgetRing(): void;
}
