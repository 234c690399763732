/**
 * A client of one cluster. It retries a failed request at other nodes for 30 s, or longer while it is uploading, and
 * all attempts of a write together are applied at most once. If a write throws anything but a Rejection, its outcome
 * is unknown. That includes a condition that fails in a retry while an earlier attempt may still be applied. A call
 * with an option that it does not take throws a TypeError, and sends nothing.
 */
export class Holdfast {
  /**
   * @param nodes The URLs of the nodes, or of a load balancer.
   * @param token A token, or a function that obtains a fresh one for the same user. The function is called before the
   * first request and whenever a node rejects the token. If it throws, so do the calls that were waiting for it.
   * They also throw if it takes more than 30 s, and the next call then invokes it again.
   */
  constructor(nodes: readonly string[], token?: string | (() => string | Promise<string>));

  /** Returns the value as a Response with an ETag header, or null if the key does not exist. */
  get(key: string, options?: Abortable): Promise<Response | null>;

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

  /** Yields all keys with a prefix in byte order, fetching one page at a time. */
  list(prefix: string, options?: ListOptions): AsyncGenerator<Item, void>;

  /** Atomically runs `then` if all checks pass, and `else` otherwise. */
  transact(transaction: Transaction, options?: Abortable): Promise<TransactionResult>;

  /**
   * Yields the keys with a prefix, and then their changes. After a failure, the watch resumes at another node and may
   * replay recent changes. Discard all cached keys at each "resync"; the contents are complete again at "synced".
   * Only that event and a later bookmark without `behind` confirm that the contents were current when it was
   * sent. Bookmarks arrive every 10 s, and the watch leaves a node that reports most partitions as `behind`.
   */
  watch(prefix: string, options?: Abortable): AsyncGenerator<WatchEvent, void>;
}

/** An error response that retries cannot fix, or have not fixed in time. */
export class Rejection extends Error {
  private constructor();
  status: number;
  /** The stable name of the error, such as "permission-denied". */
  code?: string;
  /** The number of seconds to wait before trying again. */
  retryAfter?: number;
  /** Whether the write may have been applied nevertheless, for example by an attempt whose response was lost. */
  mayBeApplied: boolean;
}

/** Returns the text that replaces $sub in a role's grants for the subject of a signed token. */
export function escapeSubject(subject: string): string;

export type Value = string | Blob | ArrayBuffer | ArrayBufferView;

/** A duration such as "30s" or "7d", or "none" for a value that does not expire. */
export type TTL = string;

export interface Abortable {
  /** Makes the call throw the signal's reason. An aborted write may still be applied. */
  signal?: AbortSignal;
}

export interface WriteOptions extends Abortable {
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
  /** Begins after this key. */
  after?: string;
  pageSize?: number;
  /** Reads each key on its own instead of a snapshot of each page, and so never pauses a writer. */
  perKey?: boolean;
}

// The remaining types are the JSON of the HTTP API, in which binary keys and values use the fields that end in _base64.

type Key = { key: string; key_base64?: undefined } | { key?: undefined; key_base64: string };
type Content = { value: string } | { value_base64: string };
type Format = { content_type?: string; content_encoding?: string };
type Stored = Format & { value?: string; value_base64?: string; expires_in?: number };

export type Item = Key & Stored & { etag: string; size: number };

export type Check = Key & (Content | { etag: string } | { exists: true } | { absent: true });

export type Operation =
  | (Key & { op: "get" | "delete" })
  | (Key & Content & Format & { op: "put"; ttl?: TTL; keep_ttl?: true })
  | (Key & { op: "touch"; ttl: TTL })
  | (Key & Format & { op: "increment"; delta: number; ttl?: TTL });

export interface Transaction {
  checks?: Check[];
  then?: Operation[];
  else?: Operation[];
  return_current?: boolean;
}

export type OperationResult = Stored & { existed?: boolean; etag?: string };

export interface TransactionResult {
  succeeded: boolean;
  results: OperationResult[];
  failed_check?: number;
  current?: OperationResult;
}

type Position = { partition: number; sequence: number };

type NoValue = { value?: undefined; value_base64?: undefined };
type NoKey = NoValue & { key?: undefined; key_base64?: undefined };

/** A later release may send further types, so ignore those that you do not know. */
export type WatchEvent =
  | (Item & { type: "item" })
  | (Item & Position & { type: "put"; created?: boolean; refreshed?: boolean })
  | (Key & NoValue & Position & { type: "delete"; reason: "deleted" | "expired" })
  | (NoKey & { type: "connected"; node: string })
  | (NoKey & { type: "bookmark"; behind?: number[]; partitions?: number })
  | (NoKey & { type: "resync" | "synced" | "disconnected" });
