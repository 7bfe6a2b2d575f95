/** Connections to the endpoints. Sends requests, and never retries. */
import http from 'node:http';
/** The content type of server-sent events. */
export declare const EVENT_STREAM = "text/event-stream";
/** Thrown if no connection could be made, so that no member has the request. */
export declare class NotSent extends Error {
}
/** One side rejected the TLS handshake. */
export declare class TlsRejected extends NotSent {
}
/** The request was sent, at least in part, and no complete response came. */
export declare class ResponseLost extends Error {
}
export type Endpoint = {
    host: string;
    port: number;
    text: string;
};
export type Response = {
    status: number;
    headers: http.IncomingHttpHeaders;
    body: Buffer;
    sent: import('./clock.js').Moment;
    /**
     * The unread body, if the request accepted an event stream. The caller must destroy it.
     */
    stream?: import('node:stream').Readable;
};
/**
 * The address of a member, a sidecar or a service.
 * @typedef {{ host: string, port: number, text: string }} Endpoint
 */
/**
 * A response. `sent` is the time just before the request was sent. The body is complete, unless the response has a `stream`.
 * @typedef {object} Response
 * @property {number} status
 * @property {http.IncomingHttpHeaders} headers
 * @property {Buffer} body
 * @property {import('./clock.js').Moment} sent
 * @property {import('node:stream').Readable} [stream] The unread body, if the request accepted an event stream. The caller must destroy it.
 */
/**
 * Reads `host:port`, `http://host:port` or `https://host:port`.
 * @param {string} text
 * @returns {Endpoint}
 */
export declare function parseEndpoint(text: string): Endpoint;
/** Connections that are kept open between requests. An idle one does not keep the process running. */
export declare class Transport {
    #private;
    /** @param {import('./credentials.js').Credentials} credentials */
    constructor(credentials: import('./credentials.js').Credentials);
    /** Closes the idle connections, and from now on each connection after its request. */
    close(): void;
    /**
     * Sends a request. The response must begin within `limitMs`.
     * @param {Endpoint} to
     * @param {{ method: string, path: string, headers: Record<string, string>, body: Uint8Array }} message
     * @param {number} limitMs
     * @param {AbortSignal} [signal]
     * @returns {Promise<Response>}
     */
    send(to: Endpoint, { method, path, headers, body }: {
        method: string;
        path: string;
        headers: Record<string, string>;
        body: Uint8Array;
    }, limitMs: number, signal?: AbortSignal): Promise<Response>;
}
