/**
 * Follows a prefix. A watch reports that something has changed, and a listing provides the content.
 *
 * A watch alone could show half a transaction, but a listing cannot. While there is no working watch, the listing is repeated at an
 * interval: with older members, beyond the limit of watches, or behind a proxy that buffers events.
 */
export type Calls = import('./calls.js').Calls;
export type WatchEvent = import('./events.js').WatchEvent;
export type Data = import('./wire.js').Data;
export type Item = import('./wire.js').Item;
/**
 * Yields all keys of a prefix, now and after each change.
 * @param {Calls} calls
 * @param {Data} prefix
 * @param {{ intervalMs?: number, signal?: AbortSignal }} options
 * @returns {AsyncGenerator<Map<string, Item>, void, void>}
 */
export declare function follow(calls: Calls, prefix: Data, { intervalMs, signal: callerSignal }: {
    intervalMs?: number;
    signal?: AbortSignal;
}): AsyncGenerator<Map<string, Item>, void, void>;
