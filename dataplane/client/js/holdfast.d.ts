/// <reference lib="esnext.disposable" />

/**
 * A client of one cluster. It retries a failed request at other nodes, and all attempts of a write together are applied
 * at most once. A call that fails throws a HoldfastError, which tells whether a write may have been applied. A call
 * with an invalid argument, or an option that it does not take, throws a TypeError and sends nothing.
 */
export class Holdfast {
  /** @param nodes The URLs of the nodes, or of a load balancer. */
  constructor(nodes: readonly string[], tokenOrOptions?: Token | ClientOptions);

  /** Returns the value, or null if the key does not exist. */
  get(key: string, options?: Abortable): Promise<StoredValue | null>;

  /** Stores a value, and returns its ETag. */
  put(key: string, value: Value, options?: PutOptions & { ifMatch?: never; ifAbsent?: false }): Promise<string>;

  /** Stores a value on a condition. Returns its ETag, or null if the condition has failed. */
  put(key: string, value: Value, options?: PutOptions): Promise<string | null>;

  /** Changes when a value expires. Returns its new ETag, or null if the key is missing or the condition has failed. */
  setTTL(key: string, ttl: TTL, options?: WriteOptions): Promise<string | null>;

  /** Deletes a key, whether or not it exists. Returns false if the condition has failed. */
  delete(key: string, options?: WriteOptions): Promise<boolean>;

  /** Sends any request for one key. The statuses 304, 404 and 412 are returned instead of thrown. */
  request(method: "GET" | "HEAD" | "PUT" | "PATCH" | "DELETE", key: string, options?: RequestOptions): Promise<Response>;

  /** Yields all keys with a prefix and their values in byte order, fetching one page at a time. */
  list(prefix: string, options: ListOptions & { values: true }): AsyncGenerator<Item & Entry, void>;

  /** Yields all keys with a prefix in byte order, fetching one page at a time. */
  list(prefix: string, options?: ListOptions): AsyncGenerator<Item, void>;

  /**
   * Runs up to 1,000 operations on different keys, and returns their results in the same order. A batch is not atomic.
   * It retries the operations that were not applied, but never a write whose outcome is unknown. If an operation ends
   * with a status other than 200, 304, 404 or 412, the call throws a BatchError.
   */
  batch(operations: readonly BatchOperation[], options?: Abortable): Promise<BatchResult[]>;

  /** Atomically runs `then` if all checks pass, and `else` otherwise. */
  transact(transaction: Transaction, options?: Abortable & Idempotent): Promise<TransactionResult>;

  /**
   * Reads keys at one point in time, and atomically applies the writes that `compute` returns. If one of the keys has
   * changed in the meantime, it starts again, so `compute` must not have side effects. Returns false if `compute` has
   * returned no writes. If conflicts use up the client's timeout, it throws a Rejection with status 412.
   */
  update(keys: readonly string[], compute: Compute, options?: Abortable): Promise<boolean>;

  /** Waits until a key exists, and returns its value. */
  wait(key: string, etag?: undefined, options?: WatchOptions): Promise<StoredValue>;

  /**
   * Waits until a key's ETag differs from `etag`, or with "*" until the key is gone. Returns the new value, or null if
   * the key does not exist. A new TTL ends the wait too, unless `renewals` is false.
   */
  wait(key: string, etag: string | undefined, options?: WatchOptions): Promise<StoredValue | null>;

  /**
   * Yields the keys with a prefix, and then each change once. After a failure, the watch resumes at another node.
   * Discard all cached keys at each "resync"; the contents are complete again at "synced". Only that event and a later
   * bookmark without `behind` confirm that the contents were current when it was sent. The changes of a transaction
   * arrive one by one, so use `mirror` to keep a copy of the keys.
   */
  watch(prefix: string, options?: WatchOptions & { renewals?: false }): AsyncGenerator<WatchEvent, void>;

  /** Also yields the changes of TTLs, which give a key a new ETag. */
  watch(prefix: string, options: WatchOptions): AsyncGenerator<WatchEvent | RenewalEvent, void>;

  /**
   * Returns a copy of the keys with a prefix as soon as it is complete, and keeps it current until it is closed or the
   * signal is aborted. Throws if no node can supply the keys within the client's timeout.
   */
  mirror(prefix: string, options?: MirrorOptions): Promise<Mirror>;

  /**
   * Waits until it obtains a lock, and renews the lock until it is released. The signal limits only the wait. The lock
   * "report" uses the keys {report}lock and {report}token. A name may have its own hash tag, as in "shop/{report}".
   */
  lock(name: string, options?: LockOptions): Promise<Lock>;

  /** Like `lock`, but returns null if there is another owner, and throws LockLost if the response comes too late. */
  tryLock(name: string, options?: LockOptions): Promise<Lock | null>;

  /** Returns the `value` and the fencing token of a lock's owner, or null if the lock is free. */
  lockOwner(name: string, options?: Abortable): Promise<{ value: string; token: bigint } | null>;
}

/**
 * A token, or a function that obtains a fresh one for the same user. The function is called before the first request
 * and whenever a node rejects the token. If it throws, so do the calls that were waiting for it. They also throw if it
 * takes more than 30 s, and the next call then invokes it again.
 */
export type Token = string | (() => string | Promise<string>);

export interface ClientOptions {
  token?: Token;
  /** For how many milliseconds a call begins new attempts: 30,000 by default, and longer while it is uploading. */
  timeout?: number;
}

/** A copy of the keys with a prefix. It contains all of a transaction or nothing, from cluster version 6 on. */
export interface Mirror extends Disposable {
  /** Returns the current entry. If you read several keys with an `await` in between, read them from one `view`. */
  get(key: string): Entry | undefined;
  /** The current contents, in no particular order. A view never changes, so the next change copies all entries. */
  readonly view: View;
  /** The milliseconds since the cluster has last confirmed the contents, which it does every 10 s. */
  readonly age: number;
  /** Yields the current view, and the newest one after each change. Ends at `close`, and throws if the mirror fails. */
  [Symbol.asyncIterator](): AsyncGenerator<View, void>;
  close(): void;
}

export type View = ReadonlyMap<string, Entry>;

/** A lock that this client has obtained. `await using` releases it, and ignores a failure to do so. */
export interface Lock extends AsyncDisposable {
  /** The fencing token, which is higher than that of every earlier owner. */
  readonly token: bigint;
  /** A check for any transaction. It passes only while this owner holds the lock. */
  readonly check: Check;
  /** It is aborted when the lock is released, or with a LockLost before another client can obtain the lock. */
  readonly signal: AbortSignal;
  /** Reads the clock, so it is correct even immediately after a pause of the process. */
  readonly isHeld: boolean;
  /** Frees the lock. If that fails, the lock expires by itself. */
  release(): Promise<void>;
}

/** The failure of a call. Its `cause` is the error of the network, if there was one. */
export class HoldfastError extends Error {
  protected constructor();
  /** Whether the write may have been applied, or may yet be. If this is false, the call has had no effect. */
  mayBeApplied: boolean;
  /** Whether the same call may succeed later. If `mayBeApplied` is true, repeat it only with its `idempotencyKey`. */
  isRetryable: boolean;
}

/** An error response that retries cannot fix, or have not fixed in time. */
export class Rejection extends HoldfastError {
  private constructor();
  status: number;
  /** The stable name of the error, such as "permission-denied". */
  code?: string;
  /** The number of seconds to wait before trying again. */
  retryAfter?: number;
}

/** Some operations of a batch have failed. */
export class BatchError extends HoldfastError {
  private constructor();
  /** The results of all operations. Status 504 means that the outcome is unknown. */
  results: BatchResult[];
}

/** A lock was not renewed in time, or its key was deleted. A write that it has aborted may still be applied. */
export class LockLost extends HoldfastError {
  private constructor();
}

/** Returns the text that replaces $sub in a role's grants for the subject of a signed token. */
export function escapeSubject(subject: string): string;

export type Value = string | Blob | ArrayBuffer | ArrayBufferView;

/** A value that has been read. Call `text()`, `json()` or `bytes()` for its content. */
export type StoredValue = Response & { etag: string };

/** A duration such as "30s" or "7d", or "none" for a value that does not expire. */
export type TTL = string;

export interface Abortable {
  /** Makes the call throw the signal's reason. An aborted write may still be applied. */
  signal?: AbortSignal;
}

export interface Idempotent {
  /** Lets you repeat the call within 10 minutes, even in another process, without applying it twice. */
  idempotencyKey?: string;
}

export interface WriteOptions extends Abortable, Idempotent {
  /** Writes only if the current value has this ETag. If it is undefined or null, the call throws a TypeError. */
  ifMatch?: string;
}

export interface PutOptions extends WriteOptions {
  /** Writes only if the key does not exist. */
  ifAbsent?: boolean;
  ttl?: TTL;
  /** Lets the new value expire when the old one would have. */
  keepTTL?: boolean;
  contentType?: string;
}

export interface RequestOptions extends Abortable {
  headers?: Record<string, string> | Headers;
  query?: { ttl?: TTL; keep_ttl?: true; consistency?: "linearizable" | "stale" };
  body?: Value;
}

export interface ListOptions extends Abortable {
  values?: boolean;
  /** Lists only the keys after this one. */
  after?: string;
  /** Lists only the keys before this one. */
  before?: string;
  /** Begins with the last key. */
  reverse?: boolean;
  /** The keys in a page, which is a snapshot: up to 10,000 by default. Lower it if you stop after a few keys. */
  pageSize?: number;
  /** Reads each key on its own instead of a snapshot of each page, and so never pauses a writer. */
  perKey?: boolean;
}

export interface WatchOptions extends Abortable {
  /** Whether a new TTL counts as a change. */
  renewals?: boolean;
}

export interface MirrorOptions extends Abortable {
  /** If it is false, a new TTL causes no new view, and the entry keeps its outdated ETag. */
  renewals?: boolean;
  /** It is called whenever the mirror connects to a node or loses it. */
  onConnection?: (event: ConnectionEvent) => void;
}

export interface LockOptions extends Abortable {
  /** How long others wait after the owner has crashed: at least "1s", and "15s" by default. */
  ttl?: string;
  /** What others learn about the owner, such as its address. */
  value?: string;
  /** Makes the token's key expire this long after the lock. Set it to "1d" or more if you lock ever new names. */
  tokenTTL?: string;
}

/** Receives the entry of each key in their order, or undefined if the key does not exist, and returns the writes. */
export type Compute = (entries: (Entry | undefined)[]) => readonly Operation[] | Promise<readonly Operation[]>;

// The remaining types are the JSON of the HTTP API, in which binary keys and values use the fields that end in _base64.

type Key = { key: string; key_base64?: undefined } | { key?: undefined; key_base64: string };
type Content = { value: string } | { value_base64: string };
type Format = { content_type?: string; content_encoding?: string };
type Conditions = { if_match?: string; if_none_match?: string };
type Stored = Format & { value?: string; value_base64?: string; expires_in?: number };

interface ReceivedKey {
  /** If the key is not UTF-8, this string only tells it from others. Pass `key_base64` to a transaction instead. */
  key: string;
  key_base64?: string;
}

/** A key with its value. */
export interface Entry extends ReceivedKey, Format {
  etag: string;
  /** The value as text. If `value_base64` is set, only that field is certain to have the exact bytes. */
  value: string;
  value_base64?: string;
}

export type Item = ReceivedKey & Stored & { etag: string; size: number };

/** A number must be a safe integer. Beyond 2^53, use a bigint. */
export type Integer = number | bigint;

export type Check = Key &
  (Content | { etag: string } | { exists: true } | { absent: true } | { at_least: Integer } | { at_most: Integer });

type PlainOperation =
  | (Key & { op: "get" | "delete" })
  | (Key & Content & Format & { op: "put"; ttl?: TTL; keep_ttl?: true })
  | (Key & { op: "touch"; ttl: TTL });

export type Operation = PlainOperation | (Key & Format & { op: "increment"; delta: Integer; ttl?: TTL });

export type BatchOperation = PlainOperation & Conditions;

export interface Transaction {
  checks?: readonly Check[];
  then?: readonly Operation[];
  else?: readonly Operation[];
  return_current?: boolean;
}

export type OperationResult = Stored & { existed?: boolean; etag?: string };

export type BatchResult = OperationResult & { status: number; code?: string; detail?: string };

export interface TransactionResult {
  succeeded: boolean;
  results: OperationResult[];
  failed_check?: number;
  current?: OperationResult;
}

type Position = { partition: number; sequence: number };
type NoValue = { value?: undefined; value_base64?: undefined };
type NoKey = NoValue & { key?: undefined; key_base64?: undefined };

export type ConnectionEvent = NoKey &
  ({ type: "connected"; node: string } | { type: "disconnected"; error: HoldfastError });

export type RenewalEvent = Item & NoValue & Position & { type: "put"; created?: false; refreshed: true };

/** A later release may send further types, so ignore those that you do not know. */
export type WatchEvent =
  | (Item & Entry & { type: "item" })
  | (Item & Entry & Position & { type: "put"; created?: boolean; refreshed?: false })
  | (ReceivedKey & NoValue & Position & { type: "delete"; reason: "deleted" | "expired" })
  | (NoKey & { type: "bookmark"; behind?: number[]; partitions?: number })
  | (NoKey & { type: "resync" | "synced" })
  | ConnectionEvent;
