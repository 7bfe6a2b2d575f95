/** Sends single attempts, and records what their results show about the members. */
export type Address = import('./address.js').Address;
export type Message = import('./transport.js').Message;
export type Response = import('./transport.js').Response;
export type SendOptions = import('./transport.js').SendOptions;
/** @typedef {import('./address.js').Address} Address */
/** @typedef {import('./transport.js').Message} Message */
/** @typedef {import('./transport.js').Response} Response */
/** @typedef {import('./transport.js').SendOptions} SendOptions */
/** The members of one store, and the connections to them. */
export declare class Router {
    #private;
    /**
     * @param {Address[]} endpoints
     * @param {import('./credentials.js').Credentials} credentials
     * @param {boolean} discover
     */
    constructor(endpoints: Address[], credentials: import('./credentials.js').Credentials, discover: boolean);
    /** The cached ring, if there is one. */
    get ring(): import("./ring.js").Ring | undefined;
    /**
     * Returns the address for the next attempt of a call.
     * @param {import('./retry.js').RetryState} retry
     */
    choose({ request, failures }: import('./retry.js').RetryState): import("./address.js").Address;
    /**
     * Lets later calls prefer another endpoint.
     * @param {Address} address
     */
    avoid(address: Address): void;
    /** Ends the background work, and closes the idle connections. */
    close(): void;
    /**
     * Sends a request once. Throws `FailedAttempt` if there is no response from the store.
     * @param {Address} address
     * @param {Message & { key?: Uint8Array }} message
     * @param {SendOptions} options
     */
    send(address: Address, { key, ...message }: Message & {
        key?: Uint8Array;
    }, options: SendOptions): Promise<import("./transport.js").Response>;
    /**
     * Learns from the response to a request, or to an item of a batch. Throws `FailedAttempt` if an endpoint may have another result.
     * @param {Address} address
     * @param {Uint8Array | undefined} key
     * @param {Response} response
     */
    noteResult(address: Address, key: Uint8Array | undefined, response: Response): void;
}
