/** Connections to the endpoints. Sends requests, and never retries. */

import http from 'node:http';
import https from 'node:https';
import tls from 'node:tls';

import { now } from './clock.js';
import { InvalidRequest } from './errors.js';

/** A response is lost if nothing more of it arrives for this many milliseconds. */
const LONGEST_STALL_MS = 5000;
/** Alerts that reject a client certificate. With TLS 1.3, they arrive after the request was sent, but the member has not read it. */
const CERTIFICATE_ALERT = /ALERT_\w*(CERTIFICATE|UNKNOWN_CA|DECRYPT_ERROR)/;
/** The content type of server-sent events. */
export const EVENT_STREAM = 'text/event-stream';

/** Thrown if no connection could be made, so that no member has the request. */
export class NotSent extends Error {}

/** One side rejected the TLS handshake. */
export class TlsRejected extends NotSent {}

/** The request was sent, at least in part, and no complete response came. */
export class ResponseLost extends Error {}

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
export function parseEndpoint(text) {
  if (text.includes('@')) throw new InvalidRequest('an endpoint cannot contain credentials; use `tokenFile`');
  const [, name, port] = /^(?:https?:\/\/)?(\[[0-9a-fA-F:.]+\]|[^[\]/:@?#\s]+):([0-9]{1,5})\/?$/.exec(text) ?? [];
  if (name === undefined || Number(port) < 1 || Number(port) > 65535) {
    throw new InvalidRequest(`the endpoint \`${text}\` is invalid: it must be host:port, such as 127.0.0.1:7070`);
  }
  return { host: name.replace(/^\[|\]$/g, ''), port: Number(port), text: `${name}:${port}` };
}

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

  /**
   * Starts a request with the current credentials. A changed certificate needs new connections.
   * @param {http.RequestOptions} options
   */
  #request(options) {
    const secureContext = this.#credentials.context?.();
    if (!secureContext) return http.request({ ...options, agent: this.#agent });
    if (secureContext !== this.#context) {
      const agent = new https.Agent({ keepAlive: true, secureContext, rejectUnauthorized: true });
      agent.maxFreeSockets = this.#agent.maxFreeSockets;
      this.close();
      this.#agent = agent;
      this.#context = secureContext;
    }
    const request = https.request({ ...options, agent: this.#agent });
    if (this.#credentials.token) request.setHeader('Authorization', `Bearer ${this.#credentials.token()}`);
    return request;
  }

  /** Closes the idle connections, and from now on each connection after its request. */
  close() {
    this.#agent.maxFreeSockets = 0;
    for (const sockets of Object.values(this.#agent.freeSockets)) {
      for (const socket of sockets ?? []) socket.destroy();
    }
  }

  /**
   * Sends a request. The response must begin within `limitMs`.
   * @param {Endpoint} to
   * @param {{ method: string, path: string, headers: Record<string, string>, body: Uint8Array }} message
   * @param {number} limitMs
   * @param {AbortSignal} [signal]
   * @returns {Promise<Response>}
   */
  send(to, { method, path, headers, body }, limitMs, signal) {
    return new Promise((resolve, reject) => {
      const { host, port } = to;
      const sized = method === 'GET' ? headers : { ...headers, 'Content-Length': String(body.length) };
      const sent = now();
      const request = this.#request({ host, port, method, path, headers: sized, signal });
      let isConnected = false;
      /**
       * @param {string} reason
       * @param {NotSent} [notSent]
       */
      const fail = (reason, notSent) => {
        clearTimeout(timer);
        reject(notSent ?? (isConnected ? new ResponseLost(reason) : new NotSent(`no connection (${reason})`)));
        request.destroy();
      };
      let timer = setTimeout(() => fail('no response in time'), limitMs);
      request.on('socket', (socket) => {
        if (socket.connecting) socket.once(socket instanceof tls.TLSSocket ? 'secureConnect' : 'connect', () => (isConnected = true));
        else isConnected = true;
      });
      request.on('error', (error) => fail(`the connection was lost: ${error.message}`, handshakeError(error, request.socket, isConnected)));
      request.on('response', (response) => {
        const status = response.statusCode ?? 0;
        const { socket } = response;
        response.on('error', (error) => fail(`the connection was lost: ${error.message}`));
        if (headers.Accept === EVENT_STREAM && status === 200 && response.headers['content-type']?.startsWith(EVENT_STREAM)) {
          clearTimeout(timer);
          // A member ends a stream only after a failure. Another connection may lead to another member behind the same address.
          response.on('end', () => socket.destroy());
          resolve({ status, headers: response.headers, body: Buffer.alloc(0), sent, stream: response });
          return;
        }
        /** @type {Buffer[]} */
        const parts = [];
        const progress = () => {
          clearTimeout(timer);
          timer = setTimeout(() => fail('the response has stalled'), LONGEST_STALL_MS);
        };
        progress();
        response.on('data', (part) => {
          parts.push(part);
          progress();
        });
        response.on('end', () => {
          clearTimeout(timer);
          resolve({ status, headers: response.headers, body: Buffer.concat(parts), sent });
          // After an error, another connection may lead to another member behind the same address.
          if (status >= 400 && ![404, 409, 412, 423].includes(status)) socket.destroy();
        });
      });
      request.end(body);
    });
  }
}

/**
 * Returns the error of a failed TLS handshake, or nothing if the connection was only closed.
 * @param {NodeJS.ErrnoException} error
 * @param {import('node:net').Socket | null} socket
 * @param {boolean} isConnected
 */
function handshakeError({ code = '', message }, socket, isConnected) {
  if (CERTIFICATE_ALERT.test(code)) return new TlsRejected(`the member rejected the client certificate (${code})`);
  if (isConnected || !(socket instanceof tls.TLSSocket)) return undefined;
  if (/wrong version number|packet length too long|record layer failure/.test(message)) {
    return new NotSent('the port responded without TLS: the member has no certificate, or too many connections');
  }
  if (!socket.authorizationError && !/^(EPROTO$|ERR_SSL_)/.test(code)) return undefined;
  return new TlsRejected(`the TLS handshake failed (${message.trim()}); check the CA and the host name`);
}
