/** CA files. The library and the command line must accept the same ones. */

import assert from 'node:assert/strict';
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'node:test';
import { promisify } from 'node:util';

import { Client, InvalidRequest } from 'annulus-client';

import { Fake, problem } from './fake.js';
import { binary } from './processes.js';
import { LIMIT } from './waiting.js';

const skip = /^OpenSSL [3-9]/.test(String(spawnSync('openssl', ['version']).stdout)) ? false : 'this test needs OpenSSL 3';
const AUTHORITY = ['keyUsage=keyCertSign'];
const MEMBER = ['basicConstraints=CA:FALSE', 'subjectAltName=IP:127.0.0.1'];

/**
 * The name, the issuer and the extensions of each certificate. Its subject is the name up to a dot.
 * @type {[string, string, string[]][]}
 */
const CERTIFICATES = [
  ['root', '', AUTHORITY],
  ['ca', 'root', AUTHORITY],
  ['sibling', 'root', AUTHORITY],
  ['member', 'ca', MEMBER],
  ['of-sibling', 'sibling', MEMBER],
  ['ca.fake', '', AUTHORITY],
  ['of-fake', 'ca.fake', [...MEMBER, 'authorityKeyIdentifier=none']],
  ['of-member', 'member', MEMBER],
  ['other-host', 'ca', ['basicConstraints=CA:FALSE', 'subjectAltName=DNS:other.example']],
  ['only-client', 'ca', [...MEMBER, 'extendedKeyUsage=clientAuth']],
];

/**
 * Returns the description, the CA file and the server's chain of each case, and whether a client must connect.
 * @param {(name: string) => string} pem
 * @returns {[string, string, string[], boolean][]}
 */
function cases(pem) {
  const ca = pem('ca');
  return [
    ['an intermediate CA alone', ca, ['member'], true],
    ['an intermediate CA and a complete chain', ca, ['member', 'ca', 'root'], true],
    ['a root', pem('root'), ['member', 'ca'], true],
    ['a bundle', pem('sibling') + ca, ['member'], true],
    ['CRLF and a byte order mark', `\ufeff${ca.replaceAll('\n', '\r\n')}`, ['member'], true],
    ['text around the blocks', `subject=ca\n${pem('sibling')}\n# é\n${ca}end`, ['member'], true],
    ['one line of base64', ca.replace(/([^-])\n(?=[^-])/g, '$1'), ['member'], true],
    ['another CA of the same root', ca, ['of-sibling', 'sibling', 'root'], false],
    ['another CA with the same name', ca, ['of-fake'], false],
    ['an issuer that is no CA', ca, ['of-member', 'member'], false],
    ['another host', ca, ['other-host'], false],
    ['a certificate for clients', ca, ['only-client'], false],
    ['a block that is commented out', `${pem('sibling')}# ${ca}`, ['member'], false],
    ['a truncated block', ca + pem('sibling').slice(0, 200), ['member'], false],
    ['no certificate', 'text', ['member'], false],
  ];
}

/** @param {string} folder */
function issueCertificates(folder) {
  for (const [name, issuer, extensions] of CERTIFICATES) {
    const words = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ${name}.key -out ${name}.crt`.split(' ');
    words.push('-subj', `/CN=${name.split('.')[0]}`);
    if (issuer) words.push('-CA', `${issuer}.crt`, '-CAkey', `${issuer}.key`);
    execFileSync('openssl', [...words, ...extensions.flatMap((extension) => ['-addext', extension])], { cwd: folder, stdio: 'pipe' });
  }
}

/** @type {Record<string, (endpoint: string, ca: string) => Promise<unknown>>} */
const CLIENTS = {
  library: (endpoint, ca) => assert.rejects(async () => new Client(endpoint, { ca, timeoutMs: LIMIT.timeout }).get('a'), InvalidRequest),
  'command line': (endpoint, ca) => {
    const env = { ANNULUS_ENDPOINT: `https://${endpoint}`, ANNULUS_CA: ca };
    return assert.rejects(promisify(execFile)(binary, ['get', 'a', '--timeout', '1s'], { env }));
  },
};

test('a CA file vouches for exactly the certificates below it', { timeout: 180_000, skip }, async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'annulus-'));
  t.after(() => rmSync(folder, { recursive: true }));
  issueCertificates(folder);
  const pem = (/** @type {string} */ name) => readFileSync(join(folder, `${name}.crt`), 'utf8');
  for (const [client, connect] of Object.entries(CLIENTS)) {
    await t.test(client, { skip: client !== 'library' && !binary }, async (t) => {
      for (const [name, content, chain, isAccepted] of cases(pem)) {
        const tls = { cert: chain.map(pem).join(''), key: readFileSync(join(folder, `${chain[0]}.key`)) };
        const fake = await new Fake([problem(403, 'forbidden')], tls).listen(t);
        writeFileSync(join(folder, 'file'), content);
        await connect(fake.endpoint, join(folder, 'file'));
        assert.equal(fake.received.length > 0, isAccepted, name);
      }
    });
  }
});
