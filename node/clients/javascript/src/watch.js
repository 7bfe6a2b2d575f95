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

import { performance } from 'node:perf_hooks';

import { FailedAttempt, RetryState, readResponse } from './calls.js';
import { InvalidRequest } from './errors.js';
import { LONGEST_SILENCE_MS, readEventStream } from './event_stream.js';
import { isId, readEvent } from './events.js';
import { EVENT_STREAM } from './transport.js';
import { segment } from './wire.js';

/** @typedef {import('./calls.js').Calls} Calls */
/** @typedef {import('./events.js').WatchEvent} WatchEvent */
/** @typedef {import('./transport.js').Endpoint} Endpoint */
/** @typedef {import('./wire.js').Data} Data */

/**
 * Options of a watch. The four lists can have up to 64 entries in total. Without any list, the watch covers all keys.
 * @typedef {object} WatchOptions
 * @property {Data[]} [prefixes]
 * @property {Data[]} [keys]
 * @property {Data[]} [locks]
 * @property {Data[]} [lockPrefixes]
 * @property {boolean} [values] Includes the values in `put` events.
 * @property {boolean} [current] Starts with a `reset`, which sends the current state. It is ignored with `from`.
 * @property {string} [from] The id of an event or a listing, after which the watch starts. Without it, the watch starts now.
 * @property {number} [timeoutMs] The time for the first connection. The default is that of the client. Reconnecting has no limit.
 * @property {AbortSignal} [signal] Ends the watch, like `close`. If the watch is not yet established, `Client.watch` throws the reason.
 */

/**
 * @typedef {object} Connection
 * @property {Endpoint} endpoint
 * @property {import('node:stream').Readable} stream
 * @property {ReturnType<typeof readEventStream>} events
 * @property {number} began
 */

/** A member sends `progress` at this interval, which must be well below `LONGEST_SILENCE_MS`. */
const PROGRESS_INTERVAL = '2s';
/** The pauses between attempts keep growing until a connection lasts for this time. */
const STABLE_CONNECTION_MS = 1000;

/** The changes of keys and locks, as an async iterable. `Client.watch` returns one. */
export class Watch {
  #calls;
  #request;
  #signal;
  #closed = new AbortController();
  #onAbort = () => this.close();
  #events = this.#run();
  /** @type {Connection | undefined} */
  #connection;
  /**
   * The event that was read while opening, and that the application has not yet received.
   * @type {WatchEvent | undefined}
   */
  #first;

  /**
   * @internal
   * @param {Calls} calls
   * @param {import('./calls.js').Request & { headers: Record<string, string> }} request Its header `Last-Event-ID` is the position of the watch.
   * @param {AbortSignal} [signal]
   */
  constructor(calls, request, signal) {
    this.#calls = calls;
    this.#request = request;
    this.#signal = signal;
    signal?.addEventListener('abort', this.#onAbort);
  }

  /**
   * @internal
   * @param {Calls} calls
   * @param {WatchOptions} options
   */
  static async _open(calls, { from, timeoutMs = calls.timeoutMs, signal, ...selection }) {
    signal?.throwIfAborted();
    if (from !== undefined && !isId(from)) {
      throw new InvalidRequest('`from` must be the id of an event or a listing; members of an older release return no id');
    }
    const headers = { Accept: EVENT_STREAM, ...(from && { 'Last-Event-ID': from }) };
    const watch = new Watch(calls, { method: 'GET', path: '/v1/watch', effect: 'read', query: toQuery(selection), headers }, signal);
    try {
      await watch.#connect(new RetryState(watch.#request, timeoutMs));
      return watch;
    } catch (error) {
      watch.close();
      signal?.throwIfAborted();
      throw error;
    }
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  /**
   * Waits for the next event. Throws if the store rejects the watch when it reconnects, which also ends the watch.
   * @returns {Promise<IteratorResult<WatchEvent, undefined>>}
   */
  next() {
    return this.#events.next();
  }

  /**
   * Closes the watch. `for await` calls it when the loop is left.
   * @returns {Promise<IteratorResult<WatchEvent, undefined>>}
   */
  async return() {
    this.close();
    return { done: true, value: undefined };
  }

  /** Ends the watch and its connection. A loop over the watch ends without an error, also while it waits. */
  close() {
    this.#signal?.removeEventListener('abort', this.#onAbort);
    this.#connection?.stream.destroy();
    this.#closed.abort();
  }

  /** @returns {AsyncGenerator<WatchEvent, undefined, void>} */
  async *#run() {
    const { signal } = this.#closed;
    let retry = new RetryState(this.#request, Infinity);
    try {
      if (this.#first && !signal.aborted) yield this.#first;
      while (this.#connection && !signal.aborted) {
        const connection = this.#connection;
        try {
          const event = await this.#read(connection);
          if (!signal.aborted) yield event;
        } catch (error) {
          if (!(error instanceof FailedAttempt) || signal.aborted) throw error;
          connection.stream.destroy();
          if (performance.now() - connection.began >= STABLE_CONNECTION_MS) retry = new RetryState(this.#request, Infinity);
          await this.#calls.prepareRetry(retry, connection.endpoint, error, signal);
          await this.#connect(retry);
        }
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      this.close();
    }
  }

  /** @param {RetryState} retry */
  async #connect(retry) {
    await this.#calls.repeat(retry, (endpoint) => this.#attempt(endpoint, retry), this.#closed.signal);
  }

  /**
   * @param {Endpoint} endpoint
   * @param {RetryState} retry
   */
  async #attempt(endpoint, retry) {
    const limitMs = Math.min(retry.attemptMs, LONGEST_SILENCE_MS);
    const deadline = performance.now() + limitMs;
    const stream = readResponse(await this.#calls.send(endpoint, retry, limitMs, this.#closed.signal), streamOf);
    this.#connection = { endpoint, stream, events: readEventStream(stream), began: performance.now() };
    if ('Last-Event-ID' in this.#request.headers) return;
    const timer = setTimeout(() => stream.destroy(new Error('no event in time')), Math.max(deadline - performance.now(), 1));
    try {
      this.#first = await this.#read(this.#connection);
    } catch (error) {
      stream.destroy();
      throw error;
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * Returns the next known event, and advances the position. Throws `FailedAttempt` if the watch needs another connection.
   * @param {Connection} connection
   */
  async #read({ events }) {
    for (;;) {
      const { value: raw } = await events.next();
      // If the problem is permanent, the next member rejects the request.
      if (raw.type === 'error') throw new FailedAttempt(`the member ended the watch: ${raw.data.slice(0, 500)}`, {});
      const event = readEvent(raw);
      if (isId(raw.id)) this.#request.headers['Last-Event-ID'] = raw.id;
      if (event) return event;
    }
  }
}

/** @param {import('./transport.js').Response} response */
function streamOf({ stream }) {
  if (!stream) throw new Error('the response is not an event stream');
  return stream;
}

/**
 * Returns the query of a watch. It rejects mistakes that would select all keys.
 * @param {WatchOptions} options
 */
function toQuery({ prefixes, keys, locks, lockPrefixes, values, current, ...unknown }) {
  const lists = Object.entries({ prefix: prefixes, key: keys, locks, lock_prefix: lockPrefixes }).filter(([, list]) => list !== undefined);
  if (Object.keys(unknown).length > 0 || !lists.every(([, list]) => Array.isArray(list))) {
    throw new TypeError('the options of a watch are the arrays prefixes, keys, locks and lockPrefixes, and values, current, from, timeoutMs, signal');
  }
  const selected = lists.flatMap(([name, list = []]) => list.map((entry) => `${name}=${segment(entry)}`));
  if (lists.length > 0 && selected.length === 0) throw new InvalidRequest('the lists of the watch are empty; to watch all keys, leave them out');
  return [...selected, ...(values ? ['values=true'] : []), ...(current ? ['current=true'] : []), `progress=${PROGRESS_INTERVAL}`].join('&');
}
