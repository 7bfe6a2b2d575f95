/** The meaning of a response: a result, a reason to retry, or an error. */

import { AccessDenied, AnnulusError, ConditionFailed, InvalidRequest, LockHeld, LockLost } from './errors.js';
import { FailedAttempt } from './retry.js';

/** @typedef {import('./transport.js').Response} Response */

/** Problems that a member reports before it looks for an earlier attempt. */
const DENIALS = ['unauthenticated', 'forbidden', 'tls-disabled', 'tls-required'];

/**
 * Returns the result of a response. Throws `FailedAttempt` if the request must be retried, otherwise the error that it describes.
 * @template T
 * @param {Response} response
 * @param {(response: Response) => T} read
 */
export function readResponse(response, read) {
  const { status } = response;
  const error = status >= 400 ? refusal(response) : null;
  if (error) {
    if ([408, 429, 503, 507].includes(status) || error.problem === 'txn-conflict') {
      throw new FailedAttempt(error.message, { isNotPrimary: isNotPrimary(error), pauseMs: requestedPauseMs(response) });
    }
    if (status >= 500) throw new FailedAttempt(error.message, { isUnknown: true });
    if (error.problem !== 'key-not-found') throw error;
  }
  try {
    return read(response);
  } catch (error) {
    if (error instanceof AnnulusError || error instanceof FailedAttempt) throw error;
    throw new FailedAttempt(`the response is not from an Annulus member (HTTP status ${status})`, { isUnknown: true });
  }
}

/**
 * Returns whether only another store can serve the request.
 * @param {AnnulusError} error
 */
export function isNotPrimary({ problem }) {
  return problem === 'not-primary' || problem === 'standby';
}

/**
 * Returns the time in `Retry-After`, or 0.
 * @param {Response} response
 */
export function requestedPauseMs({ headers }) {
  return 1000 * Number(/^[0-9]+$/.exec(headers['retry-after'] ?? '')?.[0] ?? 0);
}

/**
 * Returns the error that a response describes.
 * @param {Response} response
 */
export function refusal({ status, headers, body }) {
  let problem;
  try {
    problem = JSON.parse(body.toString());
  } catch {
    // The text below quotes it.
  }
  if (typeof problem?.type !== 'string') {
    // The error page of a proxy can quote the token.
    if (status === 401 || status === 403) return new AccessDenied(`access was denied (HTTP status ${status})`);
    const text = body.toString('utf8', 0, 200).trim();
    return new InvalidRequest(`not a response from an Annulus member (HTTP status ${status}): ${text}`);
  }
  return problemError(status, problem, headers.etag);
}

/**
 * Returns the error for an `application/problem+json`.
 * @param {number} status
 * @param {Record<string, any>} details
 * @param {string} [tag]
 */
export function problemError(status, details, tag = '') {
  const problem = String(details.type).split('/').at(-1) ?? '';
  const text = String(details.detail || details.title || problem);
  if (status === 412) {
    const failed = new ConditionFailed(text, { problem, details });
    failed.version = /^"[0-9]+"$/.test(tag) ? Number(tag.slice(1, -1)) : null;
    return failed;
  }
  if (problem === 'lock-held') {
    const held = new LockHeld(text, { problem, details });
    const { owner = '', description = '', token = 0 } = details.holder ?? {};
    held.holder = details.holder ? { owner, description, token } : null;
    return held;
  }
  if (DENIALS.includes(problem)) return new AccessDenied(text, { problem, details });
  if (problem === 'lock-not-held' || problem === 'stale-token') return new LockLost(text, { problem, details });
  return new InvalidRequest(text, { problem, details });
}
