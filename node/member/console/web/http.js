// Requests to the member that served the page, with the user's token.

import { percentEncode } from './bytes.js';
import { parse } from './json.js';
import { requireSignIn, session } from './session.js';

/** @import { Bytes } from './bytes.js' */

/**
 * @typedef {object} Request
 * @property {string} [method]
 * @property {Record<string, Bytes | undefined>} [query]
 * @property {Record<string, string>} [headers]
 * @property {BodyInit} [body]
 * @property {AbortSignal} [signal]
 * @property {number[]} [also] Statuses that are no failure, apart from 2xx.
 * @property {number} [timeoutMs]
 */

const TIMEOUT_MS = 10_000;
/** Longest silence of a stream. Watches report their progress every five seconds. */
const SILENCE_MS = 15_000;
const MAX_LINE_LENGTH = 16 << 20;
const NO_RESPONSE = 'The member did not respond.';

/** A request that the member rejected, or that got no complete response. */
export class Failure extends Error {
  /** @param {number} status 0 without a response. @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }

  get isDenied() {
    return this.status === 403;
  }

  /** Whether a write may have been applied, as docs/guarantees.md#writes defines it. */
  get isUnknown() {
    return this.status === 0 || (this.status >= 500 && this.status !== 503 && this.status !== 507);
  }
}

/** @param {string} path @param {Request} request @param {AbortSignal} timeout */
async function start(path, { method, query = {}, headers, body, signal, also = [] }, timeout) {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value === undefined ? [] : [`${name}=${percentEncode(value)}`]));
  const { token, number } = session;
  const response = await fetch(`../${path}${pairs.length > 0 ? '?' : ''}${pairs.join('&')}`, {
    method,
    headers: { ...headers, ...(token ? { Authorization: `Bearer ${token}` } : {}) },
    body,
    signal: AbortSignal.any(signal ? [signal, timeout] : [timeout]),
    cache: 'no-store',
    redirect: 'error',
  });
  if (response.ok || also.includes(response.status)) return response;
  if (response.status === 401) requireSignIn(number);
  // A proxy can send an error that is not JSON.
  const problem = await response.json().catch(() => undefined);
  const detail = problem?.detail ?? problem?.message ?? problem?.error?.message ?? `the response has the status ${response.status}`;
  throw new Failure(response.status, sentence(String(detail).replace(/^etcdserver: (mvcc: )?/, '')));
}

/** @param {string} text */
function sentence(text) {
  return text.replace(/^[a-z]+ /, (word) => word[0].toUpperCase() + word.slice(1)).replace(/\.?$/, '.');
}

/** Sends a request, and reads the whole response. @param {string} path @param {Request} request @throws {Failure} */
export async function send(path, request) {
  try {
    const response = await start(path, request, AbortSignal.timeout(request.timeoutMs ?? TIMEOUT_MS));
    return { status: response.status, headers: response.headers, body: new Uint8Array(await response.arrayBuffer()) };
  } catch (error) {
    throw error instanceof Failure ? error : new Failure(0, NO_RESPONSE);
  }
}

/** Returns the JSON of a response. @param {string} path @param {Request} request @returns {Promise<any>} @throws {Failure} */
export async function json(path, request) {
  const { body } = await send(path, request);
  try {
    return parse(new TextDecoder().decode(body));
  } catch {
    throw new Failure(502, 'The response is not valid JSON.');
  }
}

/**
 * Reads with the default consistency. If the leaders are unavailable, it reads from any replica, and marks the result.
 * @template Result
 * @param {(isStale: boolean) => Promise<Result>} read
 * @returns {Promise<Result & {isStale: boolean}>}
 */
export async function currentOrStale(read) {
  try {
    return { ...(await read(false)), isStale: false };
  } catch (error) {
    if (!(error instanceof Failure) || (error.status !== 503 && error.status !== 504)) throw error;
    return { ...(await read(true).catch(() => Promise.reject(error))), isStale: true };
  }
}

/** The parameters of a read of `/v1` for `currentOrStale`. @param {boolean} isStale */
export function consistency(isStale) {
  return { timeout: '3s', consistency: isStale ? 'stale' : undefined };
}

/** Returns the lines of a response as they arrive. @param {string} path @param {Request} request @throws {Failure} */
export async function* lines(path, request) {
  const stop = new AbortController();
  let timer = setTimeout(() => stop.abort(), SILENCE_MS);
  try {
    const reader = (await start(path, request, stop.signal)).body?.getReader();
    const decoder = new TextDecoder();
    let rest = '';
    for (let chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
      clearTimeout(timer);
      timer = setTimeout(() => stop.abort(), SILENCE_MS);
      const parts = decoder.decode(chunk.value, { stream: true }).split('\n');
      parts[0] = rest + parts[0];
      rest = parts.pop() ?? '';
      if (rest.length > MAX_LINE_LENGTH) throw new Failure(502, 'An event is larger than 16 MiB.');
      yield* parts;
    }
  } catch (error) {
    throw error instanceof Failure ? error : new Failure(0, NO_RESPONSE);
  } finally {
    clearTimeout(timer);
    stop.abort();
  }
}
