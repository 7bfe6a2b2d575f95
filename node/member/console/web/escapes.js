// Escapes for the bytes and characters that a reader can't see, or that change the order of the text around them.

import { fromText, hex, toText } from './bytes.js';

/** @import { Bytes } from './bytes.js' */

/** @typedef {{text: string, isEscape: boolean}} Piece */

// All white space except the space, the tab and the line feed is included, because it looks like a space.
const INVISIBLE = /((?:(?![ \t\n])[\p{Cc}\p{Cf}\p{Cs}\p{Z}\p{Default_Ignorable_Code_Point}])+)/gu;
const TAIL = '[\\x80-\\xbf]';
// The well-formed sequences of RFC 3629, section 4.
const SEQUENCES = [
  '[^\\x80-\\xff]',
  `[\\xc2-\\xdf]${TAIL}`,
  `(?:\\xe0[\\xa0-\\xbf]|[\\xe1-\\xec\\xee\\xef]${TAIL}|\\xed[\\x80-\\x9f])${TAIL}`,
  `(?:\\xf0[\\x90-\\xbf]|[\\xf1-\\xf3]${TAIL}|\\xf4[\\x80-\\x8f])${TAIL}{2}`,
];
const UTF8 = new RegExp(`((?:${SEQUENCES.join('|')}){1,4096})`);
/** @type {Record<string, string | undefined>} */
const SHORT = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };
/** @type {Record<string, string | undefined>} */
const LETTERS = { n: '\n', r: '\r', t: '\t', '\\': '\\' };

/** Writes each character as an escape. @param {string} characters */
export function escapeAll(characters) {
  const escapes = [...characters].map((character) => {
    const code = character.codePointAt(0) ?? 0;
    return SHORT[character] ?? (code < 0x80 ? `\\x${hex(character)}` : `\\u{${code.toString(16)}}`);
  });
  return escapes.join('');
}

/** @param {string} text */
export function escapeInvisible(text) {
  return text.replace(INVISIBLE, escapeAll);
}

/** Splits bytes into visible text and escapes. @param {Bytes} bytes @returns {Piece[]} */
export function pieces(bytes) {
  const all = bytes.split(UTF8).flatMap((run, index) => {
    if (index % 2 === 0) return [{ text: [...run].map((byte) => `\\x${hex(byte)}`).join(''), isEscape: true }];
    const parts = (toText(run) ?? '').split(INVISIBLE);
    return parts.map((text, place) => (place % 2 === 0 ? { text, isEscape: false } : { text: escapeAll(text), isEscape: true }));
  });
  return all.filter((piece) => piece.text !== '');
}

/** Returns the text of bytes that a text field shows completely and returns unchanged, or else `undefined`. @param {Bytes} bytes */
export function plainText(bytes) {
  const text = toText(bytes);
  return text?.search(INVISIBLE) === -1 ? text : undefined;
}

/** Writes any bytes as visible text. `fromEscaped` reverses it. @param {Bytes} bytes */
export function toEscaped(bytes) {
  return pieces(bytes)
    .map(({ text, isEscape }) => (isEscape ? text : text.replaceAll('\\', '\\\\')))
    .join('');
}

/** @param {string} text @returns {Bytes} @throws {SyntaxError} */
export function fromEscaped(text) {
  return fromText(text).replace(/\\(?:x([\da-fA-F]{2})|u\{([\da-fA-F]{1,6})\}|([^]?))/g, (_, byte, character, letter) => {
    if (byte) return String.fromCharCode(parseInt(byte, 16));
    const code = parseInt(character, 16);
    if (code < 0xd800 || (code > 0xdfff && code <= 0x10ffff)) return fromText(String.fromCodePoint(code));
    const result = LETTERS[letter];
    if (result === undefined) throw new SyntaxError('A backslash must start one of these escapes: \\\\ \\n \\r \\t \\xff \\u{202e}');
    return result;
  });
}
