/** Converts single requests into the items of `POST /v1/batch`, and its lines into single responses. */

import { pack, unpack, whole } from './wire.js';

/** A larger value gets its own request, so that it delays no other item. */
export const MAX_SHARED_BYTES = 16 * 1024;

/**
 * Returns the item that has the same effect as a get, a put or a delete. Its JSON has no fields that are `undefined`.
 * @param {import('./transport.js').Message & { key?: Uint8Array }} message
 * @returns {object}
 */
export function toItem({ method, path, headers, key = new Uint8Array(), body = new Uint8Array() }) {
  const { ttl, timeout } = Object.fromEntries(path.split('?')[1].split('&').map((parameter) => parameter.split('=')));
  const fields = {
    ...pack('key', key),
    ...(method === 'PUT' && pack('value', body)),
    ...(ttl === 'keep' ? { ttl } : { ttl_ms: numberIn(ttl) }),
    timeout_ms: numberIn(timeout),
    max_value_bytes: method === 'GET' ? MAX_SHARED_BYTES : undefined,
    if_version: numberIn(headers['If-Match']),
    if_exists: 'If-None-Match' in headers ? false : undefined,
    fence: headers['Annulus-Fence'],
    idempotency_key: headers['Idempotency-Key'],
    idempotency_age_ms: numberIn(headers['Idempotency-Age']),
  };
  return { [method.toLowerCase()]: fields };
}

/**
 * Returns the index of an item and its response, which is `null` if the value was omitted. Returns nothing if the line is invalid.
 * @param {string} line
 * @param {import('./clock.js').Instant} sent
 * @returns {{ index: number, response: import('./transport.js').Response | null } | undefined}
 */
export function readLine(line, sent) {
  try {
    const fields = JSON.parse(line);
    const { index, status, problem, leader, ttl_ms: ttlMs, retry_after_ms: pauseMs } = fields;
    if (fields.value_omitted) return { index: whole(index), response: null };
    const body = problem ? JSON.stringify(problem) : unpack('value', fields);
    if (body === null && status === 200) return undefined;
    const version = problem ? problem.current_version : fields.version;
    const headers = {
      etag: version === undefined ? undefined : `"${version}"`,
      'annulus-ttl': ttlMs === undefined ? undefined : `${ttlMs}ms`,
      'annulus-leader': leader,
      'retry-after': pauseMs === undefined ? undefined : String(Math.ceil(pauseMs / 1000)),
    };
    return { index: whole(index), response: { status: whole(status), headers, body: Buffer.from(body ?? ''), sent } };
  } catch {
    return undefined;
  }
}

/**
 * Returns the number in a text such as `30ms` or `"7"`.
 * @param {string | undefined} text
 */
function numberIn(text) {
  return text === undefined ? undefined : parseFloat(text.replace('"', ''));
}
