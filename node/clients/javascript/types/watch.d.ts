/**
 * A watch, which continues at another member when its connection fails.
 *
 * ```text
 * opening ---> reading <---> reconnecting       `close`, the signal or a permanent error ends each state
 * ```
 *
 * Only opening has a deadline. It ends when the watch has an id, so that a later connection can continue without a gap. After that, the watch
 * reads and reconnects only while the application waits for an event. The store keeps the changes for a slow application.
 */
import { readEventStream } from './event_stream.js';
export type Calls = import('./calls.js').Calls;
export type WatchEvent = import('./events.js').WatchEvent;
export type Address = import('./address.js').Address;
export type Data = import('./wire.js').Data;
export type WatchOptions = {
    prefixes?: Data[];
    keys?: Data[];
    locks?: Data[];
    lockPrefixes?: Data[];
    /**
     * Includes the values in `put` events.
     */
    values?: boolean;
    /**
     * Starts with a `reset`, which sends the current state. It is ignored with `from`.
     */
    current?: boolean;
    /**
     * The id of an event or a listing, after which the watch starts. Without it, the watch starts now.
     */
    from?: string;
    /**
     * The time for the first connection. The default is that of the client. Reconnecting has no limit.
     */
    timeoutMs?: number;
    /**
     * Ends the watch, like `close`. If the watch is not yet established, `Client.watch` throws the reason.
     */
    signal?: AbortSignal;
};
export type Connection = {
    address: Address;
    stream: import('node:stream').Readable;
    events: ReturnType<typeof readEventStream>;
    began: number;
};
/** The checks of `WatchOptions`. */
export declare const WATCH_OPTIONS: {
    timeoutMs: import("./arguments.js").Check;
    signal: import("./arguments.js").Check;
    prefixes: import("./arguments.js").Check;
    keys: import("./arguments.js").Check;
    locks: import("./arguments.js").Check;
    lockPrefixes: import("./arguments.js").Check;
    values: import("./arguments.js").Check;
    current: import("./arguments.js").Check;
    from: import("./arguments.js").Check;
};
/** The changes of keys and locks, as an async iterable. `Client.watch` returns one. */
export declare class Watch {
    #private;
    [Symbol.asyncIterator](): this;
    /**
     * Waits for the next event. Throws if the store rejects the watch when it reconnects, which also ends the watch.
     * @returns {Promise<IteratorResult<WatchEvent, undefined>>}
     */
    next(): Promise<IteratorResult<WatchEvent, undefined>>;
    /**
     * Closes the watch. `for await` calls it when the loop is left.
     * @returns {Promise<IteratorResult<WatchEvent, undefined>>}
     */
    return(): Promise<IteratorResult<WatchEvent, undefined>>;
    /** Ends the watch and its connection. A loop over the watch ends without an error, also while it waits. */
    close(): void;
}
