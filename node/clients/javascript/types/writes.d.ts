/** Write operations, shared by clients and locks. A lock adds its fence. */
import { Batch } from './batch.js';
import { Transaction } from './transaction.js';
export type Data = import('./wire.js').Data;
export type CallOptions = import('./calls.js').CallOptions;
export type Request = import('./retry.js').Request;
export type Response = import('./transport.js').Response;
export type PutOptions = {
    /**
     * The time after which the key expires. Without it, the key does not expire. With `keep`, its expiry time stays.
     */
    ttlMs?: number | 'keep';
    /**
     * The version that the key must have. 0 means that it does not exist.
     */
    ifVersion?: number;
    /**
     * Whether the key must not exist.
     */
    ifAbsent?: boolean;
};
/**
 * Operations that write.
 *
 * Each retries after member failures and lost responses, and writes only once.
 */
export declare class Writes {
    #private;
    /**
     * Writes a key and returns its new version.
     *
     * Throws `ConditionFailed` if the key has a different version than `ifVersion`, or exists despite `ifAbsent`.
     * @param {Data} key
     * @param {Data} value
     * @param {PutOptions & CallOptions} [options]
     * @returns {Promise<number>}
     */
    put(key: Data, value: Data, options?: PutOptions & CallOptions): Promise<number>;
    /**
     * Deletes a key and returns whether it existed.
     *
     * Throws `ConditionFailed` if the key has a different version than `ifVersion`.
     * @param {Data} key
     * @param {{ ifVersion?: number } & CallOptions} [options]
     * @returns {Promise<boolean>}
     */
    delete(key: Data, options?: {
        ifVersion?: number;
    } & CallOptions): Promise<boolean>;
    /**
     * Deletes all keys that begin with `prefix`, and returns how many there were.
     *
     * It deletes up to 1000 keys with each request, and `timeoutMs` applies to each. After an error, some of the keys can be deleted. The number
     * is too low if a response was lost.
     * @param {Data} prefix
     * @param {CallOptions} [options]
     * @returns {Promise<number>}
     */
    deletePrefix(prefix: Data, options?: CallOptions): Promise<number>;
    /**
     * Adds `by` to a number and returns the sum. `by` can be negative. If it is a `BigInt`, so is the sum.
     *
     * The value is a decimal number as text. A key that does not exist counts as 0. The expiry time stays. Throws `InvalidRequest` if the value is
     * not a whole number, or if the sum does not fit into 64 bits.
     * @template {number | bigint} [T=number]
     * @param {Data} key
     * @param {T} [by]
     * @param {CallOptions} [options]
     * @returns {Promise<T extends bigint ? bigint : number>}
     */
    increment<T extends number | bigint = number>(key: Data, by?: T, options?: CallOptions): Promise<T extends bigint ? bigint : number>;
    /**
     * Starts a transaction: operations that are applied atomically.
     *
     * The store runs transactions with the same `id` only once, within ten minutes. Choose one if a restarted program must be able to repeat the
     * transaction. It has 1 to 64 letters, digits and `._-`.
     * @param {string} [id]
     */
    transaction(id?: string): Transaction;
    /**
     * Starts a batch: any number of independent gets, puts and deletes, which share requests.
     *
     * It is not atomic, and its items run in any order.
     */
    batch(): Batch;
}
