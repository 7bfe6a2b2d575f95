/** Batches: independent gets, puts and deletes that share requests. */
export type Data = import('./wire.js').Data;
export type BatchResult = import('./wire.js').Item | null | number | boolean | import('./errors.js').AnnulusError;
/** @typedef {import('./wire.js').Data} Data */
/**
 * The result of an item: an `Item` or `null` for a get, the version for a put, whether the key existed for a delete, or an error.
 * @typedef {import('./wire.js').Item | null | number | boolean | import('./errors.js').AnnulusError} BatchResult
 */
/** Builds a batch. Each method returns the batch itself, and `run` sends it. */
export declare class Batch {
    #private;
    /**
     * Reads a key, as `Client.get`.
     * @param {Data} key
     */
    get(key: Data): this;
    /**
     * Writes a key, as `Client.put`.
     * @param {Data} key
     * @param {Data} value
     * @param {import('./writes.js').PutOptions} [options]
     */
    put(key: Data, value: Data, options?: import('./writes.js').PutOptions): this;
    /**
     * Deletes a key, as `Client.delete`.
     * @param {Data} key
     * @param {{ ifVersion?: number }} [options]
     */
    delete(key: Data, options?: {
        ifVersion?: number;
    }): this;
    /**
     * Sends the items, and returns a result for each, in their order.
     *
     * A result is what the method of the same name of `Client` returns, or the `AnnulusError` that it throws. `timeoutMs` applies to each item. If no
     * item gets a result from the store for that time, the remaining ones are not sent, and get `Unavailable`. `signal` ends the whole batch.
     *
     * Each write is applied once. Another `run` makes new writes.
     * @param {import('./calls.js').CallOptions} [options]
     * @returns {Promise<BatchResult[]>}
     */
    run(options?: import('./calls.js').CallOptions): Promise<BatchResult[]>;
}
