/** Reads keys and listings, of the current state or of a moment. */
import { Item } from './wire.js';
export type CallOptions = import('./calls.js').CallOptions;
export type Response = import('./transport.js').Response;
export type Data = import('./wire.js').Data;
export type ScanOptions = {
    start?: Data;
    snapshot?: boolean;
} & CallOptions;
export type Page = {
    items: Item[];
    cursor: string | null;
    id: string;
    tag?: string;
};
export type Listing = {
    items: Item[];
    id: string;
    pages: Page[];
};
/** The checks of `ScanOptions`. */
export declare const SCAN_OPTIONS: {
    timeoutMs: import("./arguments.js").Check;
    signal: import("./arguments.js").Check;
    start: import("./arguments.js").Check;
    snapshot: import("./arguments.js").Check;
};
/** Sends the reads of a client or of a moment. */
export declare class Reads {
    #private;
    /**
     * @param {import('./calls.js').Calls} calls
     * @param {string} [moment] The id of a moment.
     */
    constructor(calls: import('./calls.js').Calls, moment?: string);
    /**
     * @param {Data} data
     * @param {CallOptions} [options]
     */
    get(data: Data, options?: CallOptions): Promise<Item | null>;
    /**
     * Yields the keys of a prefix, and requests the pages as needed.
     * @param {Data} prefix
     * @param {boolean} values
     * @param {ScanOptions} options
     */
    scan(prefix: Data, values: boolean, { start, ...options }: ScanOptions): AsyncGenerator<Item, void, unknown>;
    /**
     * Returns all keys of a prefix. The store sends only the pages that differ from `known`.
     * @param {Data} prefix
     * @param {CallOptions} [options]
     * @param {Listing} [known]
     * @returns {Promise<Listing>}
     */
    list(prefix: Data, options?: CallOptions, known?: Listing): Promise<Listing>;
}
/**
 * Returns the result of a get.
 * @param {Uint8Array} key
 * @param {Response} response
 */
export declare function readKey(key: Uint8Array, response: Response): Item | null;
