// Keys and values are bytes. The console keeps them in strings with one character for each byte, so that they can be compared, cut and
// used in maps without being decoded.

/** @import { Field } from '../api.js' */

/** @typedef {string} Bytes A string whose characters are all below 256. */

export const DELIMITER = '/';

const CHUNK_BYTES = 8192;
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** @param {Uint8Array} array @returns {Bytes} */
export function fromArray(array) {
  let bytes = '';
  for (let start = 0; start < array.length; start += CHUNK_BYTES) {
    bytes += String.fromCharCode(...array.subarray(start, start + CHUNK_BYTES));
  }
  return bytes;
}

/** @param {Bytes} bytes */
export function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let index = 0; index < bytes.length; index++) array[index] = bytes.charCodeAt(index);
  return array;
}

/** @param {string} text @returns {Bytes} */
export function fromText(text) {
  return fromArray(new TextEncoder().encode(text));
}

/** Returns `undefined` if the bytes are not UTF-8. A byte order mark is kept. @param {Bytes} bytes */
export function toText(bytes) {
  try {
    return decoder.decode(toArray(bytes));
  } catch {
    return undefined;
  }
}

/**
 * Reads the field `name` or `name_base64` of a body.
 * @template {string} Name
 * @param {Field<NoInfer<Name>>} body
 * @param {Name} name
 * @returns {Bytes}
 */
export function field(body, name) {
  const fields = /** @type {Record<string, string | undefined>} */ (body);
  const base64 = fields[`${name}_base64`];
  return base64 === undefined ? fromText(fields[name] ?? '') : atob(base64);
}

/** Two hexadecimal digits. @param {Bytes} byte */
export function hex(byte) {
  return byte.charCodeAt(0).toString(16).padStart(2, '0');
}

/** Also encodes `/`, because a browser removes the segments `.` and `..` from a path. @param {Bytes} bytes */
export function percentEncode(bytes) {
  return bytes.replace(/[^\w.~-]/g, (byte) => `%${hex(byte).toUpperCase()}`);
}

/** @param {string} text @returns {Bytes} */
export function percentDecode(text) {
  return fromText(text).replace(/%([\da-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)));
}

/** Whether a browser can't request a path that ends with this name, even if it is percent-encoded. @param {Bytes} name */
export function isDotSegment(name) {
  return name === '.' || name === '..';
}

/** The first key after all keys with this prefix. It is empty if there is none. @param {Bytes} prefix */
export function prefixEnd(prefix) {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === '\xff') length--;
  return length === 0 ? '' : prefix.slice(0, length - 1) + String.fromCharCode(prefix.charCodeAt(length - 1) + 1);
}

/** The part of a key up to its last delimiter. @param {Bytes} key */
export function parentOf(key) {
  return key.slice(0, key.lastIndexOf(DELIMITER) + 1);
}

/** The next longer prefix of a key, or `undefined` if the key is directly at this level. @param {Bytes} key @param {Bytes} prefix */
export function childPrefix(key, prefix) {
  const end = key.indexOf(DELIMITER, prefix.length);
  return end < 0 ? undefined : key.slice(0, end + 1);
}
