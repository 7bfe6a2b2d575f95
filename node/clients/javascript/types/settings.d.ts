/** The arguments of the client's constructor. */
export type ClientOptions = {
    /**
     * The time that each call may take with all its retries, 10 seconds by default. Each method can set another one.
     */
    timeoutMs?: number;
    /**
     * Whether the client finds the other members and sends requests to leaders, which is the default. With `false`,
     * it uses only its endpoints.
     */
    discover?: boolean;
    /**
     * Makes all writes depend on a lock that another process holds. It has the form of `Lock.fence` and of
     * `$ANNULUS_FENCE`, which `annulus lock` sets for its command. The store rejects `touch` then, because a remaining time cannot depend on a lock.
     */
    fence?: string;
};
/**
 * Separates the endpoints from the options, and checks both.
 * @param {unknown[]} given
 * @returns {{ endpoints: string[] } & ClientOptions & import('./credentials.js').CredentialOptions}
 */
export declare function readSettings(given: unknown[]): {
    endpoints: string[];
} & ClientOptions & import('./credentials.js').CredentialOptions;
