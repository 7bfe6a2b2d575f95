/** Moments: snapshots of all keys that stay readable while writes continue. */
export type CallOptions = import('./calls.js').CallOptions;
export type Calls = import('./calls.js').Calls;
export type ScanOptions = import('./reads.js').ScanOptions;
export type Data = import('./wire.js').Data;
export type Item = import('./wire.js').Item;
/**
 * A snapshot of all keys. `Client.moment` creates one.
 *
 * Remaining times are those at the moment. After its end, reads throw an `InvalidRequest` whose `problem` is `moment-ended`.
 */
export declare class Moment {
    #private;
    /** The id, with which other clients can open the moment. */
    get id(): string;
    /**
     * Returns a key with its value, or `null` if it did not exist.
     * @param {Data} key
     * @param {CallOptions} [options]
     * @returns {Promise<Item | null>}
     */
    get(key: Data, options?: CallOptions): Promise<Item | null>;
    /**
     * Yields the keys that begin with `prefix`, like `Client.scan`. All of them show the same state.
     * @param {Data} [prefix]
     * @param {ScanOptions} [options]
     * @returns {AsyncGenerator<Item, void, void>}
     */
    scan(prefix?: Data, options?: ScanOptions): AsyncGenerator<Item, void, void>;
    /**
     * Yields the keys that begin with `prefix` without their values.
     * @param {Data} [prefix]
     * @param {ScanOptions} [options]
     * @returns {AsyncGenerator<string, void, void>}
     */
    keys(prefix?: Data, options?: ScanOptions): AsyncGenerator<string, void, void>;
    /**
     * Ends the moment early, which frees its disk space. It is no error if the moment has already ended.
     * @param {CallOptions} [options]
     * @returns {Promise<void>}
     */
    end(options?: CallOptions): Promise<void>;
}
