/** A server on loopback that gives prepared responses, one for each request. */

import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';

/**
 * A response. Without a status, the connection is closed instead, or with `hang` stays open without a response.
 * With `write`, that function sends the body.
 * @typedef {{ status?: number, body?: unknown, headers?: Record<string, string>, hang?: boolean, write?: Writer }} Reply
 */

/**
 * A reply, or a function that chooses one.
 * @typedef {Reply | ((request: Received) => Reply | Promise<Reply>)} Answer
 */

/**
 * A function that sends the body of a response, and may leave it open.
 * @typedef {(response: http.ServerResponse) => unknown} Writer
 */

/**
 * A request that the server received.
 * @typedef {object} Received
 * @property {string} method
 * @property {string} path
 * @property {string} url
 * @property {Record<string, string>} query
 * @property {http.IncomingHttpHeaders} headers
 * @property {Buffer} body
 * @property {any} json
 * @property {number | undefined} port
 */

/** @type {Reply} */
export const LOST = {};
/** @type {Reply} */
export const HANG = { hang: true };

/** @returns {Reply} */
export function ok(version = 1) {
  return { status: 204, headers: { etag: `"${version}"` } };
}

/**
 * @param {number} status
 * @param {string} name
 * @param {{ headers?: Record<string, string>, [field: string]: unknown }} [fields]
 * @returns {Reply}
 */
export function problem(status, name, { headers, ...fields } = {}) {
  return { status, headers, body: { type: `https://annulus.dev/problems/${name}`, title: '', status, detail: `it is ${name}`, ...fields } };
}

/** @returns {Reply} */
export function granted({ validMs = 60_000, token = 7 } = {}) {
  return { status: 200, body: { token, owner: 'a', mode: 'exclusive', ttl_ms: 10_000, valid_ms: validMs } };
}

/**
 * Returns the body of the response to a batch.
 * @param {...object} results
 */
export function lines(...results) {
  return Buffer.from(results.map((result) => `${JSON.stringify(result)}\n`).join(''));
}

/**
 * Returns the text of a server-sent event.
 * @param {string} type
 * @param {string} id
 * @param {unknown} [data]
 */
export function event(type, id, data = {}) {
  return `event: ${type}\ndata: ${JSON.stringify(data)}\nid: ${id}\n\n`;
}

/**
 * Returns an event stream that begins with `text`. It stays open, unless `then` ends it.
 * @param {string} text
 * @param {Writer} [then]
 * @returns {Reply}
 */
export function stream(text, then) {
  return { status: 200, headers: { 'content-type': 'text/event-stream' }, write: (response) => response.write(text, () => then?.(response)) };
}

/** The server. It gives the replies in turn, and repeats the last one. */
export class Fake {
  /** @type {Received[]} */
  received = [];
  #taken = 0;
  #replies;
  /** @type {http.Server} */
  #server;

  /**
   * @param {Answer[]} replies
   * @param {https.ServerOptions} [tls]
   */
  constructor(replies, tls) {
    this.#server = tls ? https.createServer(tls) : http.createServer();
    this.#server.on('request', (request, response) => void this.#answer(request, response));
    this.#replies = replies;
  }

  /**
   * Starts a server, which ends with the test.
   * @param {{ after: (work: () => void) => void }} test
   * @param {...Answer} replies
   */
  static async start(test, ...replies) {
    return new Fake(replies).listen(test);
  }

  /** @param {{ after: (work: () => void) => void }} test */
  async listen(test) {
    this.#server.listen(0, '127.0.0.1');
    await once(this.#server, 'listening');
    test.after(() => {
      this.#server.close();
      this.#server.closeAllConnections();
    });
    return this;
  }

  get endpoint() {
    const address = this.#server.address();
    if (address === null || typeof address === 'string') throw new Error('the server does not listen');
    return `127.0.0.1:${address.port}`;
  }

  /**
   * Waits for the next request.
   * @returns {Promise<Received>}
   */
  async next() {
    while (this.received.length <= this.#taken) await once(this.#server, 'received');
    return this.received[this.#taken++];
  }

  /**
   * @param {http.IncomingMessage} request
   * @param {http.ServerResponse} response
   */
  async #answer(request, response) {
    const parts = [];
    for await (const part of request) parts.push(part);
    const url = new URL(request.url ?? '', 'http://localhost');
    const body = Buffer.concat(parts);
    /** @type {Received} */
    const received = {
      method: request.method ?? '',
      path: (request.url ?? '').split('?')[0],
      url: request.url ?? '',
      query: Object.fromEntries(url.searchParams),
      headers: request.headers,
      body,
      get json() {
        return JSON.parse(body.toString());
      },
      port: request.socket.remotePort,
    };
    this.received.push(received);
    this.#server.emit('received');
    const answer = this.#replies.length > 1 ? this.#replies.shift() : this.#replies[0];
    const reply = typeof answer === 'function' ? await answer(received) : answer;
    if (reply?.hang) return;
    if (reply?.status === undefined) {
      request.socket.destroy();
      return;
    }
    response.writeHead(reply.status, reply.headers);
    if (reply.write) reply.write(response);
    else if (reply.body === undefined) response.end();
    else response.end(Buffer.isBuffer(reply.body) ? reply.body : JSON.stringify(reply.body));
  }
}
