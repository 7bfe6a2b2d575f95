/** One request with the attempts of some items of a batch. It reports each attempt once, as soon as that has ended, and never retries. */

import { readLine, toItem } from './batch_wire.js';
import { prepareAttempt } from './calls.js';
import { now } from './clock.js';
import { AnnulusError } from './errors.js';
import { readResponse } from './responses.js';
import { FailedAttempt } from './retry.js';

/** @typedef {import('./transport.js').Response} Response */
/** @typedef {import('./batch.js').BatchResult} BatchResult */

/**
 * An item of a running batch. `isLarge` means that the store has omitted its value.
 * @typedef {{ index: number, request: import('./retry.js').Request, read: (response: Response) => BatchResult, isLarge?: boolean }} Entry
 */

/** @typedef {{ entry: Entry, retry: import('./retry.js').RetryState }} Attempt */

/**
 * The end of an attempt. With `large-value` and `no-batches`, it has changed nothing, and needs a single request.
 * @typedef {BatchResult | FailedAttempt | 'large-value' | 'no-batches'} Ending
 */

/** Sends items to one address. Only one item is sent as a single request. */
export class Flight {
  #router;
  #address;
  #report;
  /** The attempts that were not reported yet, by their index in the request. */
  #open;
  #decoder = new TextDecoder();
  #unread = '';
  #sent = now();

  /**
   * @param {import('./router.js').Router} router
   * @param {import('./address.js').Address} address
   * @param {Attempt[]} attempts
   * @param {(attempt: Attempt, ending: Ending, status?: number) => void} report
   */
  constructor(router, address, attempts, report) {
    this.#router = router;
    this.#address = address;
    this.#open = new Map(attempts.entries());
    this.#report = report;
  }

  /**
   * Makes the request.
   * @param {AbortSignal} signal
   */
  async run(signal) {
    try {
      await this.#send(signal);
      this.#endAll(new FailedAttempt('the response to a batch has no result for this item', { isUnknown: true }));
    } catch (error) {
      this.#endAll(expected(error));
    }
  }

  /** @param {AbortSignal} signal */
  async #send(signal) {
    const prepared = [...this.#open.values()].map(({ retry }) => prepareAttempt(retry, retry.attemptMs));
    const options = { limitMs: Math.max(...prepared.map(({ limitMs }) => limitMs)), signal };
    if (prepared.length === 1) return this.#end(0, await this.#router.send(this.#address, prepared[0].message, options));
    const body = Buffer.from(JSON.stringify({ items: prepared.map(({ message }) => toItem(message)) }));
    const message = { method: 'POST', path: '/v1/batch', headers: {}, body };
    const response = await this.#router.send(this.#address, message, { ...options, onPart: (part) => this.#readLines(part) });
    if ([401, 408, 421, 429].includes(response.status) || response.status >= 500) {
      for (const place of this.#open.keys()) this.#end(place, response);
    } else if (response.status >= 300) {
      this.#endAll('no-batches');
    }
  }

  /** @param {Buffer} part */
  #readLines(part) {
    const lines = (this.#unread + this.#decoder.decode(part, { stream: true })).split('\n');
    this.#unread = lines.pop() ?? '';
    for (const line of lines) {
      // An invalid line counts as a missing one.
      const result = readLine(line, this.#sent);
      if (result) this.#end(result.index, result.response, true);
    }
  }

  /**
   * @param {number} place
   * @param {Response | null} response
   */
  #end(place, response, isLine = false) {
    const attempt = this.#open.get(place);
    if (!attempt) return;
    this.#open.delete(place);
    /** @type {Ending} */
    let ending;
    try {
      if (response && isLine) this.#router.noteResult(this.#address, attempt.entry.request.key, response);
      ending = response ? readResponse(response, attempt.entry.read) : 'large-value';
    } catch (error) {
      ending = expected(error);
    }
    this.#report(attempt, ending, response?.status);
  }

  /** @param {Ending} ending */
  #endAll(ending) {
    for (const attempt of this.#open.values()) this.#report(attempt, ending);
    this.#open.clear();
  }
}

/**
 * Returns an error that ends an attempt, and throws any other one.
 * @param {unknown} error
 */
function expected(error) {
  if (error instanceof FailedAttempt || error instanceof AnnulusError) return error;
  throw error;
}
