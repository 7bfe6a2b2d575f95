/** Reads keys and listings, of the current state or of a moment. */

import { CALL_OPTIONS, is } from './arguments.js';
import { Item, keyPath, readItem, segment, toKey, toText, versionOf } from './wire.js';

/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./transport.js').Response} Response */
/** @typedef {import('./wire.js').Data} Data */
/** @typedef {{ start?: Data, snapshot?: boolean } & CallOptions} ScanOptions */
/** @typedef {{ items: Item[], cursor: string | null, id: string, tag?: string }} Page */

/**
 * All keys of a prefix. `id` is that of the first page.
 * @typedef {{ items: Item[], id: string, pages: Page[] }} Listing
 */

const PAGE_KEYS = 1000;
/** The checks of `ScanOptions`. */
export const SCAN_OPTIONS = { start: is.data, snapshot: is.flag, ...CALL_OPTIONS };

/** Sends the reads of a client or of a moment. */
export class Reads {
  #calls;
  #parameters;

  /**
   * @param {import('./calls.js').Calls} calls
   * @param {string} [moment] The id of a moment.
   */
  constructor(calls, moment) {
    this.#calls = calls;
    this.#parameters = moment ? [`moment=${moment}`] : [];
  }

  /**
   * @param {Data} data
   * @param {CallOptions} [options]
   */
  async get(data, options) {
    const key = toKey(data);
    /** @param {Response} response */
    const read = (response) => readKey(key, response);
    return this.#calls.call({ method: 'GET', path: keyPath(key), key, effect: 'read', query: this.#parameters.join('&') }, read, options);
  }

  /**
   * Yields the keys of a prefix, and requests the pages as needed.
   * @param {Data} prefix
   * @param {boolean} values
   * @param {ScanOptions} options
   */
  async *scan(prefix, values, { start, ...options }) {
    /** @type {string | null} */
    let query = start === undefined ? '' : `&start=${segment(start)}`;
    while (query !== null) {
      /** @type {Page} */
      const page = await this.#page(prefix, values, query, undefined, options);
      yield* page.items;
      query = nextQuery(page);
    }
  }

  /**
   * Returns all keys of a prefix. The store sends only the pages that differ from `known`.
   * @param {Data} prefix
   * @param {CallOptions} [options]
   * @param {Listing} [known]
   * @returns {Promise<Listing>}
   */
  async list(prefix, options, known) {
    /** @type {Page[]} */
    const pages = [];
    for (let query = /** @type {string | null} */ (''); query !== null; ) {
      const page = /** @type {Page} */ (await this.#page(prefix, true, query, known?.pages[pages.length], options));
      pages.push(page);
      query = nextQuery(page);
    }
    return { items: pages.flatMap(({ items }) => items), id: pages[0].id, pages };
  }

  /**
   * Returns a page of keys, or `known` if it has not changed.
   * @param {Data} prefix
   * @param {boolean} values
   * @param {string} more
   * @param {Page} [known]
   * @param {ScanOptions} [options]
   * @returns {Promise<Page>}
   */
  async #page(prefix, values, more, known, { snapshot, ...options } = {}) {
    is.data(prefix, 'the prefix');
    const query = [...this.#parameters, `prefix=${segment(prefix)}&limit=${PAGE_KEYS}&values=${values}${more}`].join('&');
    /** @type {Record<string, string>} */
    const headers = known?.tag === undefined ? {} : { 'If-None-Match': known.tag };
    if (snapshot !== false) headers.Prefer = 'snapshot';
    /** @param {Response} response */
    const read = (response) => {
      if (response.status !== 304 || !known) return readPage(response);
      // The known cursor leads to an earlier snapshot.
      const cursor = response.headers['annulus-next'];
      return typeof cursor === 'string' ? { ...known, cursor } : known;
    };
    return this.#calls.call({ method: 'GET', path: '/v1/kv', effect: 'read', query, headers }, read, options);
  }
}

/**
 * Returns the result of a get.
 * @param {Uint8Array} key
 * @param {Response} response
 */
export function readKey(key, response) {
  if (response.status === 404) return null;
  const ttl = response.headers['annulus-ttl'];
  return new Item(toText(key), new Uint8Array(response.body), versionOf(response), ttl === undefined ? null : parseInt(String(ttl), 10));
}

/** @param {Page} page */
function nextQuery({ cursor }) {
  return cursor === null ? null : `&cursor=${segment(cursor)}`;
}

/**
 * @param {Response} response
 * @returns {Page}
 */
function readPage({ headers, body }) {
  const { items, cursor, id } = JSON.parse(body.toString());
  if (cursor !== null && typeof cursor !== 'string') throw new Error('the cursor is not a string');
  return { items: items.map(readItem), cursor, id: typeof id === 'string' ? id : '', tag: headers.etag };
}
