/** Conversions between values of JavaScript and the forms that the HTTP API uses. */
export type Data = string | Uint8Array;
/**
 * A key or a value. Text is sent as UTF-8.
 * @typedef {string | Uint8Array} Data
 */
/** A key as the store returned it. */
export declare class Item {
    /**
     * The key. If it is not UTF-8, each of its other bytes is a lone surrogate (U+DC80 to U+DCFF), so that it can be used in other calls.
     */
    key: string;
    /** The value. */
    value: Uint8Array<ArrayBufferLike>;
    /** The version, which increases with each write to the key. */
    version: number;
    /** The remaining time in milliseconds. It is `null` if the key does not expire, and for keys that a transaction has read. */
    ttlMs: number | null;
    /**
     * @param {string} key
     * @param {Uint8Array} value
     * @param {number} version
     * @param {number | null} ttlMs
     */
    constructor(key: string, value: Uint8Array, version: number, ttlMs: number | null);
    /** The value as text. Throws a `TypeError` if it is not UTF-8. */
    get text(): string;
}
/** Decodes UTF-8, and throws a `TypeError` for other bytes. */
export declare const strictly: import("node:util").TextDecoder;
/**
 * Returns the bytes of a key or value.
 * @param {Data} data
 * @param {string} [name] The name of the argument, for errors.
 * @returns {Uint8Array}
 */
export declare function toBytes(data: Data, name?: string): Uint8Array;
/**
 * Returns the text form of a key.
 * @param {Uint8Array} bytes
 * @returns {string}
 */
export declare function toText(bytes: Uint8Array): string;
/**
 * Returns the bytes of a key or a name, which is not empty.
 * @param {Data} data
 * @param {string} [name] The name of the argument, for errors.
 */
export declare function toKey(data: Data, name?: string): Uint8Array<ArrayBufferLike>;
/**
 * Encodes one segment of a path or a value of a query.
 * @param {Data} data
 */
export declare function segment(data: Data): string;
/**
 * Returns the path of a key. Its slashes stay, for readable logs.
 * @param {Uint8Array} key
 */
export declare function keyPath(key: Uint8Array): string;
/**
 * Returns a JSON field: `name` with text, or `name_base64` if the data is not UTF-8.
 * @param {string} name
 * @param {Data} data
 * @returns {Record<string, string>}
 */
export declare function pack(name: string, data: Data): Record<string, string>;
/**
 * Returns the data of a JSON field that `pack` describes, or `null` if it is absent or null.
 * @param {string} name
 * @param {Record<string, any>} fields
 * @returns {Uint8Array | null}
 */
export declare function unpack(name: string, fields: Record<string, any>): Uint8Array | null;
/**
 * Returns the key or the name in a JSON field that `pack` describes. Throws if it is absent.
 * @param {string} field
 * @param {Record<string, any>} fields
 */
export declare function readName(field: string, fields: Record<string, any>): string;
/**
 * Reads an entry of a listing. Throws if it has another form.
 * @param {Record<string, any>} fields
 */
export declare function readItem(fields: Record<string, any>): Item;
/**
 * Returns the version in the `ETag`.
 * @param {import('./transport.js').Response} response
 */
export declare function versionOf({ headers }: import('./transport.js').Response): number;
/**
 * Returns a whole number of a response. Throws if it is something else.
 * @param {unknown} value
 */
export declare function whole(value: unknown): number;
