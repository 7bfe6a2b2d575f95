// The live changes below a prefix.

import { h, redraw } from './dom.js';
import { count } from './format.js';
import { asFailure, isLive, until } from './live.js';
import { badge, card, empty, name, notice, prose, table, timeView } from './parts.js';

/** @import { Bytes } from './bytes.js' */
/** @import { Failure } from './http.js' */
/** @import { Change, Source } from './source.js' */

const SHOWN_KEYS = 10;
/** Beyond this rate, the watch is closed for a while. A busy store would otherwise send all its writes to the browser. */
const MAX_CHANGES_PER_SECOND = 300;
const REOPEN_MS = 3000;
const DENIED_REOPEN_MS = 60_000;
const REDRAW_MS = 250;
const ACTIONS = { put: badge('plain', 'Put'), delete: badge('bad', 'Deleted'), expire: badge('warn', 'Expired') };

export class Changes {
  /** The last change of each key, oldest first. @type {Map<Bytes, Change & {time: number, count: number}>} */
  #latest = new Map();
  /** @type {'Connecting' | 'Live' | 'Sampled'} */
  #state = 'Connecting';
  /** @type {Failure | undefined} */
  #error;
  #isCut = false;

  /**
   * @param {Source} source @param {Bytes} prefix @param {AbortSignal} signal
   * @param {(change?: Change) => void} notify Gets no change when the watch starts, because changes may have been missed.
   */
  constructor(source, prefix, signal, notify) {
    this.#run(source, prefix, signal, notify);
  }

  /** @param {Source} source @param {Bytes} prefix @param {AbortSignal} signal @param {(change?: Change) => void} notify */
  async #run(source, prefix, signal, notify) {
    for (;;) {
      await until(signal, isLive);
      if (signal.aborted) return;
      const stop = new AbortController();
      until(AbortSignal.any([signal, stop.signal]), () => !isLive()).then(() => stop.abort());
      try {
        await this.#follow(source.watch(prefix, stop.signal), notify);
      } catch (error) {
        this.#state = 'Connecting';
        this.#error = stop.signal.aborted ? undefined : asFailure(error);
      }
      stop.abort();
      redraw();
      await until(signal, () => !isLive(), this.#error?.isDenied ? DENIED_REOPEN_MS : REOPEN_MS);
    }
  }

  /** @param {AsyncIterable<Change | undefined>} changes @param {(change?: Change) => void} notify */
  async #follow(changes, notify) {
    let [second, recent, drawn] = [Date.now(), 0, 0];
    for await (const change of changes) {
      const time = Date.now();
      if (time - second >= 1000 || !change) [second, recent] = [time, 0];
      [this.#state, this.#error] = [++recent > MAX_CHANGES_PER_SECOND ? 'Sampled' : 'Live', undefined];
      notify(change);
      if (this.#state === 'Sampled') return;
      if (change) this.#add(change, time);
      if (time - drawn < REDRAW_MS) continue;
      drawn = time;
      setTimeout(redraw, REDRAW_MS);
    }
  }

  /** @param {Change} change @param {number} time */
  #add(change, time) {
    const earlier = this.#latest.get(change.key)?.count ?? 0;
    this.#latest.delete(change.key);
    this.#latest.set(change.key, { ...change, time, count: earlier + 1 });
    this.#isCut ||= this.#latest.size > SHOWN_KEYS;
    for (const key of [...this.#latest.keys()].slice(0, -SHOWN_KEYS)) this.#latest.delete(key);
  }

  /** @param {(key: Bytes) => string} linkOf */
  view(linkOf) {
    if (this.#error?.isDenied) return undefined;
    const rows = [...this.#latest.values()].reverse();
    const list = table('Live changes', rows, ({ key }) => ({ key }), [
      { title: 'Time', class: 'tight', cell: ({ time }) => timeView(time) },
      { title: 'Change', class: 'tight', cell: ({ action }) => ACTIONS[action] },
      { title: 'Key', cell: ({ key }) => h('a', { href: linkOf(key) }, name(key)) },
      { title: 'Seen', class: 'number', cell: (row) => `${count(row.count)}×` },
    ]);
    const title = this.#state === 'Sampled' ? 'The keys change too fast to show every change.' : undefined;
    return card(
      'Live changes',
      h('span', { title }, badge(this.#state === 'Live' ? 'good' : 'plain', isLive() ? this.#state : 'Paused')),
      this.#error && this.#error.status !== 0 && notice('warn', prose(this.#error.message)),
      rows.length > 0 ? list : empty('Changes appear here while this page is open.'),
      this.#isCut && h('p.note', `Only the last ${SHOWN_KEYS} changed keys are listed.`),
    );
  }
}
