/**
 * Client of the distributed key-value store Annulus.
 *
 * ```js
 * import { Client } from 'annulus-client';
 *
 * const store = new Client('127.0.0.1:7070', '127.0.0.1:7071');
 * await store.put('greeting', 'hello', { ttlMs: 30_000 });
 * console.log((await store.get('greeting'))?.text);
 * ```
 * @module
 */
export { Client } from './client.js';
export { AccessDenied, AnnulusError, ConditionFailed, InvalidRequest, LockHeld, LockLost, OutcomeUnknown, Unavailable } from './errors.js';
export { Lock } from './lock.js';
export { Outcome, Transaction } from './transaction.js';
export { Item } from './wire.js';
export type ClientOptions = import('./client.js').ClientOptions;
export type CredentialOptions = import('./credentials.js').CredentialOptions;
export type CallOptions = import('./calls.js').CallOptions;
export type LockOptions = import('./lock.js').LockOptions;
export type PutOptions = import('./writes.js').PutOptions;
export type Data = import('./wire.js').Data;
/** @typedef {import('./client.js').ClientOptions} ClientOptions */
/** @typedef {import('./credentials.js').CredentialOptions} CredentialOptions */
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./lock.js').LockOptions} LockOptions */
/** @typedef {import('./writes.js').PutOptions} PutOptions */
/** @typedef {import('./wire.js').Data} Data */
