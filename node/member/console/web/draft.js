// The text of a value while it is edited. A text field changes line ends and can't hold every byte, so a value is offered as plain text
// only if it comes back unchanged.

import { fromText, toText } from './bytes.js';
import { fromEscaped, plainText, toEscaped } from './escapes.js';

/** @import { Bytes } from './bytes.js' */

export const ENCODINGS = /** @type {const} */ (['Text', 'Escaped', 'Base64']);

/** @typedef {typeof ENCODINGS[number]} Encoding */
/** @typedef {{encoding: Encoding, text: string}} Draft */

const UNIT_MS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const MAX_TTL_MS = 3650 * UNIT_MS.d;

/** Chooses the most readable encoding. @param {Bytes} value */
export function draftOf(value) {
  return encode(value, plainText(value) !== undefined ? 'Text' : toText(value) !== undefined ? 'Escaped' : 'Base64');
}

/** @param {Bytes} value @param {Encoding} encoding @returns {Draft} @throws {SyntaxError} */
export function encode(value, encoding) {
  const text = encoding === 'Text' ? plainText(value) : encoding === 'Escaped' ? toEscaped(value) : btoa(value);
  if (text === undefined) throw new SyntaxError('This value has bytes that plain text would hide or change. Use another encoding.');
  return { encoding, text };
}

/** @param {Draft} draft @returns {Bytes} @throws {SyntaxError} */
export function decode({ encoding, text }) {
  if (/\p{Cs}/u.test(text)) throw new SyntaxError("The text has half of a surrogate pair, which UTF-8 can't encode.");
  if (encoding !== 'Base64') return encoding === 'Text' ? fromText(text) : fromEscaped(text);
  try {
    return atob(text);
  } catch {
    throw new SyntaxError('The text is not valid Base64.');
  }
}

/** Returns milliseconds. @param {string} text @throws {SyntaxError} */
export function parseTtl(text) {
  const [, amount, unit] = /^\s*(\d+)\s*(ms|s|m|h|d)\s*$/.exec(text) ?? [];
  const ms = Number(amount) * UNIT_MS[/** @type {keyof typeof UNIT_MS} */ (unit)];
  if (!(ms >= 1 && ms <= MAX_TTL_MS)) throw new SyntaxError('Write the TTL like 30s, 15m, 12h or 7d. It can be from 1ms to 3650d.');
  return ms;
}
