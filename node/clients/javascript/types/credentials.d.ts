/** The CA bundle, the client certificate and the token, which are read again when their files change. Errors never contain the token. */
import tls from 'node:tls';
export type CredentialOptions = {
    /**
     * The CA bundle that verifies members. The default is `$ANNULUS_CA`, or else the root certificates of Node.js.
     */
    ca?: string;
    /**
     * The token that identifies this client. The default is `$ANNULUS_TOKEN_FILE`, unless `cert` is given.
     */
    tokenFile?: string;
    /**
     * The certificate that identifies this client. The default is `$ANNULUS_CERT`.
     */
    cert?: string;
    /**
     * The private key of `cert`. The default is `$ANNULUS_CERT_KEY`.
     */
    certKey?: string;
};
export type Credentials = {
    context?: () => tls.SecureContext;
    token?: () => string;
};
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
export declare function readCredentials(endpoints: string[], options: CredentialOptions): Credentials;
