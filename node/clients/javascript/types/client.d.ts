/** The client of a store. */
import { Lock } from './lock.js';
import { Moment } from './moment.js';
import { Watch } from './watch.js';
import { Writes } from './writes.js';
export type CallOptions = import('./calls.js').CallOptions;
export type CredentialOptions = import('./credentials.js').CredentialOptions;
export type LockOptions = import('./lock.js').LockOptions;
export type ScanOptions = import('./reads.js').ScanOptions;
export type Request = import('./retry.js').Request;
export type ClientOptions = import('./settings.js').ClientOptions;
export type Response = import('./transport.js').Response;
export type WatchOptions = import('./watch.js').WatchOptions;
export type Data = import('./wire.js').Data;
export type Item = import('./wire.js').Item;
/** @typedef {import('./calls.js').CallOptions} CallOptions */
/** @typedef {import('./credentials.js').CredentialOptions} CredentialOptions */
/** @typedef {import('./lock.js').LockOptions} LockOptions */
/** @typedef {import('./reads.js').ScanOptions} ScanOptions */
/** @typedef {import('./retry.js').Request} Request */
/** @typedef {import('./settings.js').ClientOptions} ClientOptions */
/** @typedef {import('./transport.js').Response} Response */
/** @typedef {import('./watch.js').WatchOptions} WatchOptions */
/** @typedef {import('./wire.js').Data} Data */
/** @typedef {import('./wire.js').Item} Item */
/** A client of one store. */
export declare class Client extends Writes {
    #private;
    /**
     * `endpoints` are addresses of members or of a sidecar, such as `127.0.0.1:7070`. Without any, `$ANNULUS_ENDPOINT` has them, separated by
     * commas, and the default is `127.0.0.1:7070`. One is enough, because the client finds the other members. With several, it can also start while
     * one is down. The last argument can be options. With an `https://` endpoint, all endpoints use TLS.
     * @param {...(string | (ClientOptions & CredentialOptions))} endpoints
     */
    constructor(...endpoints: (string | (ClientOptions & CredentialOptions))[]);
    /**
     * Returns a key with its value, or `null` if it does not exist.
     * @param {Data} key
     * @param {CallOptions} [options]
     * @returns {Promise<Item | null>}
     */
    get(key: Data, options?: CallOptions): Promise<Item | null>;
    /**
     * Yields the keys that begin with `prefix`, in the order of their bytes, with their values.
     *
     * `start` is the first key, or the next one if it does not exist. More keys are requested as needed, and `timeoutMs` applies to each request.
     * All keys are from one snapshot. With `snapshot: false`, each request reads at its own time, and a pause has no limit.
     * @param {Data} [prefix]
     * @param {ScanOptions} [options]
     * @returns {AsyncGenerator<Item, void, void>}
     */
    scan(prefix?: Data, options?: ScanOptions): AsyncGenerator<Item, void, void>;
    /**
     * Yields the keys that begin with `prefix` without their values. Otherwise it is like `scan`.
     * @param {Data} [prefix]
     * @param {ScanOptions} [options]
     * @returns {AsyncGenerator<string, void, void>}
     */
    keys(prefix?: Data, options?: ScanOptions): AsyncGenerator<string, void, void>;
    /**
     * Returns all keys that begin with `prefix`, like `scan`, and an `id`. A watch that starts `from` this id receives every later change.
     *
     * With more than 1000 keys, the watch can repeat changes that `items` already shows. The id is empty if the member has an older release.
     * @param {Data} [prefix]
     * @param {CallOptions} [options]
     * @returns {Promise<{ items: Item[], id: string }>}
     */
    list(prefix?: Data, options?: CallOptions): Promise<{
        items: Item[];
        id: string;
    }>;
    /**
     * Creates a snapshot that has all acknowledged writes, and each transaction completely or not at all.
     *
     * The store keeps it for `keepMs` (5 minutes by default, 24 hours at most), or until its `end`.
     * @param {{ keepMs?: number } & CallOptions} [options]
     * @returns {Promise<Moment>}
     */
    moment(options?: {
        keepMs?: number;
    } & CallOptions): Promise<Moment>;
    /**
     * Returns a moment that another client has created. It sends no request.
     * @param {string} id
     * @returns {Moment}
     */
    openMoment(id: string): Moment;
    /**
     * Starts a watch, and returns it when it is established. It then yields every later change, also if members fail.
     *
     * Read it with `for await`. It keeps a connection open until `break`, `close()` or `signal` ends it. A store with members of an older release
     * rejects it with an `InvalidRequest`, whose `problem` is `update-unfinished`.
     * @param {WatchOptions} [options]
     * @returns {Promise<Watch>}
     */
    watch(options?: WatchOptions): Promise<Watch>;
    /**
     * Yields all keys that begin with `prefix`: first as they are now, then after each change.
     *
     * It watches the prefix, and lists it after a change. Several changes can yield only their last state. While no watch works, it polls every
     * `intervalMs` (1 second by default). While the store is unavailable, it waits. It ends when `signal` is aborted or the client is closed.
     * @param {Data} prefix
     * @param {{ intervalMs?: number, signal?: AbortSignal }} [options]
     * @returns {AsyncGenerator<Map<string, Item>, void, void>}
     */
    follow(prefix: Data, options?: {
        intervalMs?: number;
        signal?: AbortSignal;
    }): AsyncGenerator<Map<string, Item>, void, void>;
    /**
     * Sets the remaining time of a key, without a new version. With `null`, the key no longer expires. Returns whether the key exists.
     * @param {Data} key
     * @param {{ ttlMs: number | null } & CallOptions} options
     * @returns {Promise<boolean>}
     */
    touch(key: Data, options: {
        ttlMs: number | null;
    } & CallOptions): Promise<boolean>;
    /**
     * Waits until a lock is held, and returns it. Keep a reference to it until its release, or use `withLock`.
     *
     * Throws `LockHeld` if another client still holds it when the wait is over.
     * @param {Data} name
     * @param {LockOptions} [options]
     * @returns {Promise<Lock>}
     */
    lock(name: Data, options?: LockOptions): Promise<Lock>;
    /**
     * Calls `work` while a lock is held, and releases the lock after it.
     *
     * Throws `LockLost` if `work` succeeds, but the lock was lost while it ran.
     * @template T
     * @param {Data} name
     * @param {LockOptions} options
     * @param {(lock: Lock) => T | Promise<T>} work
     * @returns {Promise<T>}
     */
    withLock<T>(name: Data, options: LockOptions, work: (lock: Lock) => T | Promise<T>): Promise<T>;
    /**
     * Ends the current waits and the discovery of members, and closes the idle connections.
     *
     * A wait for a lock throws an `AbortError`, and loops over watches and `follow` end. Other calls finish their attempt, but do not wait for a
     * retry. Locks stay held, and later calls still work. A client that is not closed does not keep the process running.
     */
    close(): void;
}
