/**
 * Checks the arguments of public functions, before anything is sent.
 *
 * A wrong type, an unknown option or an extra argument is a `TypeError`. A value that is out of range is an `InvalidRequest`. An option that is
 * `undefined` counts as absent.
 */

import { InvalidRequest } from './errors.js';

/**
 * A function that throws if a value is wrong. `name` is the name of the argument, for the message.
 * @typedef {(value: any, name: string) => void} Check
 */

/**
 * Returns the type of a value for a message. It leaves out text, which could be a secret.
 * @param {unknown} value
 */
export function describe(value) {
  if (value === null || value === undefined) return String(value);
  const type = typeof value === 'object' ? Object.prototype.toString.call(value).slice('[object '.length, -1) : typeof value;
  return `${/^[aeio]/i.test(type) ? 'an' : 'a'} ${type}`;
}

/**
 * @param {string} expected
 * @param {(value: any) => boolean} hasType
 * @returns {Check}
 */
function ofType(expected, hasType) {
  return (value, name) => {
    if (!hasType(value)) throw new TypeError(`${name} must be ${expected}, not ${describe(value)}; nothing was changed`);
  };
}

/**
 * @param {string} expected
 * @param {(value: number) => boolean} isInRange
 * @returns {Check}
 */
function inRange(expected, isInRange) {
  const number = ofType(expected, (value) => typeof value === 'number');
  return (value, name) => {
    number(value, name);
    if (!isInRange(value)) throw new InvalidRequest(`${name} must be ${expected}, not ${value}; nothing was changed`);
  };
}

/**
 * Returns a check that also accepts one special value.
 * @param {unknown} special
 * @param {Check} check
 * @returns {Check}
 */
export function either(special, check) {
  return (value, name) => (value === special ? undefined : check(value, name));
}

/**
 * Returns a check for text of a certain form.
 * @param {string} expected
 * @param {RegExp} pattern
 * @returns {Check}
 */
export function matching(expected, pattern) {
  return (value, name) => {
    if (typeof value !== 'string' || !pattern.test(value)) throw new InvalidRequest(`${name} must be ${expected}; nothing was changed`);
  };
}

/**
 * Returns whether a value can hold options. An array, a `Map`, a `URL` or a signal cannot.
 * @param {unknown} value
 */
export function isOptions(value) {
  return describe(value) === 'an Object';
}

/** The checks of single values. */
export const is = {
  text: ofType('a string', (value) => typeof value === 'string'),
  data: ofType('a string or a Uint8Array', (value) => typeof value === 'string' || value instanceof Uint8Array),
  array: ofType('an array', Array.isArray),
  flag: either(null, ofType('true or false', (value) => typeof value === 'boolean')),
  function: ofType('a function', (value) => typeof value === 'function'),
  lock: ofType('a Lock', (value) => typeof value?.name === 'string' && Number.isInteger(value.token)),
  signal: either(null, ofType('an AbortSignal, such as `controller.signal`', (value) => typeof value?.throwIfAborted === 'function')),
  integer: inRange('a safe integer', Number.isSafeInteger),
  version: inRange('the version of an item, or 0', (value) => Number.isSafeInteger(value) && value >= 0),
  duration: inRange('a finite number of milliseconds, at least 0', (value) => Number.isFinite(value) && value >= 0),
  wait: inRange('a number of milliseconds, at least 0', (value) => value >= 0),
  timeout: inRange('a number of milliseconds above 0', (value) => value > 0),
};

/** The checks of `CallOptions`. */
export const CALL_OPTIONS = { timeoutMs: is.timeout, signal: is.signal };

/**
 * Checks the number of arguments of a function. If it has `options`, they are its last parameter.
 * @param {string} name
 * @param {ArrayLike<unknown>} given
 * @param {number} count
 * @param {Record<string, Check>} [options]
 */
export function checkCall(name, given, count, options) {
  if (Array.from(given).slice(count).some((extra) => extra !== undefined)) {
    throw new TypeError(`\`${name}\` has ${count} ${count === 1 ? 'parameter' : 'parameters'}, but got ${given.length}; nothing was changed`);
  }
  if (options) checkOptions(name, given[count - 1], options);
}

/**
 * Checks the options of a function.
 * @param {string} name
 * @param {any} options
 * @param {Record<string, Check>} checks
 */
export function checkOptions(name, options, checks) {
  if (options === undefined) return;
  const known = Object.keys(checks);
  if (!isOptions(options)) {
    throw new TypeError(`the options of \`${name}\` must be an object { ${known.join(', ')} }, not ${describe(options)}; nothing was changed`);
  }
  const unknown = Object.keys(options).find((option) => !known.includes(option));
  if (unknown !== undefined) throw new TypeError(`\`${name}\` has no option \`${unknown}\`; ${advice(unknown, known)}; nothing was changed`);
  for (const option of known) {
    if (options[option] !== undefined) checks[option](options[option], `the option \`${option}\` of \`${name}\``);
  }
}

/**
 * Returns the remedy for an unknown option.
 * @param {string} unknown
 * @param {string[]} known
 */
function advice(unknown, known) {
  /** @param {string} option */
  const stem = (option) => option.toLowerCase().replace(/[^a-z]/g, '').replace(/(ms|seconds|es|s)$/, '');
  const similar = known.find((option) => stem(option) === stem(unknown));
  return similar ? `use \`${similar}\`${similar.endsWith('Ms') ? ', in milliseconds' : ''}` : `its options are ${known.join(', ')}`;
}
