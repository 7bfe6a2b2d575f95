// Keeps data current while a part of the page needs it. No load starts while the tab is hidden.

import { redraw } from './dom.js';
import { Failure } from './http.js';

/** A load is followed by a rest of twice its duration, within these limits. So a slow store gets fewer requests. */
const [MIN_REST_MS, MAX_REST_MS] = [500, 5000];
const RETRY_MS = 2000;
const DENIED_RETRY_MS = 60_000;

const changes = new EventTarget();
const notify = () => changes.dispatchEvent(new Event('change'));
document.addEventListener('visibilitychange', notify);

/** The time at which the user paused the updates. @type {number | undefined} */
export let pausedAt;

export function togglePause() {
  pausedAt = pausedAt ? undefined : Date.now();
  notify();
}

export function isLive() {
  return !document.hidden && !pausedAt;
}

/** The time for ages and countdowns. */
export function now() {
  return pausedAt ?? Date.now();
}

/**
 * Waits for a condition on the state of this module, for at most `limitMs`, and at most until `signal` aborts.
 * @param {AbortSignal} signal @param {() => boolean} condition @param {number} [limitMs]
 * @returns {Promise<void>}
 */
export function until(signal, condition, limitMs) {
  return new Promise((resolve) => {
    const timer = limitMs === undefined ? undefined : setTimeout(finish, limitMs);
    function finish() {
      clearTimeout(timer);
      changes.removeEventListener('change', check);
      signal.removeEventListener('abort', check);
      resolve();
    }
    function check() {
      if (signal.aborted || condition()) finish();
    }
    changes.addEventListener('change', check);
    signal.addEventListener('abort', check);
    check();
  });
}

/** Any other error than a `Failure` is a bug of the console, so it is also logged. @param {unknown} error */
export function asFailure(error) {
  if (error instanceof Failure) return error;
  reportError(error);
  return new Failure(500, `The console has failed: ${error}`);
}

/** The latest result of a repeated load. After a failure, it keeps the last value, unless access was denied. @template Value */
export class Poll {
  /** @type {Value | undefined} */
  value;
  /** @type {Failure | undefined} */
  error;
  /** The time at which `value` arrived. */
  time = 0;
  #isWanted = true;

  /**
   * @param {AbortSignal} signal Ends the poll.
   * @param {number | (() => number)} intervalMs
   * @param {(previous: Value | undefined) => Promise<Value>} load
   */
  constructor(signal, intervalMs, load) {
    this.#run(signal, typeof intervalMs === 'number' ? () => intervalMs : intervalMs, load);
  }

  /** The age of `value`, for countdowns. They stop after a failure, because a lease may have been renewed since. */
  get ageMs() {
    return this.error ? 0 : Math.max(now() - this.time, 0);
  }

  /** Loads again soon, also while updates are paused. */
  refresh() {
    if (this.#isWanted) return;
    this.#isWanted = true;
    notify();
  }

  /** @param {AbortSignal} signal @param {() => number} intervalMs @param {(previous: Value | undefined) => Promise<Value>} load */
  async #run(signal, intervalMs, load) {
    for (;;) {
      await until(signal, () => isLive() || (this.#isWanted && !document.hidden));
      if (signal.aborted) return;
      this.#isWanted = false;
      const start = performance.now();
      try {
        this.value = await load(this.value);
        [this.error, this.time] = [undefined, Date.now()];
      } catch (error) {
        if (signal.aborted) return;
        this.error = asFailure(error);
        if (this.error.isDenied) this.value = undefined;
      }
      redraw();
      const restMs = Math.min(Math.max(2 * (performance.now() - start), MIN_REST_MS), MAX_REST_MS);
      await until(signal, () => false, restMs);
      const waitMs = this.error ? (this.error.isDenied ? DENIED_RETRY_MS : RETRY_MS) : intervalMs();
      await until(signal, () => this.#isWanted, waitMs - restMs);
    }
  }
}

/** Holds the state of one part of the page. The requests of that state end when another replaces it. @template State */
export class Slot {
  /** @type {{id: string, state: State, stop: AbortController} | undefined} */
  #current;

  /** @param {AbortSignal} [signal] */
  constructor(signal) {
    signal?.addEventListener('abort', () => this.clear());
  }

  get state() {
    return this.#current?.state;
  }

  /**
   * Creates the state, unless the last call had the same `identity`.
   * @param {unknown[]} identity
   * @param {(signal: AbortSignal) => State} create
   */
  use(identity, create) {
    const id = JSON.stringify(identity);
    if (this.#current?.id !== id) {
      this.clear();
      const stop = new AbortController();
      this.#current = { id, stop, state: create(stop.signal) };
    }
    return this.#current.state;
  }

  clear() {
    this.#current?.stop.abort();
    this.#current = undefined;
  }
}
