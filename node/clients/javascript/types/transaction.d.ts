/** Transactions: conditions and operations that the store applies atomically. */
export type Data = import('./wire.js').Data;
export type CallOptions = import('./calls.js').CallOptions;
export type Operation = {
    name: 'put' | 'delete' | 'get' | 'increment';
    key: Uint8Array;
    fields: Record<string, any>;
    isBig?: boolean;
};
export type FailedCondition = {
    index: number;
    key?: string;
    lock?: string;
};
/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {{ name: 'put' | 'delete' | 'get' | 'increment', key: Uint8Array, fields: Record<string, any>, isBig?: boolean }} Operation */
/**
 * A condition that did not hold, with its `key` or the name of its `lock`. `index` counts the conditions in the order of their calls, from 0.
 * @typedef {{ index: number, key?: string, lock?: string }} FailedCondition
 */
/** The outcome of a transaction. */
export declare class Outcome {
    #private;
    /** Result of the conditions: whether all of them held, so that the operations ran. Otherwise those after `orElse` ran. */
    committed: boolean;
    /**
     * @param {boolean} committed
     * @param {any[] | null} results
     * @param {FailedCondition[]} [failedConditions]
     */
    constructor(committed: boolean, results: any[] | null, failedConditions?: FailedCondition[]);
    /**
     * The conditions that did not hold. The list is empty if the transaction has committed. It can also be empty after a retry, or with members of
     * an older release.
     * @returns {FailedCondition[]}
     */
    get failedConditions(): FailedCondition[];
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
    get results(): any[];
}
/**
 * Builds a transaction. Each method returns the transaction itself, and `run` sends it.
 *
 * The keys can be in different partitions. A key can be in one operation before and one after `orElse`.
 */
export declare class Transaction {
    #private;
    /**
     * Requires that the key has this value.
     * @param {Data} key
     * @param {Data} value
     */
    ifValue(key: Data, value: Data): this;
    /**
     * Requires that the key has this version. 0 means that it does not exist.
     * @param {Data} key
     * @param {number} version
     */
    ifVersion(key: Data, version: number): this;
    /**
     * Requires that the key exists.
     * @param {Data} key
     */
    ifExists(key: Data): this;
    /**
     * Requires that the key does not exist.
     * @param {Data} key
     */
    ifAbsent(key: Data): this;
    /**
     * Requires that this lock is held at the moment of the transaction.
     * @param {import('./lock.js').Lock} lock
     */
    ifLock(lock: import('./lock.js').Lock): this;
    /**
     * Writes a key, as `Client.put`.
     * @param {Data} key
     * @param {Data} value
     * @param {{ ttlMs?: number | 'keep' }} [options]
     */
    put(key: Data, value: Data, options?: {
        ttlMs?: number | 'keep';
    }): this;
    /**
     * Deletes a key, as `Client.delete`.
     * @param {Data} key
     */
    delete(key: Data): this;
    /**
     * Reads a key as it was before the transaction.
     * @param {Data} key
     */
    get(key: Data): this;
    /**
     * Adds to a number, as `Client.increment`.
     * @param {Data} key
     * @param {number | bigint} [by]
     */
    increment(key: Data, by?: number | bigint): this;
    /** Starts the operations that run if a condition does not hold. */
    orElse(): this;
    /**
     * Sends the transaction.
     *
     * A transaction that writes is applied once, however often it is run. So it can be run again after `OutcomeUnknown`.
     * @param {CallOptions} [options]
     * @returns {Promise<Outcome>}
     */
    run(options?: CallOptions): Promise<Outcome>;
}
