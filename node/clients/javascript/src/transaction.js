/** Transactions: conditions and operations that the store applies atomically. */

import { CALL_OPTIONS, checkCall, either, is } from './arguments.js';
import { randomName } from './calls.js';
import { OutcomeUnknown } from './errors.js';
import { Item, pack, readName, toKey, toText, unpack, whole } from './wire.js';

/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {{ name: 'put' | 'delete' | 'get' | 'increment', key: Uint8Array, fields: Record<string, any>, isBig?: boolean }} Operation */

/**
 * A condition that did not hold, with its `key` or the name of its `lock`. `index` counts the conditions in the order of their calls, from 0.
 * @typedef {{ index: number, key?: string, lock?: string }} FailedCondition
 */

/** The outcome of a transaction. */
export class Outcome {
  #results;
  #failedConditions;

  /**
   * @param {boolean} committed
   * @param {any[] | null} results
   * @param {FailedCondition[]} [failedConditions]
   */
  constructor(committed, results, failedConditions = []) {
    /** Result of the conditions: whether all of them held, so that the operations ran. Otherwise those after `orElse` ran. */
    this.committed = committed;
    this.#results = results;
    this.#failedConditions = failedConditions;
  }

  /**
   * The conditions that did not hold. The list is empty if the transaction has committed. It can also be empty after a retry, or with members of
   * an older release.
   * @returns {FailedCondition[]}
   */
  get failedConditions() {
    return this.#failedConditions;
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

  /**
   * Shows the private fields in `console.log`.
   * @internal
   */
  [Symbol.for('nodejs.util.inspect.custom')]() {
    return { committed: this.committed, results: this.#results, failedConditions: this.#failedConditions };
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
  #newId = generateId();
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
    checkCall('ifValue', arguments, 2);
    return this.#if(key, pack('value', value));
  }

  /**
   * Requires that the key has this version. 0 means that it does not exist.
   * @param {Data} key
   * @param {number} version
   */
  ifVersion(key, version) {
    checkCall('ifVersion', arguments, 2);
    is.version(version, 'the version');
    return this.#if(key, version === 0 ? { exists: false } : { version });
  }

  /**
   * Requires that the key exists.
   * @param {Data} key
   */
  ifExists(key) {
    checkCall('ifExists', arguments, 1);
    return this.#if(key, { exists: true });
  }

  /**
   * Requires that the key does not exist.
   * @param {Data} key
   */
  ifAbsent(key) {
    checkCall('ifAbsent', arguments, 1);
    return this.#if(key, { exists: false });
  }

  /**
   * Requires that this lock is held at the moment of the transaction.
   * @param {import('./lock.js').Lock} lock
   */
  ifLock(lock) {
    checkCall('ifLock', arguments, 1);
    is.lock(lock, 'the argument of `ifLock`');
    this.#conditions.push({ ...pack('lock', lock.name), token: lock.token });
    return this;
  }

  /**
   * Writes a key, as `Client.put`.
   * @param {Data} key
   * @param {Data} value
   * @param {{ ttlMs?: number | 'keep' }} [options]
   */
  put(key, value, options = {}) {
    checkCall('put', arguments, 3, { ttlMs: either('keep', is.duration) });
    const { ttlMs } = options;
    const time = ttlMs === undefined ? {} : ttlMs === 'keep' ? { ttl: 'keep' } : { ttl_ms: Math.ceil(ttlMs) };
    return this.#do({ name: 'put', key, fields: { ...pack('value', value), ...time } });
  }

  /**
   * Deletes a key, as `Client.delete`.
   * @param {Data} key
   */
  delete(key) {
    checkCall('delete', arguments, 1);
    return this.#do({ name: 'delete', key, fields: {} });
  }

  /**
   * Reads a key as it was before the transaction.
   * @param {Data} key
   */
  get(key) {
    checkCall('get', arguments, 1);
    return this.#do({ name: 'get', key, fields: {} });
  }

  /**
   * Adds to a number, as `Client.increment`.
   * @param {Data} key
   * @param {number | bigint} [by]
   */
  increment(key, by = 1) {
    checkCall('increment', arguments, 2);
    is.integer(typeof by === 'bigint' ? Number(by) : by, '`by`');
    return this.#do({ name: 'increment', key, fields: { by: Number(by) }, isBig: typeof by === 'bigint' });
  }

  /** Starts the operations that run if a condition does not hold. */
  orElse() {
    checkCall('orElse', arguments, 0);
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
    checkCall('run', arguments, 1, CALL_OPTIONS);
    const all = [...this.#then, ...this.#else];
    const writes = all.some(({ name }) => name !== 'get');
    /** @param {Operation[]} operations */
    const steps = (operations) => operations.map(({ name, key, fields }) => ({ [name]: { ...pack('key', key), ...fields } }));
    const parts = { if: this.#conditions, then: steps(this.#then), else: steps(this.#else) };
    const body = JSON.stringify({
      id: this.#id ?? (writes ? this.#newId : undefined),
      ...Object.fromEntries(Object.entries(parts).filter(([, part]) => part.length > 0)),
    });
    /** @type {import('./retry.js').Request} */
    const request = { method: 'POST', path: '/v1/txn', key: all[0]?.key, effect: writes ? 'transaction' : 'read', body };
    const { committed, results, failed } = await this.#store._call(request, (response) => this.#read(response), options);
    return new Outcome(committed, results && results.map((result) => result()), failed);
  }

  /**
   * @param {Data} key
   * @param {Record<string, any>} condition
   */
  #if(key, condition) {
    this.#conditions.push({ ...pack('key', toKey(key)), ...condition });
    return this;
  }

  /** @param {Omit<Operation, 'key'> & { key: Data }} operation */
  #do(operation) {
    this.#branch.push({ ...operation, key: toKey(operation.key) });
    return this;
  }

  /** @param {import('./transport.js').Response} response */
  #read(response) {
    const { committed, results, failed_conditions: conditions } = JSON.parse(response.body.toString());
    if (typeof committed !== 'boolean') throw new Error('`committed` is neither true nor false');
    const operations = committed ? this.#then : this.#else;
    const failed = (conditions ?? []).map(readFailedCondition);
    if (results === null) return { committed, failed, results: operations.length === 0 ? [] : null };
    if (results.length !== operations.length) throw new Error('the number of results is not that of the operations');
    return { committed, failed, results: operations.map((operation, place) => readResult(operation, results[place])) };
  }
}

/**
 * @param {Record<string, any>} fields
 * @returns {FailedCondition}
 */
function readFailedCondition(fields) {
  const named = ['key', 'lock'].filter((field) => unpack(field, fields)).map((field) => [field, readName(field, fields)]);
  return { index: whole(fields.index), ...Object.fromEntries(named) };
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
  const item = new Item(toText(key), unpack('value', result) ?? new Uint8Array(), version, null);
  return () => item;
}

/** @param {bigint} sum */
function toNumber(sum) {
  const number = Number(sum);
  if (Number.isSafeInteger(number)) return number;
  throw new RangeError(`the sum is ${sum} and was stored, but a number cannot represent it; add a BigInt to get a BigInt`);
}

/** Returns an id that starts with the time, so that the store keeps recent outcomes together. */
function generateId() {
  const seconds = (Date.now() / 1000) >>> 0;
  return `txn-${seconds.toString(16).padStart(8, '0')}${randomName().slice(8)}`;
}
