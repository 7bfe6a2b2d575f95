// Addresses of the console's pages, such as `#/keys?prefix=a/&key=a/b`.

import { parentOf, percentDecode, percentEncode } from './bytes.js';

/** @import { Bytes } from './bytes.js' */

/** @typedef {Record<string, Bytes | undefined>} Parameters */
/** @typedef {{page: string, parameters: Parameters}} Route */

/** @returns {Route} */
export function currentRoute() {
  const [, page = '', query = ''] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  const pairs = [...query.matchAll(/([^&=]+)=([^&]*)/g)].map(([, name, value]) => [name, percentDecode(value)]);
  return { page, parameters: Object.fromEntries(pairs) };
}

/** Omits empty parameters. @param {string} page @param {Parameters} parameters */
export function link(page, parameters = {}) {
  const pairs = Object.entries(parameters).flatMap(([name, value]) => (value ? [`${name}=${percentEncode(value)}`] : []));
  return `#/${page}${pairs.length > 0 ? '?' : ''}${pairs.join('&').replaceAll('%2F', '/')}`;
}

/** The address of a key, beside the other keys of its level. @param {Bytes} key @param {string} [keyspace] Absent for `/v1`. */
export function keyLink(key, keyspace) {
  return link(keyspace === undefined ? 'keys' : 'keyspace', { keyspace, prefix: parentOf(key), key });
}
