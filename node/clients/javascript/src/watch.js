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

import { CALL_OPTIONS, is, matching } from './arguments.js';
import { InvalidRequest } from './errors.js';
import { LONGEST_SILENCE_MS, readEventStream } from './event_stream.js';
import { EVENT_ID, readEvent } from './events.js';
import { readResponse, requestedPauseMs } from './responses.js';
import { FailedAttempt, RetryState } from './retry.js';
import { EVENT_STREAM } from './transport.js';
import { link, onTimeout } from './waiting.js';
import { segment } from './wire.js';

/** @typedef {import('./calls.js').Calls} Calls */
/** @typedef {import('./events.js').WatchEvent} WatchEvent */
/** @typedef {import('./address.js').Address} Address */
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
 * @property {Address} address
 * @property {import('node:stream').Readable} stream
 * @property {ReturnType<typeof readEventStream>} events
 * @property {number} began
 */

/** A member sends `progress` at this interval, which must be well below `LONGEST_SILENCE_MS`. */
const PROGRESS_INTERVAL = '2s';
/** The pauses between attempts keep growing until a connection lasts for this time. */
const STABLE_CONNECTION_MS = 1000;

/** @type {import('./arguments.js').Check} */
const checkList = (list, name) => {
  is.array(list, name);
  for (const entry of list) is.data(entry, `each entry of ${name}`);
};

/** The checks of `WatchOptions`. */
export const WATCH_OPTIONS = {
  prefixes: checkList,
  keys: checkList,
  locks: checkList,
  lockPrefixes: checkList,
  values: is.flag,
  current: is.flag,
  from: matching('the id of an event or a listing; members of an older release return no id', EVENT_ID),
  ...CALL_OPTIONS,
};

/** The changes of keys and locks, as an async iterable. `Client.watch` returns one. */
export class Watch {
  #calls;
  #request;
  #signal;
  /**
   * Set when the application starts to read. A watch that is not read yet is not a wait, and stays open when its client is closed.
   * @type {AbortSignal | undefined}
   */
  #clientClosing;
  #closed = new AbortController();
  #onAbort = () => this.close();
  #events = this.#run();
  /** @type {Connection | undefined} */
  #connection;
  /**
   * The event that was read while connecting, and that the application has not yet received.
   * @type {WatchEvent | undefined}
   */
  #first;

  /**
   * @internal
   * @param {Calls} calls
   * @param {import('./retry.js').Request & { headers: Record<string, string> }} request Its header `Last-Event-ID` is the position of the watch.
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
   * @param {boolean} [isBackground] If true, the watch does not keep the process running.
   */
  static async _open(calls, options, isBackground) {
    const { from, timeoutMs = calls.timeoutMs, signal } = options;
    signal?.throwIfAborted();
    const headers = { Accept: EVENT_STREAM, ...(from && { 'Last-Event-ID': from }) };
    const watch = new Watch(calls, { method: 'GET', path: '/v1/watch', effect: 'read', query: toQuery(options), headers, isBackground }, signal);
    const opening = link(signal, calls.closing);
    try {
      await watch.#connect(new RetryState(watch.#request, timeoutMs), opening.signal);
      return watch;
    } catch (error) {
      watch.close();
      throw error;
    } finally {
      opening.unlink();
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
    for (const signal of [this.#signal, this.#clientClosing]) signal?.removeEventListener('abort', this.#onAbort);
    this.#connection?.stream.destroy();
    this.#closed.abort();
  }

  /** @returns {AsyncGenerator<WatchEvent, undefined, void>} */
  async *#run() {
    const { signal } = this.#closed;
    this.#clientClosing = this.#calls.closing;
    this.#clientClosing.addEventListener('abort', this.#onAbort);
    let retry = new RetryState(this.#request, Infinity);
    try {
      while (this.#connection && !signal.aborted) {
        const connection = this.#connection;
        try {
          const event = this.#first ?? (await this.#read(connection));
          this.#first = undefined;
          if (!signal.aborted) yield event;
        } catch (error) {
          if (!(error instanceof FailedAttempt) || signal.aborted) throw error;
          connection.stream.destroy();
          if (performance.now() - connection.began >= STABLE_CONNECTION_MS) retry = new RetryState(this.#request, Infinity);
          await this.#calls.prepareRetry(retry, connection.address, error, signal);
          await this.#connect(retry, signal);
        }
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      this.close();
    }
  }

  /**
   * @param {RetryState} retry
   * @param {AbortSignal} signal
   */
  async #connect(retry, signal) {
    await this.#calls.repeat(retry, (address) => this.#attempt(address, retry, signal), signal);
  }

  /**
   * @param {Address} address
   * @param {RetryState} retry
   * @param {AbortSignal} signal
   */
  async #attempt(address, retry, signal) {
    const limitMs = Math.min(retry.attemptMs, LONGEST_SILENCE_MS);
    const deadline = performance.now() + limitMs;
    const response = await this.#calls.send(address, retry, limitMs, signal);
    const stream = readResponse(response, streamOf);
    this.#connection = { address, stream, events: readEventStream(stream), began: performance.now() };
    if (signal.aborted) stream.destroy();
    const hasId = 'Last-Event-ID' in this.#request.headers;
    // A member reports a temporary rejection as a stream with this header and one `error` event.
    const isRejected = 'retry-after' in response.headers;
    if (hasId && !isRejected && !signal.aborted) return;
    try {
      this.#first = await this.#readFirst(this.#connection, deadline, signal);
    } catch (error) {
      stream.destroy();
      // The application has received nothing, so a watch without an id starts again.
      if (!hasId) delete this.#request.headers['Last-Event-ID'];
      if (isRejected && error instanceof FailedAttempt) error.pauseMs = requestedPauseMs(response);
      throw error;
    }
  }

  /**
   * @param {Connection} connection
   * @param {number} deadline
   * @param {AbortSignal} signal
   */
  async #readFirst(connection, deadline, signal) {
    const end = () => void connection.stream.destroy(new Error('no event in time'));
    const cancel = onTimeout(Math.max(deadline - performance.now(), 1), end);
    signal.addEventListener('abort', end);
    try {
      return await this.#read(connection);
    } finally {
      cancel();
      signal.removeEventListener('abort', end);
    }
  }

  /**
   * Returns the next known event, and advances the position. Throws `FailedAttempt` if the watch needs another connection.
   * @param {Connection} connection
   */
  async #read({ events }) {
    for (;;) {
      const { value: raw } = await events.next();
      const event = readEvent(raw);
      if (EVENT_ID.test(raw.id)) this.#request.headers['Last-Event-ID'] = raw.id;
      // An id from the middle of a reset is useful only with its earlier events. The application has those only if this watch got the `reset`.
      if (raw.type === 'reset') this.#request.headers.Prefer = 'continue-reset';
      // If the problem is permanent, the next member rejects the request.
      if (raw.type === 'error') throw new FailedAttempt(`the member ended the watch: ${raw.data.slice(0, 500)}`);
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
function toQuery({ prefixes, keys, locks, lockPrefixes, values, current }) {
  const lists = Object.entries({ prefix: prefixes, key: keys, locks, lock_prefix: lockPrefixes }).filter(([, list]) => list !== undefined);
  const selected = lists.flatMap(([name, list = []]) => list.map((entry) => `${name}=${segment(entry)}`));
  if (lists.length > 0 && selected.length === 0) throw new InvalidRequest('the lists of the watch are empty; to watch all keys, leave them out');
  return [...selected, ...(values ? ['values=true'] : []), ...(current ? ['current=true'] : []), `progress=${PROGRESS_INTERVAL}`].join('&');
}
