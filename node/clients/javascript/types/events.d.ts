/** The events of a watch. Each has a `type`, and an `id` from which another watch can continue. */
export type WatchEvent = PutEvent | DeleteEvent | LockEvent | ProgressEvent | ResetEvent;
export type PutEvent = {
    type: 'put';
    id: string;
    /**
     * The key, in the same form as `Item.key`.
     */
    key: string;
    version: number;
    /**
     * The remaining time, or `null` if the key does not expire.
     */
    ttlMs: number | null;
    /**
     * The value, or `null` without the option `values`.
     */
    value: Uint8Array | null;
    /**
     * The value as text, or `null` without the option `values`. Throws a `TypeError` if it is not UTF-8.
     */
    text: string | null;
};
export type DeleteEvent = {
    type: 'delete';
    id: string;
    key: string;
    version: number;
    expired: boolean;
};
export type LockEvent = {
    type: 'lock';
    id: string;
    name: string;
    holders: Holder[];
};
export type Holder = {
    token: number;
    owner: string;
    description: string;
    mode: 'exclusive' | 'shared';
};
export type ProgressEvent = {
    type: 'progress';
    id: string;
};
export type ResetEvent = {
    type: 'reset';
    id: string;
    reason: string;
};
/** The form of an id, which must be valid in a header. */
export declare const EVENT_ID: RegExp;
/**
 * Returns an event, or `null` if its type is unknown. Throws if it is invalid, because skipping it would lose a change.
 * @param {import('./event_stream.js').RawEvent} raw
 */
export declare function readEvent({ type, data, id }: import('./event_stream.js').RawEvent): WatchEvent | null;
