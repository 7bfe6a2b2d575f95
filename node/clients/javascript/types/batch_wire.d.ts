/** Converts single requests into the items of `POST /v1/batch`, and its lines into single responses. */
/** A larger value gets its own request, so that it delays no other item. */
export declare const MAX_SHARED_BYTES: number;
/**
 * Returns the item that has the same effect as a get, a put or a delete. Its JSON has no fields that are `undefined`.
 * @param {import('./transport.js').Message & { key?: Uint8Array }} message
 * @returns {object}
 */
export declare function toItem({ method, path, headers, key, body }: import('./transport.js').Message & {
    key?: Uint8Array;
}): object;
/**
 * Returns the index of an item and its response, which is `null` if the value was omitted. Returns nothing if the line is invalid.
 * @param {string} line
 * @param {import('./clock.js').Instant} sent
 * @returns {{ index: number, response: import('./transport.js').Response | null } | undefined}
 */
export declare function readLine(line: string, sent: import('./clock.js').Instant): {
    index: number;
    response: import('./transport.js').Response | null;
} | undefined;
