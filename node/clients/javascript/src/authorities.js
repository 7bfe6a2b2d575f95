/**
 * Reads a CA file. As for the command line, each certificate in it is trusted, also an intermediate CA without its root.
 *
 * By default, OpenSSL accepts only a chain that ends with a self-signed certificate, and older versions of Node.js have no option that changes
 * this. But a chain can also end with a certificate that has explicit trust settings, as `openssl x509 -addtrust serverAuth` writes them. This
 * module adds these settings, so OpenSSL still does the whole verification.
 */

import { X509Certificate } from 'node:crypto';

import { InvalidRequest } from './errors.js';

/** DER of the trust settings: SEQUENCE { SEQUENCE { the object identifier of serverAuth } }. */
const TRUSTED_FOR_SERVERS = Buffer.from('300c300a06082b06010505070301', 'hex');
/** A block begins at the start of a line. If it is truncated, the match ends before the next block. */
const BLOCK = /^-----BEGIN (X509 |TRUSTED )?CERTIFICATE-----([^-]*)(-----END \1CERTIFICATE-----)?/gm;

/**
 * Returns the certificates of a CA file, in the form for the option `ca` of Node.js.
 * @param {Buffer} content
 * @param {string} path
 */
export function readAuthorities(content, path) {
  const blocks = [...content.toString().replace(/^\ufeff/, '').matchAll(BLOCK)];
  if (blocks.length === 0) throw new InvalidRequest(`the CA file ${path} has no line \`-----BEGIN CERTIFICATE-----\`; it must be PEM`);
  return blocks.map(([, kind, base64, end]) => {
    const der = Buffer.from(base64, 'base64');
    const certificate = end && parse(der);
    if (!certificate) throw new InvalidRequest(`a certificate in the CA file ${path} is truncated or damaged`);
    const trusted = kind === 'TRUSTED ' ? der : Buffer.concat([certificate.raw, TRUSTED_FOR_SERVERS]);
    const lines = trusted.toString('base64').replace(/.{1,64}/g, '$&\n');
    return `-----BEGIN TRUSTED CERTIFICATE-----\n${lines}-----END TRUSTED CERTIFICATE-----\n`;
  });
}

/** @param {Buffer} der */
function parse(der) {
  try {
    return new X509Certificate(der);
  } catch {
    return null;
  }
}
