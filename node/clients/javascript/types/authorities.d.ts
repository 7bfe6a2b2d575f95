/**
 * Reads a CA file. As for the command line, each certificate in it is trusted, also an intermediate CA without its root.
 *
 * By default, OpenSSL accepts only a chain that ends with a self-signed certificate, and older versions of Node.js have no option that changes
 * this. But a chain can also end with a certificate that has explicit trust settings, as `openssl x509 -addtrust serverAuth` writes them. This
 * module adds these settings, so OpenSSL still does the whole verification.
 */
/**
 * Returns the certificates of a CA file, in the form for the option `ca` of Node.js.
 * @param {Buffer} content
 * @param {string} path
 */
export declare function readAuthorities(content: Buffer, path: string): string[];
