/** Timers and signals. */

import { setTimeout as delay } from 'node:timers/promises';

/** Node.js runs a timer with a longer time at once. */
const LONGEST_TIMER_MS = 2 ** 31 - 1;

/**
 * Calls `action` after `ms`, and returns a function that cancels this. The timer does not keep the process running.
 *
 * If the event loop was blocked, timers run before the input that arrived in time. So `action` runs only after the loop has read that input.
 * @param {number} ms
 * @param {() => void} action
 */
export function onTimeout(ms, action) {
  /** @type {NodeJS.Immediate | undefined} */
  let immediate;
  const timer = setTimeout(() => (immediate = setImmediate(action)), Math.min(ms, LONGEST_TIMER_MS)).unref();
  return () => {
    clearTimeout(timer);
    clearImmediate(immediate);
  };
}

/**
 * Waits for `ms`, or until one of the signals is aborted. In the background, it does not keep the process running.
 * @param {number} ms
 * @param {(AbortSignal | undefined)[]} signals
 */
export async function sleep(ms, signals, isBackground = false) {
  const { signal, unlink } = link(...signals);
  // Only the signal rejects this promise.
  await delay(Math.min(ms, LONGEST_TIMER_MS), undefined, { signal, ref: !isBackground }).catch(() => {});
  unlink();
}

/**
 * Returns a signal that is aborted by `abort`, or with the first of `sources`. `unlink` removes its listeners from the sources.
 * @param {...(AbortSignal | undefined)} sources
 * @returns {{ signal: AbortSignal, abort: () => void, unlink: () => void }}
 */
export function link(...sources) {
  const controller = new AbortController();
  const forward = () => controller.abort(sources.find((source) => source?.aborted)?.reason);
  for (const source of sources) source?.addEventListener('abort', forward);
  if (sources.some((source) => source?.aborted)) forward();
  return {
    signal: controller.signal,
    abort: () => controller.abort(),
    unlink: () => sources.forEach((source) => source?.removeEventListener('abort', forward)),
  };
}
