/** The members of a store, and the replicas and the leader of each partition. */
/** The body of `GET /v1/ring`. */
export declare class Ring {
    #private;
    cluster: string;
    epoch: number;
    hasBatches: boolean;
    /**
     * The client address of each member, by its id.
     * @type {Map<string, string>}
     */
    members: Map<string, string>;
    /**
     * Throws if the body has another form.
     * @param {Buffer} body
     */
    constructor(body: Buffer);
    /**
     * Returns the ids of the members that have a key or a lock. The leader is first, and can appear twice.
     * @param {Uint8Array} key
     */
    holders(key: Uint8Array): string[];
    /**
     * Records the leader that a response has named. Leaders change without a new epoch.
     * @param {Uint8Array} key
     * @param {string} leader
     */
    setLeader(key: Uint8Array, leader: string): void;
}
