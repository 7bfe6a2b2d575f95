/**
 * Follows a prefix. A watch reports that something has changed, and a listing provides the content.
 *
 * A watch alone could show half a transaction, but a listing cannot. While there is no working watch, the listing is repeated at an
 * interval: with older members, beyond the limit of watches, or behind a proxy that buffers events.
 */

import { performance } from 'node:perf_hooks';

import { AnnulusError, Unavailable } from './errors.js';
import { LONGEST_SILENCE_MS } from './event_stream.js';
import { Reads } from './reads.js';
import { link, sleep } from './waiting.js';
import { Watch } from './watch.js';

/** @typedef {import('./calls.js').Calls} Calls */
/** @typedef {import('./events.js').WatchEvent} WatchEvent */
/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./wire.js').Item} Item */

/** Changes within this time after the first one share a listing. */
const BURST_MS = 50;

/**
 * Yields all keys of a prefix, now and after each change.
 * @param {Calls} calls
 * @param {Data} prefix
 * @param {{ intervalMs?: number, signal?: AbortSignal }} options
 * @returns {AsyncGenerator<Map<string, Item>, void, void>}
 */
export async function* follow(calls, prefix, { intervalMs = 1000, signal: callerSignal }) {
  const { signal, abort, unlink } = link(callerSignal, calls.closing);
  const [reads, changes] = [new Reads(calls), new Changes(calls, prefix, intervalMs, signal)];
  /** @type {import('./reads.js').Listing | undefined} */
  let known;
  try {
    while (!signal.aborted) {
      const listing = await reads.list(prefix, { signal }, known).catch((error) => {
        if (!signal.aborted && !(known && error instanceof Unavailable)) throw error;
      });
      if (!listing) {
        await sleep(intervalMs, [signal]);
        continue;
      }
      if (!known || !areEqual(known.items, listing.items)) yield new Map(listing.items.map((item) => [item.key, item]));
      known = listing;
      await changes.wait(listing.id);
    }
  } finally {
    abort();
    unlink();
  }
}

/**
 * Compares two listings. Equal versions are not enough, because the store may have been replaced.
 * @param {Item[]} before
 * @param {Item[]} after
 */
function areEqual(before, after) {
  /** @type {(one: Item, other: Item) => boolean} */
  const isEqual = (one, other) => one.key === other.key && one.version === other.version && Buffer.compare(one.value, other.value) === 0;
  return before.length === after.length && before.every((item, place) => isEqual(item, after[place]));
}

/** Waits for changes of a prefix. Only `wait` keeps the process running, because a program can stop reading without ending the loop. */
class Changes {
  #calls;
  #prefix;
  #intervalMs;
  #signal;
  /** @type {Promise<Watch> | undefined} */
  #watch;
  /**
   * The read of the next event. It continues after a wait has timed out.
   * @type {Promise<WatchEvent | undefined> | undefined}
   */
  #reading;
  #isSilent = false;
  #isInReset = false;

  /**
   * @param {Calls} calls
   * @param {Data} prefix
   * @param {number} intervalMs
   * @param {AbortSignal} signal Ends the watch and each wait.
   */
  constructor(calls, prefix, intervalMs, signal) {
    this.#calls = calls;
    this.#prefix = prefix;
    this.#intervalMs = intervalMs;
    this.#signal = signal;
  }

  /**
   * Waits until the keys may differ from the last listing.
   * @param {string} from The id of that listing. It is empty if the member has no watches.
   */
  async wait(from) {
    if (!from) return sleep(this.#intervalMs, [this.#signal]);
    this.#watch ??= Watch._open(this.#calls, { prefixes: [this.#prefix], from, timeoutMs: Infinity, signal: this.#signal }, true);
    try {
      await this.#readChanges();
    } catch (error) {
      if (this.#signal.aborted) return;
      if (!(error instanceof AnnulusError)) throw error;
      // If the cause also applies to reads, the next listing throws it.
      this.#watch = this.#reading = undefined;
      await sleep(this.#intervalMs, [this.#signal]);
    }
  }

  /** Reads events until a burst of changes is over, or the watch is silent. */
  async #readChanges() {
    for (let isChanged = false; !isChanged; ) {
      const event = await this.#next(this.#isSilent ? this.#intervalMs : LONGEST_SILENCE_MS);
      this.#isSilent = !event;
      if (!event) return;
      isChanged = this.#isChange(event);
    }
    for (const until = performance.now() + BURST_MS; performance.now() < until; ) {
      const event = await this.#next(until - performance.now());
      if (!event) return;
      this.#isChange(event);
    }
  }

  /**
   * Records an event, and returns whether it needs a listing. A reset does at its end, because it has no events for deleted keys.
   * @param {WatchEvent} event
   */
  #isChange({ type }) {
    const wasInReset = this.#isInReset;
    this.#isInReset = type === 'reset' || (wasInReset && type !== 'progress');
    return !this.#isInReset && (wasInReset || type !== 'progress');
  }

  /**
   * Returns the next event, or nothing if there is none within `ms`.
   * @param {number} ms
   */
  async #next(ms) {
    this.#reading ??= this.#watch?.then(async (watch) => (await watch.next()).value);
    const done = new AbortController();
    const event = await Promise.race([this.#reading, sleep(ms, [this.#signal, done.signal])]).finally(() => done.abort());
    if (event) this.#reading = undefined;
    return event;
  }
}
