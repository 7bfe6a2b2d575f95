/** The requests of puts and deletes, shared by single calls and batches. */
export type Data = import('./wire.js').Data;
export type Request = import('./retry.js').Request;
/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./retry.js').Request} Request */
/** The checks of the options of a delete. */
export declare const DELETE_CHECKS: {
    ifVersion: import("./arguments.js").Check;
};
/** The checks of `PutOptions`. */
export declare const PUT_CHECKS: {
    ifVersion: import("./arguments.js").Check;
    ttlMs: import("./arguments.js").Check;
    ifAbsent: import("./arguments.js").Check;
};
/**
 * Returns the request of a put.
 * @param {Data} key
 * @param {Data} value
 * @param {import('./writes.js').PutOptions} options
 * @returns {Request}
 */
export declare function putRequest(key: Data, value: Data, { ttlMs, ifVersion, ifAbsent }: import('./writes.js').PutOptions): Request;
/**
 * Returns the request of a delete.
 * @param {Data} key
 * @param {{ ifVersion?: number }} options
 */
export declare function deleteRequest(key: Data, { ifVersion }: {
    ifVersion?: number;
}): import("./retry.js").Request;
/**
 * Returns the result of a delete.
 * @param {import('./transport.js').Response} response
 */
export declare function hasExisted({ status }: import('./transport.js').Response): boolean;
