/** Conversions between values of JavaScript and the forms that the HTTP API uses. */

import { is } from './arguments.js';
import { InvalidRequest } from './errors.js';

/**
 * A key or a value. Text is sent as UTF-8.
 * @typedef {string | Uint8Array} Data
 */

/** A key as the store returned it. */
export class Item {
  /**
   * @param {string} key
   * @param {Uint8Array} value
   * @param {number} version
   * @param {number | null} ttlMs
   */
  constructor(key, value, version, ttlMs) {
    /**
     * The key. If it is not UTF-8, each of its other bytes is a lone surrogate (U+DC80 to U+DCFF), so that it can be used in other calls.
     */
    this.key = key;
    /** The value. */
    this.value = value;
    /** The version, which increases with each write to the key. */
    this.version = version;
    /** The remaining time in milliseconds. It is `null` if the key does not expire, and for keys that a transaction has read. */
    this.ttlMs = ttlMs;
  }

  /** The value as text. Throws a `TypeError` if it is not UTF-8. */
  get text() {
    return strictly.decode(this.value);
  }
}

/** Decodes UTF-8, and throws a `TypeError` for other bytes. */
export const strictly = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const encoder = new TextEncoder();

/**
 * Returns the bytes of a key or value.
 * @param {Data} data
 * @param {string} [name] The name of the argument, for errors.
 * @returns {Uint8Array}
 */
export function toBytes(data, name = 'the value') {
  is.data(data, name);
  if (typeof data !== 'string') return data;
  // With the flag `u`, the class matches only surrogates that are not part of a pair.
  const parts = data.split(/([\ud800-\udfff])/u).map((part, place) => {
    if (place % 2 === 0) return encoder.encode(part);
    const byte = part.charCodeAt(0) - 0xdc00;
    if (byte < 0x80 || byte > 0xff) throw new InvalidRequest(`${name} has half of a surrogate pair; nothing was changed`);
    return Uint8Array.of(byte);
  });
  return parts.length === 1 ? parts[0] : Buffer.concat(parts);
}

/**
 * Returns the text form of a key.
 * @param {Uint8Array} bytes
 * @returns {string}
 */
export function toText(bytes) {
  let text = '';
  for (let at = 0; at < bytes.length; ) {
    const [part, length] = decodeSome(bytes.subarray(at));
    text += part;
    at += length;
  }
  return text;
}

/**
 * Decodes all bytes if they are UTF-8, otherwise the first character or byte.
 * @param {Uint8Array} bytes
 * @returns {[string, number]}
 */
function decodeSome(bytes) {
  for (const length of [bytes.length, 1, 2, 3, 4]) {
    try {
      return [strictly.decode(bytes.subarray(0, length)), Math.min(length, bytes.length)];
    } catch {
      // These bytes are not a complete character.
    }
  }
  return [String.fromCharCode(0xdc00 + bytes[0]), 1];
}

/**
 * Returns the bytes of a key or a name, which is not empty.
 * @param {Data} data
 * @param {string} [name] The name of the argument, for errors.
 */
export function toKey(data, name = 'the key') {
  const key = toBytes(data, name);
  if (key.length === 0) throw new InvalidRequest(`${name} is empty; nothing was changed`);
  return key;
}

/**
 * Encodes one segment of a path or a value of a query.
 * @param {Data} data
 */
export function segment(data) {
  return Array.from(toBytes(data), (byte) => {
    const character = String.fromCharCode(byte);
    return /[A-Za-z0-9._~-]/.test(character) ? character : `%${byte.toString(16).toUpperCase().padStart(2, '0')}`;
  }).join('');
}

/**
 * Returns the path of a key. Its slashes stay, for readable logs.
 * @param {Uint8Array} key
 */
export function keyPath(key) {
  return `/v1/kv/${segment(key).replaceAll('%2F', '/')}`;
}

/**
 * Returns a JSON field: `name` with text, or `name_base64` if the data is not UTF-8.
 * @param {string} name
 * @param {Data} data
 * @returns {Record<string, string>}
 */
export function pack(name, data) {
  const bytes = toBytes(data);
  try {
    return { [name]: strictly.decode(bytes) };
  } catch {
    return { [`${name}_base64`]: Buffer.from(bytes).toString('base64') };
  }
}

/**
 * Returns the data of a JSON field that `pack` describes, or `null` if it is absent or null.
 * @param {string} name
 * @param {Record<string, any>} fields
 * @returns {Uint8Array | null}
 */
export function unpack(name, fields) {
  if (typeof fields[name] === 'string') return encoder.encode(fields[name]);
  const encoded = fields[`${name}_base64`];
  return typeof encoded === 'string' ? new Uint8Array(Buffer.from(encoded, 'base64')) : null;
}

/**
 * Returns the key or the name in a JSON field that `pack` describes. Throws if it is absent.
 * @param {string} field
 * @param {Record<string, any>} fields
 */
export function readName(field, fields) {
  const bytes = unpack(field, fields);
  if (bytes === null) throw new Error(`the field ${field} is missing`);
  return toText(bytes);
}

/**
 * Reads an entry of a listing. Throws if it has another form.
 * @param {Record<string, any>} fields
 */
export function readItem(fields) {
  return new Item(readName('key', fields), unpack('value', fields) ?? new Uint8Array(), whole(fields.version), fields.ttl_ms ?? null);
}

/**
 * Returns the version in the `ETag`.
 * @param {import('./transport.js').Response} response
 */
export function versionOf({ headers }) {
  const [, version] = /^"([0-9]+)"$/.exec(headers.etag ?? '') ?? [];
  return whole(Number(version));
}

/**
 * Returns a whole number of a response. Throws if it is something else.
 * @param {unknown} value
 */
export function whole(value) {
  if (!Number.isInteger(value)) throw new Error(`${value} is not a whole number`);
  return /** @type {number} */ (value);
}
