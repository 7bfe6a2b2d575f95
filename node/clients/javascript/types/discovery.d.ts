/**
 * Keeps a directory current: it fetches the ring, proves discovered addresses, and notices when an address responds again.
 *
 * Calls start this work, and never wait for it. So an idle client sends nothing, and an unreachable address delays no call.
 */
export type Address = import('./address.js').Address;
export type Directory = import('./directory.js').Directory;
export type Response = import('./transport.js').Response;
export type Transport = import('./transport.js').Transport;
/** The background work of a client. */
export declare class Discovery {
    #private;
    /**
     * @param {Directory} directory
     * @param {Transport} transport
     * @param {boolean} fetchesRing If false, the client uses only its endpoints.
     */
    constructor(directory: Directory, transport: Transport, fetchesRing: boolean);
    /**
     * Returns the header that makes a member of another store reject a request.
     * @returns {Record<string, string>}
     */
    get clusterHeader(): Record<string, string>;
    get isClosed(): boolean;
    /** Ends the background work permanently. */
    close(): void;
    /**
     * Records a response. Returns false if it is not from the expected store, so that the request must be sent again.
     * @param {Address} address
     * @param {Record<string, string>} sent The headers of the request.
     * @param {Response} response
     */
    noteResponse(address: Address, sent: Record<string, string>, { status, headers }: Response): boolean;
    /**
     * Records that an address did not respond. Its partitions may get other leaders.
     * @param {Address} address
     */
    noteFailure(address: Address): void;
    /**
     * Fetches the ring if there is none. The first response starts that too, but a wait for a lock has none for a long time.
     * @param {Address} address
     */
    fetchFirstRing(address: Address): void;
    /** Starts the checks that are due. */
    checkAddresses(): void;
}
