/** The CA bundle, the client certificate and the token, which are read again when their files change. Errors never contain the token. */

import { readFileSync, statSync } from 'node:fs';
import tls from 'node:tls';

import { readAuthorities } from './authorities.js';
import { InvalidRequest } from './errors.js';

/**
 * Paths of files. With any of them, all endpoints use TLS. An empty path turns off the default.
 * @typedef {object} CredentialOptions
 * @property {string} [ca] The CA bundle that verifies members. The default is `$ANNULUS_CA`, or else the root certificates of Node.js.
 * @property {string} [tokenFile] The token that identifies this client. The default is `$ANNULUS_TOKEN_FILE`, unless `cert` is given.
 * @property {string} [cert] The certificate that identifies this client. The default is `$ANNULUS_CERT`.
 * @property {string} [certKey] The private key of `cert`. The default is `$ANNULUS_CERT_KEY`.
 */

/**
 * Functions that return the current TLS settings and token. Plain HTTP has neither.
 * @typedef {{ context?: () => tls.SecureContext, token?: () => string }} Credentials
 */

/**
 * Reads the files for a client with these endpoints.
 * @param {string[]} endpoints
 * @param {CredentialOptions} options
 * @returns {Credentials}
 */
export function readCredentials(endpoints, options) {
  const { env } = process;
  // Members prefer a token, so one from the environment would replace the identity that the caller chose.
  const defaultTokenFile = options.cert ? '' : env.ANNULUS_TOKEN_FILE;
  const { ca = env.ANNULUS_CA, tokenFile = defaultTokenFile, cert = env.ANNULUS_CERT, certKey = env.ANNULUS_CERT_KEY } = options;
  if (Boolean(cert) !== Boolean(certKey)) throw new InvalidRequest('a client certificate needs both `cert` and `certKey`');
  if (!(ca || tokenFile || cert || endpoints.some((text) => text.startsWith('https://')))) return {};
  if (endpoints.some((text) => text.startsWith('http://'))) {
    throw new InvalidRequest('an http:// endpoint cannot be combined with a CA, credentials or https:// endpoints; use https://');
  }
  return {
    context: reloaded([ca, cert, certKey], () => readContext({ ca, cert, certKey })),
    token: tokenFile ? reloaded([tokenFile], () => readToken(tokenFile)) : undefined,
  };
}

/**
 * Calls `read` now, and returns a function that calls it again if a file has changed.
 * @template T
 * @param {(string | undefined)[]} paths
 * @param {() => T} read
 */
function reloaded(paths, read) {
  let loaded = { stamps: paths.map(stamp).join(), value: read() };
  return () => {
    const stamps = paths.map(stamp).join();
    try {
      if (stamps !== loaded.stamps) loaded = { stamps, value: read() };
    } catch {
      // During a rotation, a file can be missing or incomplete. The last valid value stays in use.
    }
    return loaded.value;
  };
}

/** @param {string | undefined} path */
function stamp(path) {
  if (!path) return '';
  try {
    const { ino, mtimeMs, size } = statSync(path);
    return `${ino} ${mtimeMs} ${size}`;
  } catch {
    return '';
  }
}

/**
 * Reads a file. The error leaves out the path, because the caller may have passed a token or a key in its place.
 * @param {string} name
 * @param {string} path
 */
function readFile(name, path) {
  try {
    return readFileSync(path);
  } catch (error) {
    throw new InvalidRequest(`cannot read the ${name} file: ${/** @type {NodeJS.ErrnoException} */ (error).code}`);
  }
}

/** @param {string} path */
function readToken(path) {
  const token = readFile('token', path).toString().trim();
  if (!/^[!-~]+$/.test(token)) throw new InvalidRequest(`the token file ${path} must contain one line of ASCII characters without spaces`);
  return token;
}

/** @param {CredentialOptions} paths */
function readContext({ ca, cert, certKey }) {
  const bundle = ca ? readAuthorities(readFile('CA', ca), ca) : undefined;
  const identity = cert && certKey ? { cert: readFile('certificate', cert), key: readFile('key', certKey) } : {};
  try {
    return tls.createSecureContext({ ca: bundle, ...identity, minVersion: 'TLSv1.2' });
  } catch (cause) {
    throw new InvalidRequest(`cannot read the client certificate ${cert} and its key: ${cause}`, { cause });
  }
}
