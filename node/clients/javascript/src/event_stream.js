/**
 * Reads server-sent events: https://html.spec.whatwg.org/multipage/server-sent-events.html
 *
 * Each character is searched once, so the time is linear in the size of an event. An event without its blank line is never returned.
 */

import { AnnulusError } from './errors.js';
import { FailedAttempt } from './retry.js';
import { onTimeout } from './waiting.js';

/** A member has failed if it sends nothing for this many milliseconds while the client waits. */
export const LONGEST_SILENCE_MS = 5000;
/** Limit for the characters of an event. A value of 1 MiB can need 6 MiB in JSON. */
const LARGEST_EVENT = 32 * 2 ** 20;

/**
 * A complete event. Fields that it does not have are empty.
 * @typedef {{ type: string, data: string, id: string }} RawEvent
 */

/**
 * Yields the events of a response, and reads only as fast as the caller. Throws `FailedAttempt` if the response ends, breaks or is silent.
 * @param {import('node:stream').Readable} stream
 * @returns {AsyncGenerator<RawEvent, never, void>}
 */
export async function* readEventStream(stream) {
  const chunks = stream[Symbol.asyncIterator]();
  const parser = new Parser();
  for (;;) {
    const cancel = onTimeout(LONGEST_SILENCE_MS, () => stream.destroy(new Error(`the member sent nothing for ${LONGEST_SILENCE_MS} ms`)));
    let chunk;
    try {
      chunk = await chunks.next();
    } catch (error) {
      throw new FailedAttempt(`the connection was lost: ${/** @type {Error} */ (error).message}`);
    } finally {
      cancel();
    }
    if (chunk.done) throw new FailedAttempt('the member ended the response');
    yield* parser.push(chunk.value);
  }
}

/** Keeps the incomplete line and the incomplete event between chunks. */
class Parser {
  #decoder = new TextDecoder();
  #line = '';
  #isAfterCarriageReturn = false;
  /** @type {RawEvent} */
  #event = { type: '', data: '', id: '' };

  /**
   * Yields the events that a chunk completes.
   * @param {Uint8Array} chunk
   */
  *push(chunk) {
    const text = this.#decoder.decode(chunk, { stream: true });
    // The two characters of one line end can be in different chunks.
    const start = this.#isAfterCarriageReturn && text.startsWith('\n') ? 1 : 0;
    this.#isAfterCarriageReturn = text.endsWith('\r');
    const parts = text.slice(start).split(/\r\n|\r|\n/);
    for (const [place, part] of parts.entries()) {
      this.#line += part;
      if (this.#line.length + this.#event.data.length > LARGEST_EVENT) {
        throw new AnnulusError(`an event has more than ${LARGEST_EVENT} characters; check that the endpoint is an Annulus member`);
      }
      if (place === parts.length - 1) return;
      if (this.#line === '') {
        yield { ...this.#event, data: this.#event.data.slice(0, -1) };
        this.#event = { type: '', data: '', id: '' };
      } else {
        this.#readField(this.#line);
        this.#line = '';
      }
    }
  }

  /** @param {string} line */
  #readField(line) {
    const [head = '', name] = /^(event|data|id)(?:: ?|$)/.exec(line) ?? [];
    const value = line.slice(head.length);
    if (name === 'event') this.#event.type = value;
    else if (name === 'data') this.#event.data += `${value}\n`;
    else if (name === 'id') this.#event.id = value;
  }
}
