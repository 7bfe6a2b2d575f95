/** Connections to members. Sends requests, and never retries. */
import http from 'node:http';
/** The content type of server-sent events. */
export declare const EVENT_STREAM = "text/event-stream";
/** A request without a complete response. */
export declare class NoResponse extends Error {
    /** Whether the member may have read the request. */
    isSent: boolean;
    /** Whether one side rejected the TLS handshake. */
    isRejected: boolean;
    /** Whether the response did not begin in time. */
    isTimeout: boolean;
    /**
     * @param {string} reason
     * @param {{ isSent?: boolean, isRejected?: boolean, isTimeout?: boolean }} [what]
     */
    constructor(reason: string, { isSent, isRejected, isTimeout }?: {
        isSent?: boolean;
        isRejected?: boolean;
        isTimeout?: boolean;
    });
}
export type Message = {
    method: string;
    path: string;
    headers: Record<string, string>;
    body?: Uint8Array;
};
export type SendOptions = {
    /**
     * The time until the response must begin.
     */
    limitMs: number;
    /**
     * A shorter time for the TCP connection.
     */
    connectMs?: number;
    /**
     * If true, the request does not keep the process running.
     */
    isBackground?: boolean;
    signal?: AbortSignal;
    /**
     * Called when the response begins.
     */
    onResponse?: () => void;
    /**
     * Gets the body as it arrives, if the status is 200. That body can pause for `limitMs`.
     */
    onPart?: (part: Buffer) => void;
};
export type Response = {
    status: number;
    headers: http.IncomingHttpHeaders;
    body: Buffer;
    sent: import('./clock.js').Instant;
    /**
     * The unread body, if the request accepted an event stream. The caller must destroy it.
     */
    stream?: import('node:stream').Readable;
};
/** @typedef {{ method: string, path: string, headers: Record<string, string>, body?: Uint8Array }} Message */
/**
 * @typedef {object} SendOptions
 * @property {number} limitMs The time until the response must begin.
 * @property {number} [connectMs] A shorter time for the TCP connection.
 * @property {boolean} [isBackground] If true, the request does not keep the process running.
 * @property {AbortSignal} [signal]
 * @property {() => void} [onResponse] Called when the response begins.
 * @property {(part: Buffer) => void} [onPart] Gets the body as it arrives, if the status is 200. That body can pause for `limitMs`.
 */
/**
 * A response. `sent` is the time just before the request was sent. The body is complete, unless the response has a `stream`.
 * @typedef {object} Response
 * @property {number} status
 * @property {http.IncomingHttpHeaders} headers
 * @property {Buffer} body
 * @property {import('./clock.js').Instant} sent
 * @property {import('node:stream').Readable} [stream] The unread body, if the request accepted an event stream. The caller must destroy it.
 */
/** Connections that are kept open between requests. An idle one does not keep the process running. */
export declare class Transport {
    #private;
    /** @param {import('./credentials.js').Credentials} credentials */
    constructor(credentials: import('./credentials.js').Credentials);
    /** Closes the idle connections, and from now on each connection after its request. */
    close(): void;
    /** Closes the idle connections. */
    closeIdle(): void;
    /**
     * Sends a request. Throws `NoResponse` if there is no complete response.
     * @param {import('./address.js').Address} address
     * @param {Message} message
     * @param {SendOptions} options
     * @returns {Promise<Response>}
     */
    send({ host, port }: import('./address.js').Address, { method, path, headers, body }: Message, options: SendOptions): Promise<Response>;
}
