/** Timers and signals. */
/**
 * Calls `action` after `ms`, and returns a function that cancels this. The timer does not keep the process running.
 *
 * If the event loop was blocked, timers run before the input that arrived in time. So `action` runs only after the loop has read that input.
 * @param {number} ms
 * @param {() => void} action
 */
export declare function onTimeout(ms: number, action: () => void): () => void;
/**
 * Waits for `ms`, or until one of the signals is aborted. In the background, it does not keep the process running.
 * @param {number} ms
 * @param {(AbortSignal | undefined)[]} signals
 */
export declare function sleep(ms: number, signals: (AbortSignal | undefined)[], isBackground?: boolean): Promise<void>;
/**
 * Returns a signal that is aborted by `abort`, or with the first of `sources`. `unlink` removes its listeners from the sources.
 * @param {...(AbortSignal | undefined)} sources
 * @returns {{ signal: AbortSignal, abort: () => void, unlink: () => void }}
 */
export declare function link(...sources: (AbortSignal | undefined)[]): {
    signal: AbortSignal;
    abort: () => void;
    unlink: () => void;
};
