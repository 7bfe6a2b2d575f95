/** Transactions: conditions and operations that the store applies atomically. */

import { randomName } from './calls.js';
import { InvalidRequest, OutcomeUnknown } from './errors.js';
import { Item, pack, toKey, toMs, toText, unpack, whole } from './wire.js';

/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {{ name: 'put' | 'delete' | 'get' | 'increment', key: Data, fields: Record<string, any>, isBig?: boolean }} Operation */

/** The outcome of a transaction. */
export class Outcome {
  #results;

  /**
   * @param {boolean} committed
   * @param {any[] | null} results
   */
  constructor(committed, results) {
    /** Result of the conditions: whether all of them held, so that the operations ran. Otherwise those after `orElse` ran. */
    this.committed = committed;
    this.#results = results;
  }

  /**
   * Results of the operations that ran, in their order.
   *
   * Each is what the method of the same name of `Client` returns: the version for `put`, the number for `increment`, whether the key existed
   * for `delete`, and an `Item` or `null` for `get`.
   *
   * Throws `OutcomeUnknown` in a rare case: the response was lost, and the store did not keep the results for the retry. `committed` is
   * still correct.
   * @returns {any[]}
   */
  get results() {
    if (this.#results) return this.#results;
    throw new OutcomeUnknown('the transaction is done, but its response was lost and the store has not kept the results');
  }
}

/**
 * Builds a transaction. Each method returns the transaction itself, and `run` sends it.
 *
 * The keys can be in different partitions. A key can be in one operation before and one after `orElse`.
 */
export class Transaction {
  #store;
  #id;
  #newId = `txn-${randomName()}`;
  /** @type {Record<string, any>[]} */
  #conditions = [];
  /** @type {Operation[]} */
  #then = [];
  /** @type {Operation[]} */
  #else = [];
  #branch = this.#then;

  /**
   * @internal
   * @param {import('./writes.js').Writes} store
   * @param {string} [id]
   */
  constructor(store, id) {
    this.#store = store;
    this.#id = id;
  }

  /**
   * Requires that the key has this value.
   * @param {Data} key
   * @param {Data} value
   */
  ifValue(key, value) {
    return this.#if(key, pack('value', value));
  }

  /**
   * Requires that the key has this version. 0 means that it does not exist.
   * @param {Data} key
   * @param {number} version
   */
  ifVersion(key, version) {
    return this.#if(key, version === 0 ? { exists: false } : { version });
  }

  /**
   * Requires that the key exists.
   * @param {Data} key
   */
  ifExists(key) {
    return this.#if(key, { exists: true });
  }

  /**
   * Requires that the key does not exist.
   * @param {Data} key
   */
  ifAbsent(key) {
    return this.#if(key, { exists: false });
  }

  /**
   * Requires that this lock is held at the moment of the transaction.
   * @param {import('./lock.js').Lock} lock
   */
  ifLock(lock) {
    this.#conditions.push({ ...pack('lock', lock.name), token: lock.token });
    return this;
  }

  /**
   * Writes a key, as `Client.put`.
   * @param {Data} key
   * @param {Data} value
   * @param {{ ttlMs?: number | 'keep' }} [options]
   */
  put(key, value, { ttlMs } = {}) {
    const time = ttlMs === undefined ? {} : ttlMs === 'keep' ? { ttl: 'keep' } : { ttl_ms: toMs(ttlMs) };
    return this.#do({ name: 'put', key, fields: { ...pack('value', value), ...time } });
  }

  /**
   * Deletes a key, as `Client.delete`.
   * @param {Data} key
   */
  delete(key) {
    return this.#do({ name: 'delete', key, fields: {} });
  }

  /**
   * Reads a key as it was before the transaction.
   * @param {Data} key
   */
  get(key) {
    return this.#do({ name: 'get', key, fields: {} });
  }

  /**
   * Adds to a number, as `Client.increment`.
   * @param {Data} key
   * @param {number | bigint} [by]
   */
  increment(key, by = 1) {
    if (!Number.isSafeInteger(Number(by))) throw new InvalidRequest(`${by} is not a safe integer; nothing was changed`);
    return this.#do({ name: 'increment', key, fields: { by: Number(by) }, isBig: typeof by === 'bigint' });
  }

  /** Starts the operations that run if a condition does not hold. */
  orElse() {
    this.#branch = this.#else;
    return this;
  }

  /**
   * Sends the transaction.
   *
   * A transaction that writes is applied once, however often it is run. So it can be run again after `OutcomeUnknown`.
   * @param {CallOptions} [options]
   * @returns {Promise<Outcome>}
   */
  async run(options) {
    const writes = [...this.#then, ...this.#else].some(({ name }) => name !== 'get');
    /** @param {Operation[]} operations */
    const steps = (operations) => operations.map(({ name, key, fields }) => ({ [name]: { ...pack('key', key), ...fields } }));
    const parts = { if: this.#conditions, then: steps(this.#then), else: steps(this.#else) };
    const body = JSON.stringify({
      id: this.#id ?? (writes ? this.#newId : undefined),
      ...Object.fromEntries(Object.entries(parts).filter(([, part]) => part.length > 0)),
    });
    const effect = writes ? 'transaction' : 'read';
    const done = await this.#store._call({ method: 'POST', path: '/v1/txn', effect, body }, (response) => this.#read(response), options);
    return new Outcome(done.committed, done.results && done.results.map((result) => result()));
  }

  /**
   * @param {Data} key
   * @param {Record<string, any>} condition
   */
  #if(key, condition) {
    this.#conditions.push({ ...pack('key', toKey(key)), ...condition });
    return this;
  }

  /** @param {Operation} operation */
  #do(operation) {
    this.#branch.push({ ...operation, key: toKey(operation.key) });
    return this;
  }

  /** @param {import('./transport.js').Response} response */
  #read(response) {
    const { committed, results } = JSON.parse(response.body.toString());
    if (typeof committed !== 'boolean') throw new Error('`committed` is neither true nor false');
    const operations = committed ? this.#then : this.#else;
    if (results === null) return { committed, results: operations.length === 0 ? [] : null };
    if (results.length !== operations.length) throw new Error('the number of results is not that of the operations');
    return { committed, results: operations.map((operation, place) => readResult(operation, results[place])) };
  }
}

/**
 * Checks a result, and returns a function that converts it.
 * @param {Operation} operation
 * @param {Record<string, any>} result
 * @returns {() => any}
 */
function readResult({ name, key, isBig }, result) {
  if (name === 'delete') {
    if (typeof result.deleted !== 'boolean') throw new Error('`deleted` is neither true nor false');
    return () => result.deleted;
  }
  if (name === 'increment') {
    const sum = BigInt(result.value);
    return () => (isBig ? sum : toNumber(sum));
  }
  if (name === 'get' && result.version === null) return () => null;
  const version = whole(result.version);
  if (name === 'put') return () => version;
  // A retry returns the results without the keys.
  const item = new Item(toText(/** @type {Uint8Array} */ (key)), unpack('value', result) ?? new Uint8Array(), version, null);
  return () => item;
}

/** @param {bigint} sum */
function toNumber(sum) {
  const number = Number(sum);
  if (Number.isSafeInteger(number)) return number;
  throw new RangeError(`the sum is ${sum} and was stored, but a number cannot represent it; add a BigInt to get a BigInt`);
}
