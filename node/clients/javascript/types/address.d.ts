/**
 * An address of a member, a sidecar or a service, and what the client knows about it.
 *
 * ```text
 *              a check proves it            no response
 *  unproven ─────────────────────▶ up ◀──────────────────▶ down
 *     ▲                             │       a response
 *     └─────────────────────────────┘
 *       another store, or a TLS failure
 * ```
 *
 * A call never uses an unproven address. An endpoint, which is an address that the program has given, is never unproven.
 */
/** A host and a port. */
export declare class Address {
    #private;
    host: string;
    port: number;
    text: string;
    isEndpoint: boolean;
    isProven: boolean;
    /** Time of the last response. */
    respondedAt: number;
    /** Earliest time of the next check. */
    checkAt: number;
    isChecking: boolean;
    /** Whether the member cannot serve, while another one can. */
    isUnready: boolean;
    /** Earliest time of the next readiness probe. */
    probeAt: number;
    /**
     * @param {string} name A host name or an IP address, as in a URL.
     * @param {number} port
     * @param {boolean} isEndpoint
     */
    constructor(name: string, port: number, isEndpoint: boolean);
    get isUp(): boolean;
    markUp(): void;
    markDown(): void;
    /** Stops the use of a discovered address until a check proves it again. */
    drop(): void;
}
/**
 * Reads `host:port`, `http://host:port` or `https://host:port`. Returns `null` for any other text.
 * @param {string} text
 * @param {boolean} isEndpoint
 */
export declare function parseAddress(text: string, isEndpoint: boolean): Address | null;
/**
 * Reads an address that the program has given.
 * @param {string} text
 */
export declare function parseEndpoint(text: string): Address;
