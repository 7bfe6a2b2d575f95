// Decides which buttons a user sees. The store checks every request again.

import { fromText } from './bytes.js';

/** @import { Caller } from '../api.js' */
/** @import { Bytes } from './bytes.js' */
/** @import { Poll } from './live.js' */

export class Rights {
  #poll;
  #isPrimary;

  /** @param {Poll<Caller>} poll @param {boolean} isPrimary Other stores reject all writes. */
  constructor(poll, isPrimary) {
    this.#poll = poll;
    this.#isPrimary = isPrimary;
  }

  /** The prefixes of the keys that the user may write. @param {string | undefined} keyspace Absent for `/v1`. @returns {Bytes[]} */
  writable(keyspace) {
    const { value: caller, error } = this.#poll;
    if (!this.#isPrimary) return [];
    // If the member does not report the rights, the user can still try.
    if (!caller) return error && !error.isDenied ? [''] : [];
    if (keyspace === undefined) return caller.keys.write.map(fromText);
    return [...caller.all_keyspaces.write, ...(keyspace === caller.keyspace ? caller.keyspace_keys.write : [])].map(fromText);
  }

  /** @param {string | undefined} keyspace @param {Bytes} key */
  mayWrite(keyspace, key) {
    return this.writable(keyspace).some((prefix) => key.startsWith(prefix));
  }

  /** In an open store, every caller may end those of `/v1` and `default`. @param {string | undefined} keyspace Absent for `/v1`. */
  mayEndWatch(keyspace) {
    const caller = this.#poll.value;
    return caller !== undefined && (caller.admin || (caller.open && (keyspace ?? 'default') === 'default'));
  }

  /** @param {string} keyspace */
  mayRevokeLease(keyspace) {
    return this.#isPrimary && this.mayEndWatch(keyspace);
  }
}
