/** The arguments of the client's constructor. */

import { checkOptions, describe, either, is, isOptions, matching } from './arguments.js';

/**
 * @typedef {object} ClientOptions
 * @property {number} [timeoutMs] The time that each call may take with all its retries, 10 seconds by default. Each method can set another one.
 * @property {boolean} [discover] Whether the client finds the other members and sends requests to leaders, which is the default. With `false`,
 *   it uses only its endpoints.
 * @property {string} [fence] Makes all writes depend on a lock that another process holds. It has the form of `Lock.fence` and of
 *   `$ANNULUS_FENCE`, which `annulus lock` sets for its command. The store rejects `touch` then, because a remaining time cannot depend on a lock.
 */

const path = either(null, is.text);
const OPTIONS = {
  timeoutMs: is.timeout,
  discover: is.flag,
  fence: matching('NAME=TOKEN, as in `lock.fence`', /^[ -~\x80-\xff]+=[0-9]+ *$/),
  ca: path,
  tokenFile: path,
  cert: path,
  certKey: path,
};

/**
 * Separates the endpoints from the options, and checks both.
 * @param {unknown[]} given
 * @returns {{ endpoints: string[] } & ClientOptions & import('./credentials.js').CredentialOptions}
 */
export function readSettings(given) {
  const endpoints = given.filter((each) => typeof each === 'string');
  // After an endpoint, `undefined` means that there are no options. Alone, it can be a missing endpoint, and the default may be another store.
  const others = given.filter((each, place) => typeof each !== 'string' && !(each === undefined && place > 0 && place === given.length - 1));
  for (const other of others) {
    if (Array.isArray(other) || (isOptions(other) && Object.keys(Object(other)).some((name) => /^endpoints?$/.test(name)))) {
      throw new TypeError('each endpoint must be an argument of its own: new Client(...endpoints, options)');
    }
    if (!isOptions(other)) throw new TypeError(`an endpoint must be a string such as '127.0.0.1:7070', not ${describe(other)}`);
    checkOptions('Client', other, OPTIONS);
  }
  const named = endpoints.length > 0 ? endpoints : (process.env.ANNULUS_ENDPOINT || '127.0.0.1:7070').split(',');
  return { ...Object.assign({}, ...others), endpoints: named.map((text) => text.trim()) };
}
