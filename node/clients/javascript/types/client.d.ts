/** The client of a store. */
import { Watch } from './watch.js';
import { Item } from './wire.js';
import { Writes } from './writes.js';
export type Data = import('./wire.js').Data;
export type CallOptions = import('./calls.js').CallOptions;
export type Request = import('./calls.js').Request;
export type CredentialOptions = import('./credentials.js').CredentialOptions;
export type Response = import('./transport.js').Response;
export type Lock = import('./lock.js').Lock;
export type LockOptions = import('./lock.js').LockOptions;
export type WatchOptions = import('./watch.js').WatchOptions;
export type Page = {
    items: Item[];
    cursor: string | null;
    id: string;
    tag?: string;
};
export type ClientOptions = {
    /**
     * The time that each call may take with all its retries, 10 seconds by default. Each method can set another one.
     */
    timeoutMs?: number;
    /**
     * Makes all writes depend on a lock that another process holds. It has the form of `Lock.fence` and of
     * `$ANNULUS_FENCE`, which `annulus lock` sets for its command. The store rejects `touch` then, because a remaining time cannot depend on a lock.
     */
    fence?: string;
};
/** A client of one store. */
export declare class Client extends Writes {
    #private;
    /**
     * `endpoints` are addresses of members or of a sidecar, such as `127.0.0.1:7070`. Without any, `$ANNULUS_ENDPOINT` has them, separated by
     * commas, and the default is `127.0.0.1:7070`. Name several members, so that the client continues when one is lost. The last argument can be
     * options. With an `https://` endpoint, all endpoints use TLS.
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
     * `start` is the first key, or the next one if it does not exist. Further keys are requested as needed, and `timeoutMs` applies to each request.
     * Keys that change during the scan can have their old or new value.
     * @param {Data} [prefix]
     * @param {{ start?: Data } & CallOptions} [options]
     * @returns {AsyncGenerator<Item, void, void>}
     */
    scan(prefix?: Data, options?: {
        start?: Data;
    } & CallOptions): AsyncGenerator<Item, void, void>;
    /**
     * Yields the keys that begin with `prefix` without their values. Otherwise it is like `scan`.
     * @param {Data} [prefix]
     * @param {{ start?: Data } & CallOptions} [options]
     * @returns {AsyncGenerator<string, void, void>}
     */
    keys(prefix?: Data, options?: {
        start?: Data;
    } & CallOptions): AsyncGenerator<string, void, void>;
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
     * It polls the store every `intervalMs` (1 second by default), and the store sends the keys only if something was changed. If several changes
     * happen between two requests, it yields the last state. While the store is unavailable, it waits. It ends when `signal` is aborted.
     * @param {Data} prefix
     * @param {{ intervalMs?: number, signal?: AbortSignal }} [options]
     * @returns {AsyncGenerator<Map<string, Item>, void, void>}
     */
    follow(prefix: Data, { intervalMs, signal }?: {
        intervalMs?: number;
        signal?: AbortSignal;
    }): AsyncGenerator<Map<string, Item>, void, void>;
    /**
     * Sets the remaining time of a key, without a new version. With `null`, the key no longer expires. Returns whether the key exists.
     * @param {Data} key
     * @param {{ ttlMs: number | null } & CallOptions} options
     * @returns {Promise<boolean>}
     */
    touch(key: Data, { ttlMs, ...options }: {
        ttlMs: number | null;
    } & CallOptions): Promise<boolean>;
    /**
     * Waits until a lock is held, and returns it. Release it at the end, or use `withLock`.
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
     * Closes the idle connections. Locks stay held, watches stay open, and later calls still work.
     *
     * Idle connections do not keep the process running.
     */
    close(): void;
}
