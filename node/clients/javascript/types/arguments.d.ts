/**
 * Checks the arguments of public functions, before anything is sent.
 *
 * A wrong type, an unknown option or an extra argument is a `TypeError`. A value that is out of range is an `InvalidRequest`. An option that is
 * `undefined` counts as absent.
 */
export type Check = (value: any, name: string) => void;
/**
 * A function that throws if a value is wrong. `name` is the name of the argument, for the message.
 * @typedef {(value: any, name: string) => void} Check
 */
/**
 * Returns the type of a value for a message. It leaves out text, which could be a secret.
 * @param {unknown} value
 */
export declare function describe(value: unknown): string;
/**
 * Returns a check that also accepts one special value.
 * @param {unknown} special
 * @param {Check} check
 * @returns {Check}
 */
export declare function either(special: unknown, check: Check): Check;
/**
 * Returns a check for text of a certain form.
 * @param {string} expected
 * @param {RegExp} pattern
 * @returns {Check}
 */
export declare function matching(expected: string, pattern: RegExp): Check;
/**
 * Returns whether a value can hold options. An array, a `Map`, a `URL` or a signal cannot.
 * @param {unknown} value
 */
export declare function isOptions(value: unknown): boolean;
/** The checks of single values. */
export declare const is: {
    text: Check;
    data: Check;
    array: Check;
    flag: Check;
    function: Check;
    lock: Check;
    signal: Check;
    integer: Check;
    version: Check;
    duration: Check;
    wait: Check;
    timeout: Check;
};
/** The checks of `CallOptions`. */
export declare const CALL_OPTIONS: {
    timeoutMs: Check;
    signal: Check;
};
/**
 * Checks the number of arguments of a function. If it has `options`, they are its last parameter.
 * @param {string} name
 * @param {ArrayLike<unknown>} given
 * @param {number} count
 * @param {Record<string, Check>} [options]
 */
export declare function checkCall(name: string, given: ArrayLike<unknown>, count: number, options?: Record<string, Check>): void;
/**
 * Checks the options of a function.
 * @param {string} name
 * @param {any} options
 * @param {Record<string, Check>} checks
 */
export declare function checkOptions(name: string, options: any, checks: Record<string, Check>): void;
