/**
 * Reads server-sent events: https://html.spec.whatwg.org/multipage/server-sent-events.html
 *
 * Each character is searched once, so the time is linear in the size of an event. An event without its blank line is never returned.
 */
/** A member has failed if it sends nothing for this many milliseconds while the client waits. */
export declare const LONGEST_SILENCE_MS = 5000;
export type RawEvent = {
    type: string;
    data: string;
    id: string;
};
/**
 * A complete event. Fields that it does not have are empty.
 * @typedef {{ type: string, data: string, id: string }} RawEvent
 */
/**
 * Yields the events of a response, and reads only as fast as the caller. Throws `FailedAttempt` if the response ends, breaks or is silent.
 * @param {import('node:stream').Readable} stream
 * @returns {AsyncGenerator<RawEvent, never, void>}
 */
export declare function readEventStream(stream: import('node:stream').Readable): AsyncGenerator<RawEvent, never, void>;
