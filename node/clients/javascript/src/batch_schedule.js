/**
 * Runs the items of a batch. Each has the `RetryState` of a single call, and attempts for the same address share a request.
 *
 * ```text
 *  queue of first attempts ──▶ request ──▶ result or final error
 *                              ▲     │
 *        queue of retries ─────┘     ▼
 *               ▲───────────────── pause
 * ```
 *
 * Each queue has its own limits, so retries never hold back first attempts.
 */

import { setMaxListeners } from 'node:events';
import { performance } from 'node:perf_hooks';

import { Flight } from './batch_flight.js';
import { MAX_SHARED_BYTES } from './batch_wire.js';
import { AnnulusError, InvalidRequest, markOutcomeUnknown } from './errors.js';
import { FailedAttempt, RetryState } from './retry.js';
import { link, sleep } from './waiting.js';

/** @typedef {import('./address.js').Address} Address */
/** @typedef {import('./batch.js').BatchResult} BatchResult */
/** @typedef {import('./batch_flight.js').Attempt} Attempt */
/** @typedef {import('./batch_flight.js').Entry} Entry */
/** @typedef {{ waiting: Entry[], runningItems: number, requests: number }} Queue The next item is the last one of `waiting`. */
/** @typedef {{ address: Address, attempts: Attempt[], size: number }} Group */

const MAX_ITEMS = 256;
/** A request with keys and values of this size gets no further items. JSON can need six times as much. */
const FULL_BYTES = 256 * 1024;
/** A queue starts no items while it has this many requests. */
const MAX_REQUESTS = 32;
/** A queue starts up to this many items whenever fewer are running. */
const WINDOW = 768;
/** The same number without known members. A sidecar counts each item toward its limit on requests. */
const ENDPOINT_WINDOW = 128;
/** No first attempt starts while this many items have got the status 429. They would all time out otherwise. */
const MAX_THROTTLED = 32;
/** Pauses end at multiples of this time, so that retries share requests too. */
const PAUSE_STEP_MS = 50;

/** One run of a batch. */
export class Schedule {
  #store;
  #calls;
  #closing;
  #timeoutMs;
  #signal;
  /** @type {BatchResult[]} */
  #results;
  /** @type {Queue} */
  #first;
  /** @type {Queue} */
  #retries = { waiting: [], runningItems: 0, requests: 0 };
  /** @type {Map<Entry, RetryState>} */
  #started = new Map();
  /**
   * The items by the end of their pause.
   * @type {Map<number, Entry[]>}
   */
  #paused = new Map();
  /** @type {Set<Entry>} */
  #throttled = new Set();
  /** @type {Set<Address>} */
  #withoutBatches = new Set();
  /** Time of the last result from the store. The timeout of the next item begins there, so an outage costs only one timeout. */
  #respondedAt = performance.now();
  #hasSentWrite = false;
  /** Is aborted by the next change. */
  #changed = new AbortController();

  /**
   * @param {import('./writes.js').Writes} store
   * @param {import('./calls.js').Calls} calls
   * @param {Entry[]} entries
   * @param {import('./calls.js').CallOptions} options
   */
  constructor(store, calls, entries, { timeoutMs = calls.timeoutMs, signal }) {
    this.#store = store;
    this.#calls = calls;
    this.#closing = calls.closing;
    this.#timeoutMs = timeoutMs;
    this.#signal = signal;
    this.#results = entries.map(() => null);
    this.#first = { waiting: [...entries].reverse(), runningItems: 0, requests: 0 };
  }

  /** Returns the result or the error of each item. */
  async run() {
    // Its reason is that of the caller's signal, or an unexpected error of a request.
    const stop = new AbortController();
    const { signal, abort, unlink } = link(this.#signal, stop.signal);
    setMaxListeners(0, signal);
    try {
      for (;;) {
        signal.throwIfAborted();
        this.#changed = new AbortController();
        this.#endPauses();
        this.#start(this.#retries, signal, stop);
        if (this.#throttled.size < MAX_THROTTLED) this.#start(this.#first, signal, stop);
        if (this.#first.requests + this.#retries.requests + this.#paused.size === 0) return this.#results;
        const waitMs = Math.max(Math.min(...this.#paused.keys()) - performance.now(), 0);
        await sleep(waitMs, [this.#changed.signal, signal, this.#closing.aborted ? undefined : this.#closing]);
      }
    } catch (error) {
      if (this.#hasSentWrite) markOutcomeUnknown(error);
      throw error;
    } finally {
      abort();
      unlink();
    }
  }

  /** Moves the items whose pause is over to the queue of retries. */
  #endPauses() {
    for (const [time, entries] of this.#paused) {
      if (time > performance.now() && !this.#closing.aborted) continue;
      this.#retries.waiting = entries.concat(this.#retries.waiting);
      this.#paused.delete(time);
    }
  }

  /**
   * @param {Queue} queue
   * @param {AbortSignal} signal
   * @param {AbortController} stop
   */
  #start(queue, signal, stop) {
    const { router } = this.#calls;
    const window = router.ring ? WINDOW : ENDPOINT_WINDOW;
    while (queue.waiting.length > 0 && queue.runningItems < window && queue.requests < MAX_REQUESTS) {
      for (const { address, attempts } of this.#take(queue, window)) {
        queue.runningItems += attempts.length;
        queue.requests += 1;
        this.#hasSentWrite ||= attempts.some(({ entry }) => entry.request.effect !== 'read');
        void new Flight(router, address, attempts, (...report) => this.#noteAttempt(queue, address, ...report))
          .run(signal)
          .catch((error) => stop.abort(error))
          .finally(() => {
            queue.requests -= 1;
            this.#changed.abort();
          });
      }
    }
  }

  /**
   * Removes up to `count` items from a queue, and groups them into requests.
   * @param {Queue} queue
   * @param {number} count
   */
  #take(queue, count) {
    const { router } = this.#calls;
    /** @type {Group[]} */
    const full = [];
    /** @type {Map<Address, Group>} */
    const filling = new Map();
    for (let left = count; left > 0 && queue.requests + full.length < MAX_REQUESTS; left -= 1) {
      const entry = queue.waiting.pop();
      if (!entry) break;
      const retry = this.#unlessFinal(entry, () => this.#admit(entry));
      if (!retry) continue;
      const address = router.choose(retry);
      const size = (entry.request.key?.length ?? 0) + (entry.request.body?.length ?? 0);
      if (entry.isLarge || size > MAX_SHARED_BYTES || this.#withoutBatches.has(address) || router.ring?.hasBatches === false) {
        full.push({ address, attempts: [{ entry, retry }], size });
        continue;
      }
      const group = filling.get(address) ?? { address, attempts: [], size: 0 };
      filling.set(address, group);
      group.attempts.push({ entry, retry });
      group.size += size;
      if (group.attempts.length < MAX_ITEMS && group.size < FULL_BYTES) continue;
      full.push(group);
      filling.delete(address);
    }
    return [...full, ...filling.values()];
  }

  /**
   * Returns the retry state of an item. Throws its final error if it gets no further attempt.
   * @param {Entry} entry
   */
  #admit(entry) {
    const spentMs = performance.now() - this.#respondedAt;
    const retry = this.#started.get(entry) ?? new RetryState(this.#store._admit(entry.request), this.#timeoutMs, this.#closing, spentMs);
    this.#started.set(entry, retry);
    retry.checkOpen();
    retry.checkTime();
    return retry;
  }

  /**
   * @param {Queue} queue
   * @param {Address} address
   * @param {Attempt} attempt
   * @param {import('./batch_flight.js').Ending} ending
   * @param {number} [status]
   */
  #noteAttempt(queue, address, { entry, retry }, ending, status) {
    queue.runningItems -= 1;
    if (ending === 'large-value' || ending === 'no-batches') {
      if (ending === 'no-batches') this.#withoutBatches.add(address);
      else entry.isLarge = true;
      // No attempt has failed, so the time in the queue must not count toward its timeout.
      if (queue === this.#first) this.#started.delete(entry);
      queue.waiting.push(entry);
    } else if (ending instanceof FailedAttempt) {
      if (status === 429) this.#throttled.add(entry);
      this.#unlessFinal(entry, () => this.#pause(entry, this.#calls.noteFailure(retry, address, ending)));
    } else {
      this.#respondedAt = performance.now();
      if (ending instanceof AnnulusError) this.#store._noteError(ending);
      // A member checks the arguments before it looks for an earlier attempt.
      this.#finish(entry, ending instanceof AnnulusError && retry.doubt ? retry.settle(ending, ending instanceof InvalidRequest) : ending);
    }
    if (!this.#changed.signal.aborted) this.#changed.abort();
  }

  /**
   * @param {Entry} entry
   * @param {number} ms
   */
  #pause(entry, ms) {
    const time = ms > 0 ? Math.ceil((performance.now() + ms) / PAUSE_STEP_MS) * PAUSE_STEP_MS : 0;
    const entries = this.#paused.get(time) ?? [];
    entries.push(entry);
    this.#paused.set(time, entries);
  }

  /**
   * Returns the result of `step`. If that throws the final error of the item, it finishes the item.
   * @template T
   * @param {Entry} entry
   * @param {() => T} step
   */
  #unlessFinal(entry, step) {
    try {
      return step();
    } catch (error) {
      if (!(error instanceof AnnulusError)) throw error;
      this.#finish(entry, error);
      return undefined;
    }
  }

  /**
   * @param {Entry} entry
   * @param {BatchResult} result
   */
  #finish(entry, result) {
    this.#results[entry.index] = result;
    this.#started.delete(entry);
    this.#throttled.delete(entry);
  }
}
