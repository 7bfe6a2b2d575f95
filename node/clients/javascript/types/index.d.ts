/**
 * Client of the distributed key-value store Annulus.
 *
 * ```js
 * import { Client } from 'annulus-client';
 *
 * const store = new Client('127.0.0.1:7070');
 * await store.put('greeting', 'hello', { ttlMs: 30_000 });
 * console.log((await store.get('greeting'))?.text);
 * ```
 * @module
 */
export { Batch } from './batch.js';
export { Client } from './client.js';
export { AccessDenied, AnnulusError, ConditionFailed, InvalidRequest, LockHeld, LockLost, OutcomeUnknown, Unavailable } from './errors.js';
export { isOutcomeUnknown } from './errors.js';
export { Lock } from './lock.js';
export { Moment } from './moment.js';
export { Outcome, Transaction } from './transaction.js';
export { Watch } from './watch.js';
export { Item } from './wire.js';
export type BatchResult = import('./batch.js').BatchResult;
export type ClientOptions = import('./settings.js').ClientOptions;
export type CredentialOptions = import('./credentials.js').CredentialOptions;
export type CallOptions = import('./calls.js').CallOptions;
export type LockOptions = import('./lock.js').LockOptions;
export type PutOptions = import('./writes.js').PutOptions;
export type ScanOptions = import('./reads.js').ScanOptions;
export type FailedCondition = import('./transaction.js').FailedCondition;
export type WatchOptions = import('./watch.js').WatchOptions;
export type WatchEvent = import('./events.js').WatchEvent;
export type PutEvent = import('./events.js').PutEvent;
export type DeleteEvent = import('./events.js').DeleteEvent;
export type LockEvent = import('./events.js').LockEvent;
export type ProgressEvent = import('./events.js').ProgressEvent;
export type ResetEvent = import('./events.js').ResetEvent;
export type Holder = import('./events.js').Holder;
export type Data = import('./wire.js').Data;
/** @typedef {import('./batch.js').BatchResult} BatchResult */
/** @typedef {import('./settings.js').ClientOptions} ClientOptions */
/** @typedef {import('./credentials.js').CredentialOptions} CredentialOptions */
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./lock.js').LockOptions} LockOptions */
/** @typedef {import('./writes.js').PutOptions} PutOptions */
/** @typedef {import('./reads.js').ScanOptions} ScanOptions */
/** @typedef {import('./transaction.js').FailedCondition} FailedCondition */
/** @typedef {import('./watch.js').WatchOptions} WatchOptions */
/** @typedef {import('./events.js').WatchEvent} WatchEvent */
/** @typedef {import('./events.js').PutEvent} PutEvent */
/** @typedef {import('./events.js').DeleteEvent} DeleteEvent */
/** @typedef {import('./events.js').LockEvent} LockEvent */
/** @typedef {import('./events.js').ProgressEvent} ProgressEvent */
/** @typedef {import('./events.js').ResetEvent} ResetEvent */
/** @typedef {import('./events.js').Holder} Holder */
/** @typedef {import('./wire.js').Data} Data */
