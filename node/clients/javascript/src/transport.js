/** Connections to members. Sends requests, and never retries. */

import http from 'node:http';
import https from 'node:https';
import tls from 'node:tls';

import { now } from './clock.js';
import { onTimeout } from './waiting.js';

const USER_AGENT = 'annulus-javascript';
/** A response is lost if its body pauses for this many milliseconds. */
const LONGEST_STALL_MS = 5000;
/** Alerts that reject a client certificate. With TLS 1.3, they arrive after the request was sent, but the member has not read it. */
const CERTIFICATE_ALERT = /ALERT_\w*(CERTIFICATE|UNKNOWN_CA|DECRYPT_ERROR)/;
/** The content type of server-sent events. */
export const EVENT_STREAM = 'text/event-stream';

/** A request without a complete response. */
export class NoResponse extends Error {
  /**
   * @param {string} reason
   * @param {{ isSent?: boolean, isRejected?: boolean, isTimeout?: boolean }} [what]
   */
  constructor(reason, { isSent = false, isRejected = false, isTimeout = false } = {}) {
    super(reason);
    /** Whether the member may have read the request. */
    this.isSent = isSent;
    /** Whether one side rejected the TLS handshake. */
    this.isRejected = isRejected;
    /** Whether the response did not begin in time. */
    this.isTimeout = isTimeout;
  }
}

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
export class Transport {
  #agent = new http.Agent({ keepAlive: true, maxFreeSockets: 16 });
  #credentials;
  /** @type {tls.SecureContext | undefined} */
  #context;

  /** @param {import('./credentials.js').Credentials} credentials */
  constructor(credentials) {
    this.#credentials = credentials;
  }

  /** Closes the idle connections, and from now on each connection after its request. */
  close() {
    this.#agent.maxFreeSockets = 0;
    this.closeIdle();
  }

  /** Closes the idle connections. */
  closeIdle() {
    for (const sockets of Object.values(this.#agent.freeSockets)) {
      for (const socket of sockets ?? []) socket.destroy();
    }
  }

  /**
   * Sends a request. Throws `NoResponse` if there is no complete response.
   * @param {import('./address.js').Address} address
   * @param {Message} message
   * @param {SendOptions} options
   * @returns {Promise<Response>}
   */
  async send({ host, port }, { method, path, headers, body }, options) {
    const sized = method === 'GET' || !body ? headers : { ...headers, 'Content-Length': String(body.length) };
    const sent = now();
    const request = this.#request({ host, port, method, path, headers: sized, signal: options.signal });
    try {
      const response = await exchange(request, body, options);
      options.onResponse?.();
      return { ...(await receive(response, headers.Accept === EVENT_STREAM, options)), sent };
    } catch (error) {
      request.destroy();
      throw error;
    }
  }

  /**
   * Starts a request with the current credentials. A changed certificate needs new connections.
   * @param {http.RequestOptions} options
   */
  #request(options) {
    const secureContext = this.#credentials.context?.();
    if (!secureContext) return http.request({ ...options, agent: this.#agent }).setHeader('User-Agent', USER_AGENT);
    if (secureContext !== this.#context) {
      const agent = new https.Agent({ keepAlive: true, secureContext, rejectUnauthorized: true });
      agent.maxFreeSockets = this.#agent.maxFreeSockets;
      this.close();
      this.#agent = agent;
      this.#context = secureContext;
    }
    const request = https.request({ ...options, agent: this.#agent }).setHeader('User-Agent', USER_AGENT);
    if (this.#credentials.token) request.setHeader('Authorization', `Bearer ${this.#credentials.token()}`);
    return request;
  }
}

/**
 * Sends the body, and waits for the headers of the response.
 * @param {http.ClientRequest} request
 * @param {Uint8Array | undefined} body
 * @param {SendOptions} options
 * @returns {Promise<http.IncomingMessage>}
 */
function exchange(request, body, { limitMs, connectMs, isBackground }) {
  /** @type {(() => void)[]} */
  const timers = [];
  let isConnected = false;
  return new Promise((resolve, reject) => {
    const expire = () => reject(lost('no response in time', isConnected, true));
    timers.push(onTimeout(limitMs, expire));
    if (connectMs) timers.push(onTimeout(connectMs, () => request.socket?.connecting && expire()));
    request.on('socket', (socket) => {
      if (isBackground) socket.unref();
      if (socket.connecting) socket.once(socket instanceof tls.TLSSocket ? 'secureConnect' : 'connect', () => (isConnected = true));
      else isConnected = true;
    });
    request.on('error', (error) => {
      reject(handshakeError(error, request.socket, isConnected) ?? lost(`the connection was lost: ${error.message}`, isConnected));
    });
    request.on('response', resolve);
    request.end(body);
  }).finally(() => timers.forEach((cancel) => cancel()));
}

/**
 * Reads the body of a response, unless it is an expected event stream.
 * @param {http.IncomingMessage} response
 * @param {boolean} acceptsStream
 * @param {SendOptions} options
 */
async function receive(response, acceptsStream, { onPart, limitMs }) {
  const { statusCode: status = 0, headers, socket } = response;
  if (acceptsStream && status === 200 && headers['content-type']?.startsWith(EVENT_STREAM)) {
    // The reader of the stream gets the error.
    response.on('error', () => {});
    // A member ends a stream only after a failure. Another connection may lead to another member behind the same address.
    response.on('end', () => socket.destroy());
    return { status, headers, body: Buffer.alloc(0), stream: response };
  }
  // The same applies after an error.
  if (status >= 400 && ![404, 409, 412, 423].includes(status)) response.on('end', () => socket.destroy());
  return { status, headers, body: await (onPart && status === 200 ? readBody(response, limitMs, onPart) : readBody(response)) };
}

/**
 * @param {http.IncomingMessage} response
 * @param {number} [stallMs]
 * @param {(part: Buffer) => void} [onPart] Gets the parts, which are then not returned.
 * @returns {Promise<Buffer>}
 */
function readBody(response, stallMs = LONGEST_STALL_MS, onPart) {
  let cancel = () => {};
  return new Promise((resolve, reject) => {
    /** @type {Buffer[]} */
    const parts = [];
    const restartTimer = () => {
      cancel();
      cancel = onTimeout(stallMs, () => reject(lost('the response has stalled', true)));
    };
    restartTimer();
    response.on('data', (part) => {
      if (onPart) onPart(part);
      else parts.push(part);
      restartTimer();
    });
    response.on('error', (error) => reject(lost(`the connection was lost: ${error.message}`, true)));
    response.on('end', () => resolve(Buffer.concat(parts)));
  }).finally(() => cancel());
}

/**
 * @param {string} reason
 * @param {boolean} isConnected
 */
function lost(reason, isConnected, isTimeout = false) {
  return new NoResponse(isConnected ? reason : `no connection (${reason})`, { isSent: isConnected, isTimeout });
}

/**
 * Returns the error of a failed TLS handshake, or nothing if the connection was only closed.
 * @param {NodeJS.ErrnoException} error
 * @param {import('node:net').Socket | null} socket
 * @param {boolean} isConnected
 */
function handshakeError({ code = '', message }, socket, isConnected) {
  if (CERTIFICATE_ALERT.test(code)) return new NoResponse(`the member rejected the client certificate (${code})`, { isRejected: true });
  if (isConnected || !(socket instanceof tls.TLSSocket)) return undefined;
  if (/wrong version number|packet length too long|record layer failure/.test(message)) {
    return new NoResponse('the port responded without TLS: the member has no certificate, or too many connections');
  }
  if (!socket.authorizationError && !/^(EPROTO$|ERR_SSL_)/.test(code)) return undefined;
  return new NoResponse(`the TLS handshake failed (${message.trim()}); check the CA and the host name`, { isRejected: true });
}
