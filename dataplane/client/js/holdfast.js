// A Holdfast client for browsers and Node.js. holdfast.d.ts documents the API, and docs/use/javascript.md introduces
// the client. It is one file, so that a page can use a copy without a build step. Its retries, watches and locks follow
// those of the Go client, which dataplane/client/DESIGN.md explains.

/** @import * as api from "./holdfast.js" */

// All times are in milliseconds.
const DEFAULT_TIMEOUT = 30_000;
const FAILOVER_TIMEOUT = 2_000; // times the number of the attempt, if there are other nodes to try
const ATTEMPT_TIMEOUT = 7_000; // the node gives up after 5 s, and explains why
const SILENCE_STEP = 100; // a blocked event loop uses up only this much of FAILOVER_TIMEOUT
const SLOW_RESPONSE = 1_000; // a node that responds this late is busy rather than silent
const MAX_CALL_TIME = 540_000; // nodes forget an idempotency key after 10 minutes, so a later retry could apply twice
const POLL_TIME = 20_000; // many proxies end a request after 30 s
const SILENCE_TIMEOUT = 25_000; // a watch receives a bookmark every 10 s
const FAILOVER_SILENCE_TIMEOUT = 15_000; // for a watch that is under way, if there are other nodes to try
const FIRST_PATIENCE = 18_000; // a watch leaves its node at the second bookmark that says it is behind
const MAX_PATIENCE = 300_000;
const STAY_AFTER_CHANGE = 10_000; // if a partition is down, no other node has its changes either
const ROTATION_TIMEOUT = 20_000; // nodes learn of an issuer's new signing key within this time
const RENEWAL_INTERVAL = 5_000;
const RENEWAL_TIMEOUT = 30_000;
const FIRST_BACKOFF = 500;
const MAX_BACKOFF = 5_000;
const MIN_LOCK_TTL = 1_000;
const MAX_TOKEN_TTL = 5 * 365 * 86_400_000; // keeps the TTL of a fencing token's key within the nodes' limit
const LOCK_RETRY_DELAY = 100;
const MAX_PAGE_SIZE = 10_000;
const MAX_TIMER = 2 ** 31 - 1; // a longer timer would fire at once

// fetch does not report the progress of an upload, so timeouts allow for a link of 128 kbit/s.
const UPLOAD_BYTES_PER_MS = 16;

// No node accepts a larger body. A proxy rejects it without CORS headers, which looks like a failure worth retrying.
const MAX_BODY_BYTES = 24 << 20;
const MAX_KEY_BYTES = 1024;

const RETRYABLE_STATUSES = [408, 409, 429, 503, 504];
const KEY_STATUSES = [304, 404, 412]; // they describe a key, and are no failures
const WRITE_OPTIONS = ["ifMatch", "ifAbsent", "idempotencyKey"];
const JSON_BODY = { "Content-Type": "application/json" };
const TEXT_TYPE = "text/plain;charset=utf-8"; // fetch would label a string with UTF-8, but a Blob with utf-8

// These match the codes with which Node.js explains a failed fetch. A browser gives no reason.
const UNTRUSTED_CERTIFICATE = /CERT|^UNABLE_TO_/;
const NOT_CONNECTED = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|ERR_SSL_WRONG_VERSION_NUMBER)$/;

const IS_NODE = Boolean(globalThis.navigator?.userAgent.startsWith("Node.js"));

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** @implements {api.HoldfastError} */
export class HoldfastError extends Error {
  name = "HoldfastError";
  mayBeApplied = false;
  isRetryable = true;
}

/** @implements {api.Rejection} */
export class Rejection extends HoldfastError {
  name = "Rejection";

  /** @param {{ status: number, code?: string, detail?: string, retryAfter?: number }} problem */
  constructor({ status, code, detail, retryAfter }) {
    super(detail ?? `status ${status}`);
    this.status = status;
    this.code = code;
    this.retryAfter = retryAfter;
    this.isRetryable = RETRYABLE_STATUSES.includes(status);
    this.mayBeApplied = isOutcomeUnknown(status);
  }
}

/** @implements {api.BatchError} */
export class BatchError extends HoldfastError {
  name = "BatchError";
  isRetryable = false;

  /** @param {readonly api.BatchOperation[]} operations @param {api.BatchResult[]} results */
  constructor(operations, results) {
    const failed = results.filter(hasFailed);
    super(`${failed.length} of ${results.length} operations failed; the first error: ${failed[0].detail}`);
    this.results = results;
    const writes = results.filter((_, i) => isWrite(operations[i]));
    this.mayBeApplied = writes.some(({ status }) => status === 200 || isOutcomeUnknown(status));
  }
}

export class LockLost extends HoldfastError {
  name = "LockLost";
  mayBeApplied = true; // a write with the lock's signal throws this error when it is aborted
}

/** @param {string} subject */
export function escapeSubject(subject) {
  return encodeURIComponent(subject).replace(/[!'()*]/g, (c) => `%${c.charCodeAt(0).toString(16).toUpperCase()}`);
}

/** @implements {api.Holdfast} */
export class Holdfast {
  #cluster;

  /** @param {readonly string[]} nodes @param {api.Token | api.ClientOptions} [tokenOrOptions] */
  constructor(nodes, tokenOrOptions) {
    if (!Array.isArray(nodes) || nodes.length === 0) throw new TypeError("nodes must be an array of one or more URLs");
    const options = tokenOrOptions && typeof tokenOrOptions === "object" ? tokenOrOptions : { token: tokenOrOptions };
    const { token, timeout = DEFAULT_TIMEOUT } = checkNames(options, ["token", "timeout"]);
    if (typeof timeout !== "number" || !(timeout > 0)) throw new TypeError("timeout must be a number of milliseconds");
    this.#cluster = new Cluster(nodes.map(baseURL), new TokenCache(token), timeout);
  }

  /** @param {string} key @param {api.Abortable} options */
  async get(key, options = {}) {
    const { signal } = checkOptions(options);
    return storedValue(await this.#cluster.call({ method: "GET", path: keyPath(key), expected: KEY_STATUSES, signal }));
  }

  /** @param {string} key @param {api.Value} value @param {api.PutOptions} options @returns {Promise<any>} */
  async put(key, value, options = {}) {
    const { ttl, keepTTL } = checkOptions(options, "ttl", "keepTTL", "contentType", ...WRITE_OPTIONS);
    return newETag(await this.#write("PUT", key, options, { ttl, keep_ttl: keepTTL || undefined }, toBody(value)));
  }

  /** @param {string} key @param {api.TTL} ttl @param {api.WriteOptions} options */
  async setTTL(key, ttl, options = {}) {
    return newETag(await this.#write("PATCH", key, checkOptions(options, ...WRITE_OPTIONS), { ttl }));
  }

  /** @param {string} key @param {api.WriteOptions} options */
  async delete(key, options = {}) {
    const { response } = await this.#write("DELETE", key, checkOptions(options, ...WRITE_OPTIONS));
    return response.ok;
  }

  /**
   * @param {string} method
   * @param {string} key
   * @param {api.PutOptions} options
   * @param {Query} [query]
   * @param {Body} [body]
   */
  async #write(method, key, options, query, body) {
    const headers = writeHeaders(options);
    if (typeof body === "string") headers["Content-Type"] ??= TEXT_TYPE;
    const call = { method, path: keyPath(key), query, headers, body, expected: KEY_STATUSES, signal: options.signal };
    return settled(await this.#cluster.call({ ...call, isWrite: true }));
  }

  /** @param {string} method @param {string} key @param {api.RequestOptions} options */
  async request(method, key, options = {}) {
    const { query, body, signal } = checkOptions(options, "headers", "query", "body");
    const headers = Object.fromEntries(new Headers(options.headers));
    const isWrite = !["GET", "HEAD"].includes(method);
    if (isWrite) headers["idempotency-key"] ??= randomID();
    if (typeof body === "string") headers["content-type"] ??= TEXT_TYPE;

    const call = { method, path: keyPath(key), query, headers, isWrite, expected: KEY_STATUSES, signal };
    return toResponse(settled(await this.#cluster.call({ ...call, body: body === undefined ? body : toBody(body) })));
  }

  /** @param {string} prefix @param {api.ListOptions} options @returns {AsyncGenerator<any, void>} */
  async *list(prefix, options = {}) {
    checkOptions(options, "values", "after", "before", "reverse", "pageSize", "perKey");
    checkPrefix(prefix);
    const { values, after, before, reverse, pageSize, perKey, signal } = options;

    // Only a snapshot is worth the memory of a large page at the node.
    const limit = pageSize ?? (perKey ? undefined : MAX_PAGE_SIZE);
    /** @type {Query} */
    const query = { prefix, values, after: after ?? undefined, before: before ?? undefined, limit };
    if (reverse) query.reverse = true;
    if (perKey) query.consistency = "per_key";
    const bound = reverse ? "before" : "after";
    for (;;) {
      const page = toJSON(await this.#cluster.call({ method: "GET", path: "/v1/kv", query, signal }));
      for (const item of page.items) yield withText(item);
      if (!page.next && !page.next_base64) return;
      query[bound] = page.next;
      query[`${bound}_base64`] = page.next_base64;
    }
  }

  /** @param {readonly api.BatchOperation[]} operations @param {api.Abortable} options */
  async batch(operations, options = {}) {
    const { signal } = checkOptions(options);
    const deadline = Date.now() + this.#cluster.timeout;
    const retries = new RetryPolicy(this.#cluster);

    /** @type {api.BatchResult[]} */
    const results = [];
    let pending = [...operations.keys()];
    while (pending.length > 0) {
      try {
        const round = await this.#sendBatch(pending.map((i) => operations[i]), signal);
        for (const [n, i] of pending.entries()) results[i] = withText(round[n]);
      } catch (error) {
        if (pending.length === operations.length || !(error instanceof HoldfastError)) throw error;

        // The earlier results remain valid, unless this round may have written.
        const unknown = { status: 504, code: "outcome-unknown", detail: error.message };
        if (error.mayBeApplied) for (const i of pending) results[i] = unknown;
        break;
      }

      pending = pending.filter((i) => [429, 503].includes(results[i].status));
      const delay = retries.nextBackoff() + (pending.some((i) => results[i].status === 429) ? 1000 : 0);
      if (pending.length === 0 || Date.now() + delay > deadline) break;
      await sleep(delay, signal);
    }

    if (results.some(hasFailed)) throw new BatchError(operations, results);
    return results;
  }

  /** @param {api.BatchOperation[]} operations @param {AbortSignal} [signal] @returns {Promise<api.BatchResult[]>} */
  async #sendBatch(operations, signal) {
    const call = { method: "POST", path: "/v1/batch", headers: JSON_BODY, body: jsonBody({ operations }), signal };
    return toJSON(await this.#cluster.call({ ...call, isWrite: operations.some(isWrite), isBatch: true })).results;
  }

  /** @param {api.Transaction} transaction @param {api.Abortable & api.Idempotent} options */
  async transact(transaction, options = {}) {
    const { result, isInDoubt } = await this.#transact(transaction, checkOptions(options, "idempotencyKey"));
    if (isInDoubt) throw unsettledError();
    return result;
  }

  /**
   * isInDoubt reports that this attempt has written nothing, whereas an earlier one still may.
   * @param {api.Transaction} transaction @param {api.Abortable & api.Idempotent} options
   */
  async #transact(transaction, { idempotencyKey, signal }) {
    const thenWrites = transaction.then?.some(isWrite);
    const elseWrites = transaction.else?.some(isWrite);
    const headers = { ...JSON_BODY, "Idempotency-Key": checkHeader("idempotencyKey", idempotencyKey ?? randomID()) };
    const call = { method: "POST", path: "/v1/txn", headers, body: jsonBody(transaction), signal };
    const reply = await this.#cluster.call({ ...call, isWrite: thenWrites || elseWrites });

    /** @type {api.TransactionResult} */
    const result = toJSON(reply);
    result.results?.forEach(withText);
    if (result.current) withText(result.current);
    return { result, isInDoubt: reply.isInDoubt && !(result.succeeded ? thenWrites : elseWrites) };
  }

  /** @param {readonly string[]} keys @param {api.Compute} compute @param {api.Abortable} options */
  async update(keys, compute, options = {}) {
    const { signal } = checkOptions(options);
    const deadline = Date.now() + this.#cluster.timeout;
    for (let round = 1; ; round++) {
      const start = Date.now();
      const entries = await this.#readTogether(keys, signal);

      // An ETag never returns, so a failed ETag check proves that no delayed attempt can still write, whereas a key can
      // become absent again. The ETag checks come first, because a response names only the first check that fails.
      const present = [...entries.values()].map(({ key, etag }) => ({ key, etag }));
      /** @type {api.Check[]} */
      const absent = [...new Set(keys).difference(entries)].map((key) => ({ key, absent: true }));
      const writes = await compute(keys.map((key) => entries.get(key)));
      if (writes.length === 0) return false;

      const { result, isInDoubt } = await this.#transact({ checks: [...present, ...absent], then: writes }, { signal });
      if (result.succeeded) return true;
      if (isInDoubt && (result.failed_check ?? 0) >= present.length) throw unsettledError();

      const timeLeft = deadline - Date.now();
      if (timeLeft <= 0) {
        const detail = `other clients have changed the keys in each of ${round} rounds`;
        throw Object.assign(new Rejection({ status: 412, code: "precondition-failed", detail }), { isRetryable: true });
      }
      await sleep(conflictDelay(round, Date.now() - start, timeLeft), signal);
    }
  }

  /**
   * Returns those of the keys that exist, at one point in time.
   * @param {readonly string[]} keys @param {AbortSignal} [signal] @returns {Promise<Map<string, api.Entry>>}
   */
  async #readTogether(keys, signal) {
    const entries = new Map();
    const unique = [...new Set(keys)];
    if (unique.length === 0) return entries; // a node rejects an empty transaction

    const { results } = await this.transact({ then: unique.map((key) => ({ op: "get", key })) }, { signal });
    for (const [i, { existed, ...entry }] of results.entries()) {
      if (existed) entries.set(unique[i], { key: unique[i], ...entry });
    }
    return entries;
  }

  /** @param {string} key @param {string} [etag] @param {api.WatchOptions} options @returns {Promise<any>} */
  async wait(key, etag, options = {}) {
    const { renewals = true, signal } = checkOptions(options, "renewals");
    if (etag !== undefined) checkETag("etag", etag);

    const headers = etag ? { "If-None-Match": etag } : undefined;
    const query = { wait: `${POLL_TIME}ms`, ignore: etag && !renewals ? "ttl" : undefined };
    const call = { method: "GET", path: keyPath(key), query, headers, expected: KEY_STATUSES, isPoll: true, signal };
    for (;;) {
      const reply = await this.#cluster.call(call);
      if (reply.response.status !== (etag ? 304 : 404)) return storedValue(reply);
    }
  }

  /** @param {string} prefix @param {api.WatchOptions} options @returns {AsyncGenerator<any, void>} */
  async *watch(prefix, options = {}) {
    const { renewals = false, signal } = checkOptions(options, "renewals");
    for await (const events of this.#cluster.follow(checkPrefix(prefix), { renewals, signal })) {
      for (const event of events) {
        signal?.throwIfAborted();
        yield event;
      }
    }
  }

  /** @param {string} prefix @param {api.MirrorOptions} options @returns {Promise<api.Mirror>} */
  async mirror(prefix, options = {}) {
    checkOptions(options, "renewals", "onConnection");
    return Mirror.open(this.#cluster, checkPrefix(prefix), options);
  }

  /** @param {string} name @param {api.LockOptions} options @returns {Promise<api.Lock>} */
  async lock(name, options = {}) {
    for (;;) {
      try {
        const lock = await this.tryLock(name, options);
        if (lock) return lock;
        await this.wait(lockKeys(name).lock, "*", { signal: options.signal });
      } catch (error) {
        if (!(error instanceof HoldfastError && error.isRetryable)) throw error;
        await sleep(LOCK_RETRY_DELAY + 1000 * retryAfter(error), options.signal);
      }
    }
  }

  /** @param {string} name @param {api.LockOptions} options @returns {Promise<api.Lock | null>} */
  async tryLock(name, options = {}) {
    const lock = new Lock(this, name, checkOptions(options, "ttl", "value", "tokenTTL"));
    return (await lock.acquire(options.signal)) ? lock : null;
  }

  /** @param {string} name @param {api.Abortable} options */
  async lockOwner(name, options = {}) {
    const keys = lockKeys(name);
    const entries = await this.#readTogether([keys.lock, keys.token], checkOptions(options).signal);
    const owner = entries.get(keys.lock)?.value;
    if (owner === undefined) return null;

    const token = parseToken(entries.get(keys.token)?.value);
    if (token <= 0n) throw finalError(`${keys.token} has no token; another client has written the lock's keys`);
    return { value: owner.split(" ").slice(1).join(" "), token }; // a random ID precedes the owner's value
  }
}

// Calls and retries.

/**
 * @typedef {Record<string, string | number | boolean | undefined>} Query
 * @typedef {string | Blob | Uint8Array<ArrayBuffer>} Body
 *
 * @typedef {object} Call
 * @property {string} method
 * @property {string} path
 * @property {Query} [query]
 * @property {Record<string, string>} [headers] They include the idempotency key of a write, except for a batch.
 * @property {Body} [body]
 * @property {number[]} [expected] The error statuses that are returned instead of thrown.
 * @property {boolean} [isWrite]
 * @property {boolean} [isBatch]
 * @property {boolean} [isPoll] The node may wait for POLL_TIME before it responds.
 * @property {AbortSignal} [signal]
 *
 * @typedef {object} Reply
 * @property {Response} response
 * @property {Uint8Array<ArrayBuffer>} content
 * @property {boolean} isInDoubt An earlier attempt at a write had an unknown outcome. Nodes record an idempotency key
 *   only when they write, so that attempt may still be applied unless the last one has written.
 */

/** A Cluster chooses the node for each request, and retries at the other nodes. */
class Cluster {
  #current;
  #uploading = 0; // the bytes of all unfinished requests, which share one link
  #unfinished = 0; // the number of these requests

  /** @type {Map<Attempt, number>} The streams and long polls, with the index of their node. */
  #listening = new Map();
  /** @type {number[]} When each node last served a call that had waited for SLOW_RESPONSE. */
  #busyAt;

  /** @param {string[]} nodes @param {TokenCache} tokens @param {number} timeout */
  constructor(nodes, tokens, timeout) {
    this.nodes = nodes;
    this.tokens = tokens;
    this.timeout = timeout;
    this.#current = Math.floor(Math.random() * nodes.length);
    this.#busyAt = nodes.map(() => -Infinity);
  }

  /**
   * Sends a request to one node after another, until it has received a complete response.
   * @param {Call} call
   */
  async call(call) {
    const size = sizeOf(call.body);
    if (size > MAX_BODY_BYTES) {
      throw new Rejection({ status: 413, code: "value-too-large", detail: "a request can write at most 8 MiB" });
    }

    this.#uploading += size;
    this.#unfinished++;
    try {
      return await this.#retry(call, size);
    } finally {
      this.#uploading -= size;
      this.#unfinished--;
    }
  }

  /** @param {Call} call @param {number} size @returns {Promise<Reply>} */
  async #retry(call, size) {
    const { signal } = call;
    const target = call.path + queryString(call);
    const retries = new RetryPolicy(this);
    const start = Date.now(); // unlike performance.now, this clock advances while the device sleeps
    const silentNodes = [];
    let isInDoubt = false;
    try {
      for (let number = 1; ; number++) {
        const token = this.tokens.current ?? (await this.tokens.get(signal));
        const timeLeft = start + MAX_CALL_TIME - Date.now();
        if (timeLeft <= 0) throw new HoldfastError("no node has responded in time");

        const uploadTime = this.#uploading / UPLOAD_BYTES_PER_MS;
        const index = this.#current;
        const attempt = new Attempt(this.nodes[index], signal);
        if (call.isPoll) this.#listening.set(attempt, index);
        let delay;
        try {
          const responseTime = call.isPoll ? POLL_TIME + FAILOVER_TIMEOUT * number : ATTEMPT_TIMEOUT;
          const sendTime = this.#timeToSend(size);
          let sending = attempt.send(target, token, call, Math.min(responseTime + sendTime, timeLeft));
          const mayFailOverEarly = this.nodes.length > 1 && !call.isPoll && !call.isBatch;
          if (mayFailOverEarly) {
            sending = this.#unlessSilent(sending, attempt, index, FAILOVER_TIMEOUT * number + sendTime);
          }
          const response = await sending;
          const content = await attempt.readAll(response);
          if (response.status === 404) checkRoute(content, this.nodes[index]);
          for (const silent of silentNodes) if (silent !== index) this.#abandon(silent);
          return { response, content, isInDoubt };
        } catch (cause) {
          attempt.abort();
          signal?.throwIfAborted();
          const error = attempt.explain(cause);
          isInDoubt ||= Boolean(call.isWrite) && error.mayBeApplied;
          if (attempt.isSilent) silentNodes.push(index);

          delay = retries.delayOrThrow(error, token);
          this.#avoid(index);
          if (isInDoubt && call.isBatch) throw error; // without an idempotency key, a retry could apply it twice

          // The last backoff is cut short, so that the call uses all of its time. A node's Retry-After never is.
          const retryTimeLeft = start + this.timeout + uploadTime + (call.isPoll ? POLL_TIME : 0) - Date.now();
          if (retryTimeLeft <= 1000 * retryAfter(error)) throw error;
          delay = Math.min(delay, retryTimeLeft);
        } finally {
          attempt.close();
          this.#listening.delete(attempt);
        }
        await sleep(delay, signal);
      }
    } catch (error) {
      signal?.throwIfAborted();
      throw withOutcome(error, isInDoubt);
    }
  }

  /**
   * Waits for a response, but gives up early so that a silent node does not cost a lock. That would be harmful in a
   * burst of calls, because retries add load, and turn a failed condition into an unknown outcome. The silence is
   * therefore counted in steps, which pause while the event loop is blocked or the node works off a queue.
   * @param {Promise<Response>} sending @param {Attempt} attempt @param {number} index @param {number} patience
   */
  async #unlessSilent(sending, attempt, index, patience) {
    const start = performance.now();
    const steps = setInterval(() => {
      const isBusy = performance.now() - this.#busyAt[index] < SLOW_RESPONSE;
      if (!isBusy) patience -= SILENCE_STEP;
      if (patience <= 0) attempt.timeOut();
    }, SILENCE_STEP);

    try {
      const response = await sending;
      const now = performance.now();
      if (now - start >= SLOW_RESPONSE) this.#busyAt[index] = now;
      return response;
    } finally {
      clearInterval(steps);
    }
  }

  /**
   * Assumes that requests get equal shares of the link, so a small one does not wait for the end of a large one.
   * @param {number} size
   */
  #timeToSend(size) {
    return Math.min(size * this.#unfinished, this.#uploading) / UPLOAD_BYTES_PER_MS;
  }

  /**
   * Moves on from a node that has failed, unless a concurrent call has already done so.
   * @param {number} index
   */
  #avoid(index) {
    if (this.#current === index) this.#current = (index + 1) % this.nodes.length;
  }

  /**
   * Ends the streams and long polls at a node that has ignored a call which another node could serve. It spares
   * those that are receiving data, because their download may have delayed the call on a slow link.
   * @param {number} index
   */
  #abandon(index) {
    for (const [attempt, node] of this.#listening) {
      const isIdle = Date.now() - attempt.waitingSince >= FAILOVER_TIMEOUT;
      if (node === index && isIdle) attempt.abort(new Error("the node has not responded to another request"));
    }
  }

  /**
   * Runs a watch as a series of streams, and yields the events of each message.
   * @param {string} prefix
   * @param {{ renewals: boolean, isWhole?: boolean, signal?: AbortSignal }} options
   * @returns {AsyncGenerator<any[], never>}
   */
  async *follow(prefix, { renewals, isWhole, signal }) {
    // Nodes of earlier releases would reject a parameter for whole transactions, but they ignore this header.
    const headers = { ...JSON_BODY, Accept: "application/x-ndjson", ...(isWhole && { Prefer: "whole-transactions" }) };
    const request = { prefix, initial: true, values: true, ignore: renewals ? undefined : "ttl" };
    const hasOthers = this.nodes.length > 1;
    const progress = new WatchProgress(isWhole);
    const lag = new LagTimer();
    const retries = new RetryPolicy(this);

    for (let index = this.#current; ; ) {
      const token = await this.tokens.get(signal);
      const attempt = new Attempt(this.nodes[index], signal);
      this.#listening.set(attempt, index);
      let delay, error, end;
      try {
        // EventSource cannot send a token, and only a POST accepts a cursor of any length.
        const body = JSON.stringify({ ...request, cursor: progress.cursor });
        const timeout = Math.min(hasOthers ? FAILOVER_TIMEOUT * (retries.failures + 1) : Infinity, SILENCE_TIMEOUT);
        const response = await attempt.send("/v1/watch", token, { method: "POST", headers, body }, timeout);
        retries.noteConnected();
        lag.restart();
        yield [{ type: "connected", node: response.headers.get("Holdfast-Node") }];
        if (!progress.cursor) yield [progress.resync()];

        attempt.silenceTimeout = SILENCE_TIMEOUT;
        for await (const message of attempt.readLines(response)) {
          end = message.events.find(({ type }) => type === "end");
          yield progress.advance(message);
          if (end) break;
          if (message.events.some((event) => lag.shouldLeave(event))) throw new Error("the node is behind");

          // An overloaded node also accepts a watch, but ends it at once. Only a cursor on a live stream is progress.
          if (message.cursor) retries.resetBackoff();
          if (message.cursor && hasOthers) attempt.silenceTimeout = FAILOVER_SILENCE_TIMEOUT;
        }
        delay = end ? retries.delayAfterEnd(end, token) : retries.nextBackoff();
        const reason = end ? `${end.detail} (${end.reason})` : "the connection was closed";
        error = attempt.explain(new Error(`the stream has ended: ${reason}`));
      } catch (cause) {
        signal?.throwIfAborted();
        error = attempt.explain(cause);
        error.mayBeApplied = false;
        delay = retries.delayOrThrow(error, token);
      } finally {
        attempt.abort();
        attempt.close();
        this.#listening.delete(attempt);
      }

      yield [{ type: "disconnected", error: withOutcome(error, false) }];
      if (end?.reason === "max-age") {
        await sleep(delay, signal);
        index = await this.#nextReadyNode(index, signal);
        lag.beginTrial();
      } else {
        this.#avoid(index);
        await sleep(delay, signal);
        index = this.#current;
      }
    }
  }

  /**
   * Chooses the node for a healthy watch whose stream has reached its maximum age. Moving on lets a node that has
   * returned get watches again. A node that is cut off would accept the stream, so it must be skipped.
   * @param {number} current @param {AbortSignal} [signal]
   */
  async #nextReadyNode(current, signal) {
    for (let step = 1; step < this.nodes.length; step++) {
      const index = (current + step) % this.nodes.length;
      if (globalThis.origin) return index; // a page may not read /readyz, and relies on the LagTimer's trial

      const attempt = new Attempt(this.nodes[index], signal);
      const probe = attempt.send("/readyz", undefined, { method: "GET" }, FAILOVER_TIMEOUT);
      const isReady = await probe.then(() => true, () => (attempt.status ?? 503) !== 503); // a proxy may hide the path
      attempt.abort();
      attempt.close();
      if (isReady) return index;
    }
    return current;
  }
}

/** An Attempt is one request to one node. It is aborted when the node is silent for too long. */
class Attempt {
  silenceTimeout = ATTEMPT_TIMEOUT; // it applies to each chunk of a response, so a slow download can take any time
  isSilent = false;
  waitingSince = Infinity; // when the current wait for the node began, if there is one
  /** @type {number | undefined} */
  status;

  #controller = new AbortController();
  #node;
  #signal;

  /** @param {string} node @param {AbortSignal} [signal] */
  constructor(node, signal) {
    this.#node = node;
    this.#signal = signal;
    signal?.addEventListener("abort", this);
  }

  handleEvent() {
    this.abort();
  }

  /** @param {Error} [reason] */
  abort(reason) {
    this.#controller.abort(reason);
  }

  timeOut() {
    this.isSilent = true;
    this.abort(new DOMException("the node has not responded in time", "TimeoutError"));
  }

  close() {
    this.#signal?.removeEventListener("abort", this);
  }

  /**
   * Returns a response whose status is successful or expected, and throws any other.
   * @param {string} target @param {string | undefined} token @param {Omit<Call, "path">} call @param {number} timeout
   */
  async send(target, token, { method, headers, body, expected }, timeout) {
    this.#signal?.throwIfAborted();
    if (token) headers = { ...headers, Authorization: `Bearer ${token}` };

    // Nodes never redirect. With redirect and window set like this, fetch does not copy the body just in case.
    const { signal } = this.#controller;
    /** @type {RequestInit} */
    const request = { method, headers, body, signal, redirect: "error", window: null };
    if (!IS_NODE) request.cache = "no-store"; // Node.js has no cache, and would only add headers
    const response = await this.#within(timeout, fetch(this.#node + target, request));

    // A proxy's own response says nothing about the key or the write, except that a body is too large.
    const status = (this.status = response.status);
    if (!response.headers.has("Holdfast-Node") && status !== 413) {
      throw new Error(`status ${status} from a proxy or another server`);
    }
    if (response.ok || expected?.includes(status)) return response;

    const problem = await this.#within(timeout, response.json()).catch(() => ({})); // a response to HEAD has no body
    throw new Rejection({ ...problem, status, retryAfter: Number(response.headers.get("Retry-After")) || undefined });
  }

  /** @param {Response} response */
  async readAll(response) {
    const length = Number(response.headers.get("Content-Length") ?? NaN);
    if (!response.body || length === 0) return new Uint8Array();

    // Node.js receives a short body without waiting for its reader, and frees the connection. To read the end of the
    // stream as well would take a sixth of the CPU time of a get.
    const mayEndEarly = IS_NODE && length <= 4096 && !response.headers.has("Content-Encoding");
    const reader = response.body.getReader();
    const chunks = [];
    for (;;) {
      const { done, value } = await this.#within(this.silenceTimeout, reader.read());
      if (done) return concatenate(chunks);
      if (mayEndEarly && value.length === length) return value;
      chunks.push(value);
    }
  }

  /**
   * Yields the message in each line of a stream.
   * @param {Response} response @returns {AsyncGenerator<Message, void>}
   */
  async *readLines(response) {
    if (!response.body) return;

    const reader = response.body.getReader();
    const lineDecoder = new TextDecoder();
    for (let rest = ""; ; ) {
      const { done, value } = await this.#within(this.silenceTimeout, reader.read());
      if (done) return;
      const lines = lineDecoder.decode(value, { stream: true }).split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? "";
      for (const line of lines) yield JSON.parse(line);
    }
  }

  /**
   * Returns the error that the caller sees for a failure of this attempt.
   * @param {any} cause @returns {HoldfastError}
   */
  explain(cause) {
    if (cause instanceof HoldfastError) return cause;

    const reason = cause.cause ?? cause; // "fetch failed" explains nothing
    const isUntrusted = UNTRUSTED_CERTIFICATE.test(reason.code);
    const hint = isUntrusted ? "; check the certificate, and that NODE_EXTRA_CA_CERTS names the cluster's ca.crt" : "";
    const error = new HoldfastError(`${this.#node}: ${reason.message || reason.code}${hint}`, { cause: reason });
    error.mayBeApplied = !isUntrusted && !NOT_CONNECTED.test(reason.code);
    error.isRetryable = !isUntrusted;
    return error;
  }

  /** @template T @param {number} timeout @param {Promise<T>} promise */
  async #within(timeout, promise) {
    const timer = setTimeout(() => this.timeOut(), timeout);
    this.waitingSince = Date.now();
    try {
      return await promise;
    } finally {
      this.waitingSince = Infinity;
      clearTimeout(timer);
    }
  }
}

/** A RetryPolicy decides whether and when one call or watch tries again. */
class RetryPolicy {
  failures = 0;

  #tokens;
  #nodeCount;
  #untrusted = 0; // the number of consecutive nodes with a certificate that is not trusted
  #hasConnected = false;
  /** @type {number | undefined} */
  #unauthenticatedSince;

  /** @param {Cluster} cluster */
  constructor({ tokens, nodes }) {
    this.#tokens = tokens;
    this.#nodeCount = nodes.length;
  }

  /**
   * Counts a failure, and returns 100 to 500 ms for the quick retries. The range then doubles with each failure, up
   * to 1 to 5 s, so that a crowd of clients does not keep a recovering node overloaded.
   */
  nextBackoff() {
    this.failures++;
    const quickRetries = Math.max(2, this.#nodeCount - 1); // dead nodes must not delay the attempt at a healthy one
    const doublings = Math.max(0, this.failures - quickRetries);
    const longest = Math.min(FIRST_BACKOFF * 2 ** doublings, MAX_BACKOFF);
    return longest * (0.2 + 0.8 * Math.random());
  }

  resetBackoff() {
    this.failures = 0;
  }

  noteConnected() {
    this.#hasConnected = true;
    this.#unauthenticatedSince = undefined;
  }

  /** @param {HoldfastError} error @param {string} [token] */
  delayOrThrow(error, token) {
    if (error instanceof Rejection && error.status === 401) return this.#renewOrThrow(error, token);
    if (error instanceof Rejection && !error.isRetryable) throw error;

    // One node may have a bad certificate. If all have, the CA is missing, unless a watch has already worked.
    this.#untrusted = error.isRetryable ? 0 : this.#untrusted + 1;
    if (this.#untrusted >= this.#nodeCount && !this.#hasConnected) throw error;

    this.#unauthenticatedSince = undefined;
    const isInProgress = error instanceof Rejection && error.status === 409; // the earlier attempt should end soon
    return (isInProgress ? 0 : 1000 * retryAfter(error)) + this.nextBackoff();
  }

  /** @param {{ reason: string, retry_after: number }} event @param {string} [token] */
  delayAfterEnd(event, token) {
    if (event.reason === "max-age") return 1000 * event.retry_after; // nothing has failed
    if (event.reason !== "unauthenticated") return Math.max(1000 * event.retry_after, this.nextBackoff());
    this.#tokens.discard(token);
    return this.nextBackoff();
  }

  /** @param {Rejection} error @param {string} [token] */
  #renewOrThrow(error, token) {
    if (!this.#tokens.isRenewable) throw error;
    if (this.#unauthenticatedSince === undefined) {
      this.#unauthenticatedSince = Date.now();
      this.#tokens.discard(token);
      return 0;
    }

    // Even a new token fails for a while if the issuer has just rotated its signing key.
    if (Date.now() - this.#unauthenticatedSince > ROTATION_TIMEOUT) throw error;
    if (this.#tokens.age > RENEWAL_INTERVAL) this.#tokens.discard(token);
    return 1000 + this.nextBackoff();
  }
}

/** A TokenCache lets concurrent calls share one renewal, because a refresh token may be valid only once. */
class TokenCache {
  /** @type {string | undefined} The token, or "" if the client has none. It is undefined until it has been renewed. */
  current;

  #source;
  #obtained = 0;
  /** @type {Promise<string> | undefined} */
  #renewal;

  /** @param {api.Token} [source] */
  constructor(source) {
    if (typeof source === "function") this.#source = source;
    else this.current = checkHeader("the token", (source ?? "").trim());
  }

  get isRenewable() {
    return this.#source !== undefined;
  }

  get age() {
    return Date.now() - this.#obtained;
  }

  /** @param {AbortSignal} [signal] */
  async get(signal) {
    if (this.current !== undefined) return this.current;
    this.#renewal ??= this.#renewInTime().finally(() => (this.#renewal = undefined));
    return abortable(this.#renewal, signal);
  }

  /** @param {string} [token] */
  discard(token) {
    if (this.isRenewable && this.current === token) this.current = undefined;
  }

  /**
   * Gives up on a token function that hangs. If its token arrives after all, later calls use it.
   * @returns {Promise<string>}
   */
  #renewInTime() {
    return new Promise((resolve, reject) => {
      const expire = () => reject(new DOMException("the token function has not returned in time", "TimeoutError"));
      const timer = setTimeout(expire, RENEWAL_TIMEOUT);
      this.#renew().then(resolve, reject).finally(() => clearTimeout(timer));
    });
  }

  async #renew() {
    const token = await this.#source?.();
    if (typeof token !== "string") throw new TypeError("the token function must return a string");

    this.current = checkHeader("the token", token.trim()); // a token from a file ends with a newline
    this.#obtained = Date.now();
    return this.current;
  }
}

/**
 * Returns a random pause after a round of update that has lost a conflict. The first pause may be long, so that the
 * transactions that wait for the same keys can finish. Later ones shrink, to favour those who have waited longest.
 * @param {number} round @param {number} took @param {number} timeLeft
 */
function conflictDelay(round, took, timeLeft) {
  const longest = Math.min(Math.min(64 * took, 4_000) / Math.min(round, 16), timeLeft / 3);
  return Math.random() * Math.max(longest, 10);
}

// Watches and mirrors.

/** @typedef {{ events: any[], cursor?: string, released?: [number, number][] }} Message */

/** A WatchProgress turns the messages of all streams of a watch into events, without those that a stream replays. */
class WatchProgress {
  /** @type {string | undefined} The next stream continues here, or starts over. */
  cursor;

  #isSynced = false; // cursors are not valid between "resync" and "synced"
  /** @type {Map<number, number>} The sequence of the last change of each partition. */
  #seen = new Map();
  /** @type {Map<string, any[]> | undefined} With whole transactions, the changes that no message has released yet. */
  #withheld;

  constructor(isWhole = false) {
    if (isWhole) this.#withheld = new Map();
  }

  resync() {
    this.cursor = undefined;
    this.#isSynced = false;
    this.#seen.clear();
    this.#withheld?.clear();
    return { type: "resync" };
  }

  /**
   * Returns the events that the application gets now.
   * @param {Message} message
   */
  advance(message) {
    const shown = [];
    const confirmations = []; // they cover the released changes, so they come last
    let lastNew; // the ID of the last change, unless it was a duplicate
    for (const event of message.events) {
      if (event.type === "resync") {
        shown.push(this.resync());
      } else if (isChange(event)) {
        // A transaction's changes in one partition share a sequence, and follow one another.
        const id = changeID(event);
        if (id !== lastNew && event.sequence <= (this.#seen.get(event.partition) ?? 0)) continue;
        lastNew = id;
        this.#seen.set(event.partition, event.sequence);

        if (!this.#withheld) shown.push(withText(event));
        else if (this.#withheld.has(id)) this.#withheld.get(id)?.push(withText(event));
        else this.#withheld.set(id, [withText(event)]);
      } else if (event.type !== "end") {
        if (event.type === "synced") this.#isSynced = true;
        if (this.#withheld && event.type !== "item") confirmations.push(event);
        else shown.push(withText(event));
      }
    }
    if (this.#isSynced) this.cursor = message.cursor ?? this.cursor;
    if (!this.#withheld) return shown;

    // Unless a message lists what it releases, it releases its own changes, even the duplicates.
    for (const id of message.released?.map(String) ?? message.events.filter(isChange).map(changeID)) {
      for (const change of this.#withheld.get(id) ?? []) shown.push(change);
      this.#withheld.delete(id);
    }
    return shown.concat(confirmations);
  }
}

/** A LagTimer decides when a watch leaves a node that keeps reporting it as behind. */
class LagTimer {
  #since = Date.now();
  #changedAt = -Infinity;
  #patience = FIRST_PATIENCE;
  #isBehind = false; // the last report has listed most partitions
  #isOnTrial = false; // the watch has left a healthy stream, and the next node has not yet shown that it is healthy too

  restart() {
    this.#since = Date.now();
  }

  beginTrial() {
    this.#isOnTrial = !this.#isBehind;
  }

  /** @param {{ type: string, behind?: number[], partitions?: number }} event */
  shouldLeave(event) {
    const { type, behind = [], partitions = 0 } = event;
    if (isChange(event)) this.#changedAt = Date.now();
    if (type !== "bookmark" && type !== "synced") return false;

    // A node that is cut off lacks most of the partitions. If it lacks fewer, they are probably down for all nodes.
    this.#isBehind = 2 * behind.length > partitions;
    if (!this.#isBehind) {
      this.#patience = FIRST_PATIENCE;
      this.#isOnTrial = false;
      this.restart();
      return false;
    }

    // A node lists all partitions while the watch catches up, so only a shorter list proves that it lacks them.
    const failsTrial = this.#isOnTrial && behind.length < partitions;
    const isPatient = Date.now() - this.#since < this.#patience || Date.now() - this.#changedAt < STAY_AFTER_CHANGE;
    if (isPatient && !failsTrial) return false;

    this.#isOnTrial = false;
    this.#patience = Math.min(2 * this.#patience, MAX_PATIENCE); // another node does not help if all are behind
    return true;
  }
}

/** @implements {api.Mirror} */
class Mirror {
  /** @type {Map<string, api.Entry>} */
  #contents = new Map();
  #isShared = false; // the application has #contents as a view, so the next change must copy it
  /** @type {Map<string, api.Entry> | undefined} The contents since "resync", while they are incomplete. */
  #rebuilt;
  #version = 0;
  #confirmed = new Stopwatch();
  /** @type {PromiseWithResolvers<void>} It is resolved and replaced at each change, and resolved at the end. */
  #changed = Promise.withResolvers();
  #closing = new AbortController();
  /** @type {{ error: unknown } | undefined} */
  #failure;

  /** @param {Cluster} cluster @param {string} prefix @param {api.MirrorOptions} options */
  static async open(cluster, prefix, options) {
    const mirror = new Mirror();
    const firstView = mirror.#changed.promise;
    void mirror.#run(cluster, prefix, options);
    await firstView;
    if (mirror.#version === 0) throw mirror.#failure?.error;
    return mirror;
  }

  /** @param {string} key */
  get(key) {
    return this.#contents.get(key);
  }

  get view() {
    this.#isShared = true;
    return this.#contents;
  }

  get age() {
    return this.#confirmed.elapsed;
  }

  async *[Symbol.asyncIterator]() {
    for (let shown = 0; !this.#closing.signal.aborted; ) {
      if (shown < this.#version) {
        shown = this.#version;
        yield this.view;
      } else if (this.#failure) {
        throw this.#failure.error;
      } else {
        await this.#changed.promise;
      }
    }
  }

  close() {
    this.#closing.abort();
  }

  [Symbol.dispose]() {
    this.close();
  }

  /** @param {Cluster} cluster @param {string} prefix @param {api.MirrorOptions} options */
  async #run(cluster, prefix, { renewals = true, onConnection, signal: callerSignal }) {
    const signal = AbortSignal.any([this.#closing.signal, ...(callerSignal ? [callerSignal] : [])]);
    const startDeadline = Date.now() + cluster.timeout;
    try {
      for await (const events of cluster.follow(prefix, { renewals, isWhole: true, signal })) {
        signal.throwIfAborted();
        const [first] = events;
        if (first?.type === "connected" || first?.type === "disconnected") onConnection?.(first);
        if (first?.type === "disconnected" && this.#version === 0 && Date.now() >= startDeadline) throw first.error;
        this.#apply(events);
      }
    } catch (error) {
      this.#failure = { error };
      this.#changed.resolve();
    }
  }

  /**
   * Applies a message without yielding to other code, which therefore never sees a part of it.
   * @param {any[]} events
   */
  #apply(events) {
    let hasChanged = false;
    for (const event of events) {
      const { type, key, key_base64, etag, value, value_base64, content_type, content_encoding } = event;
      if (type === "resync") {
        this.#rebuilt = new Map();
      } else if (type === "synced" && this.#rebuilt) {
        this.#contents = this.#rebuilt;
        this.#isShared = false;
        this.#rebuilt = undefined;
        hasChanged = true;
      } else if (type === "item" || isChange(event)) {
        const contents = this.#rebuilt ?? this.#writableContents();
        const old = contents.get(key);
        const entry = { key, key_base64, etag, value, value_base64, content_type, content_encoding };
        if (type === "delete") contents.delete(key);
        else if (!event.refreshed) contents.set(key, entry);
        else if (old) contents.set(key, { ...old, etag }); // only the TTL is new, so the event carries no value
        hasChanged ||= !this.#rebuilt;
      }

      const isCurrent = (type === "synced" || type === "bookmark") && !event.behind?.length;
      if (isCurrent && !this.#rebuilt) this.#confirmed = new Stopwatch();
    }

    if (!hasChanged) return;
    this.#version++;
    this.#changed.resolve();
    this.#changed = Promise.withResolvers();
  }

  #writableContents() {
    if (this.#isShared) this.#contents = new Map(this.#contents);
    this.#isShared = false;
    return this.#contents;
  }
}

// Locks. Their keys, values and tokens are those of the Go package lock, so that the clients exclude each other.

/** @implements {api.Lock} */
class Lock {
  token = 0n;

  #store;
  #name;
  #keys;
  #ttl;
  #tokenTTL; // 0 if the token's key does not expire
  #ending = new AbortController();
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #expiry;

  // The TTL counts from when the last successful request was first sent, because the response may have been delayed,
  // or may be the remembered result of an earlier attempt.
  #sent = new Stopwatch();

  /** @param {Holdfast} store @param {string} name @param {api.LockOptions} options */
  constructor(store, name, { ttl = "15s", value = "", tokenTTL }) {
    this.#store = store;
    this.#name = name;
    this.#keys = lockKeys(name);
    this.#ttl = parseDuration(ttl);
    this.#tokenTTL = tokenTTL === undefined ? 0 : parseDuration(tokenTTL);
    if (this.#ttl < MIN_LOCK_TTL) throw new TypeError(`the TTL of a lock must be at least 1s, not ${ttl}`);
    this.check = Object.freeze({ key: this.#keys.lock, value: `${randomID()} ${value}` });
  }

  get signal() {
    return this.#ending.signal;
  }

  get isHeld() {
    if (this.#timeLeft <= 0) this.#lose("it was not renewed in time");
    return !this.signal.aborted;
  }

  async release() {
    this.#end(new DOMException(`the lock "${this.#name}" is released`, "AbortError"));
    await this.#store.transact({ checks: [this.check], then: [{ op: "delete", key: this.#keys.lock }] });
  }

  async [Symbol.asyncDispose]() {
    await this.release().catch(() => {}); // the lock then expires by itself
  }

  /**
   * Writes the lock's key and raises the token in one transaction. Returns false if there is another owner.
   * @param {AbortSignal} [signal]
   */
  async acquire(signal) {
    const { lock, token } = this.#keys;
    const last = await (await this.#store.get(token, { signal }))?.text();

    // The token rises to the current time in microseconds, and at least by one. A simple counter would repeat tokens
    // after its key has expired, or after the cluster is restored from a backup.
    const now = BigInt(Date.now()) * 1000n;
    const lastToken = parseToken(last);
    this.token = now > lastToken ? now : lastToken + 1n;

    /** @type {api.Check} A changed token means that another client was faster. */
    const tokenUnchanged = last === undefined ? { key: token, absent: true } : { key: token, value: last };
    /** @type {api.Transaction} */
    const claim = {
      checks: [{ key: lock, absent: true }, tokenUnchanged],
      then: [
        { op: "put", ...this.check, ttl: `${this.#ttl}ms` },
        { op: "increment", key: token, delta: this.token - lastToken, ttl: this.#tokenKeyTTL },
      ],
    };
    this.#sent = new Stopwatch();
    this.#watchClock();
    try {
      const whileUseful = signal ? AbortSignal.any([this.signal, signal]) : this.signal;
      const { succeeded } = await this.#store.transact(claim, { signal: whileUseful });
      if (!succeeded) {
        this.#end();
        return false;
      }
      if (!this.isHeld) throw this.signal.reason;
    } catch (error) {
      // The key may have been written, so others should not have to wait until it expires.
      this.#end();
      const isRejected = error instanceof HoldfastError && !error.mayBeApplied;
      if (!isRejected) void this[Symbol.asyncDispose]();
      throw error;
    }

    void this.#keepRenewed();
    return true;
  }

  async #keepRenewed() {
    const { signal } = this;
    while (this.isHeld) {
      try {
        // A quarter of the TTL leaves about half of it for the retries.
        await sleep(Math.max(LOCK_RETRY_DELAY, this.#ttl / 4 - this.#sent.elapsed), signal);

        /** @type {api.Operation[]} */
        const then = [{ op: "touch", key: this.#keys.lock, ttl: `${this.#ttl}ms` }];
        if (this.#tokenTTL > 0) then.push({ op: "touch", key: this.#keys.token, ttl: this.#tokenKeyTTL });
        const sent = new Stopwatch();
        const { succeeded } = await this.#store.transact({ checks: [this.check], then }, { signal });

        if (!succeeded) this.#lose("its key was deleted or replaced");
        if (this.isHeld) this.#sent = sent; // a late renewal must not revive a lost lock
      } catch {
        // The loop retries until the lock's time has run out.
      }
    }
  }

  /** Aborts the signal as soon as the lock's time has run out. */
  #watchClock() {
    if (this.isHeld) this.#expiry = setTimeout(() => this.#watchClock(), Math.min(this.#timeLeft, MAX_TIMER));
  }

  /** A fifth of the TTL is given up, in case the cluster's clocks run faster than this one. */
  get #timeLeft() {
    return 0.8 * this.#ttl - this.#sent.elapsed;
  }

  /** The token's key must outlive the lock, and the time that the token stands for, which may lie in the future. */
  get #tokenKeyTTL() {
    const outlived = Math.max(this.#ttl, Number(this.token / 1000n) - Date.now());
    const isForever = this.#tokenTTL === 0 || Math.max(outlived, this.#tokenTTL) > MAX_TOKEN_TTL;
    return isForever ? "none" : `${outlived + this.#tokenTTL}ms`;
  }

  /** @param {string} reason */
  #lose(reason) {
    this.#end(new LockLost(`the lock "${this.#name}" is lost: ${reason}`));
  }

  /** @param {Error} [reason] */
  #end(reason) {
    clearTimeout(this.#expiry);
    this.#ending.abort(reason);
  }
}

/**
 * Returns the keys of a lock. They share a hash tag, so they are in one partition.
 * @param {string} name
 */
function lockKeys(name) {
  const stem = /[{}]/.test(name) ? name : `{${name}}`;
  if (typeof name !== "string" || !/^[^{]*\{[^}]+\}/.test(stem)) {
    throw new TypeError("a lock needs a name without braces, such as report, or with a hash tag, as in shop/{report}");
  }
  return { lock: `${stem}lock`, token: `${stem}token` };
}

/** Returns 0 for malformed text, which then makes the increment of the token fail. */
function parseToken(text = "") {
  return /^-?\d+$/.test(text) ? BigInt(text) : 0n;
}

/**
 * Returns the milliseconds of a duration such as "1m30s".
 * @param {string} text
 */
function parseDuration(text) {
  /** @type {Record<string, number>} */
  const units = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };
  if (!/^(\d+(\.\d+)?(ms|[smhd]))+$/.test(text)) throw new TypeError(`${text} is not a duration such as "15s"`);

  let total = 0;
  for (const [, number, unit] of text.matchAll(/([\d.]+)([a-z]+)/g)) total += Number(number) * units[unit];
  return Math.floor(total);
}

/** A Stopwatch reads both clocks: the monotonic one may stop while the device sleeps, and the other may be set back. */
class Stopwatch {
  #monotonic = performance.now();
  #wall = Date.now();

  get elapsed() {
    return Math.max(performance.now() - this.#monotonic, Date.now() - this.#wall);
  }
}

// Requests.

/**
 * Returns a node's URL without a final slash. A path refers to the page's own origin.
 * @param {string} node
 */
function baseURL(node) {
  // fetch would refuse such a URL as if the connection had failed, and quote the password.
  if (/^(\w*:?\/\/)?[^/]*@/.test(node)) throw new TypeError("a node's URL must not contain a user name or password");
  if (!/^(https?:\/)?\//.test(node)) throw new TypeError(`the URL "${node}" must begin with https://, http:// or /`);
  return new URL(node, globalThis.location?.href).href.replace(/\/$/, "");
}

/**
 * Rejects keys that a proxy may refuse, because a page cannot tell such a refusal from a failure worth retrying.
 * @param {string} key
 */
function keyPath(key) {
  const isTooLong = () => 3 * key.length > MAX_KEY_BYTES && new TextEncoder().encode(key).length > MAX_KEY_BYTES;
  if (typeof key !== "string" || key === "" || isTooLong()) {
    throw new TypeError(`a key must be a string of 1 to ${MAX_KEY_BYTES} bytes`);
  }

  // fetch would resolve "." and ".." as path segments, even if they were escaped.
  if (key === "." || key === ".." || key.includes("\0") || !key.isWellFormed() || climbsAboveRoot(`/v1/kv/${key}`)) {
    throw new TypeError(`the key ${JSON.stringify(key)} cannot be part of a URL; use transact`);
  }
  return `/v1/kv/${encodeURIComponent(key)}`;
}

/** @param {string} path */
function climbsAboveRoot(path) {
  let depth = 0;
  for (const segment of path.split("/")) {
    if (segment === "..") depth--;
    else if (segment !== "" && segment !== ".") depth++;
    if (depth < 0) return true;
  }
  return false;
}

/** @param {Call} call */
function queryString({ query, isPoll }) {
  const parameters = [];
  if (!isPoll && !query?.timeout) parameters.push("timeout=5s");
  for (const name in query) {
    if (query[name] !== undefined) parameters.push(`${name}=${encodeURIComponent(query[name])}`);
  }
  return `?${parameters.join("&")}`;
}

/**
 * Returns an immutable body, so that all attempts send the same bytes.
 * @param {api.Value} value @returns {Body}
 */
function toBody(value) {
  // A Blob is slower than a short string, but knows its size in bytes, which matters for long ones.
  if (typeof value === "string" && value.length < 4096) return value;
  if (typeof value === "string") return new Blob([value], { type: TEXT_TYPE });
  if (value instanceof Blob) return value;
  if (value instanceof ArrayBuffer) return new Uint8Array(value.slice(0));
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice();
  throw new TypeError("a value must be a string, a Blob or bytes; use JSON.stringify for anything else");
}

/** @param {Body} [body] */
function sizeOf(body) {
  return body instanceof Blob ? body.size : (body?.length ?? 0);
}

/**
 * Encodes a transaction or a batch.
 * @param {object} request
 */
function jsonBody(request) {
  const text = JSON.stringify(request, (name, value) => {
    // JSON.stringify would drop such a condition, and the write would be unconditional.
    if (value === undefined && ["etag", "if_match", "if_none_match", "at_least", "at_most"].includes(name)) {
      throw new TypeError(`${name} is undefined; pass a value, or leave the condition out`);
    }
    if (name === "key" && value?.isWellFormed?.() === false) throw new TypeError("the key is not text; use key_base64");
    if (typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER) {
      throw new TypeError(`${name} is too large for a number, which would be rounded; pass a bigint`);
    }
    return typeof value === "bigint" ? /** @type {any} */ (JSON).rawJSON(value) : value;
  });
  return toBody(text);
}

/**
 * Returns the options of a call, or throws if it does not take one. A misspelled condition must not be ignored.
 * @template {object} T @param {T} options @param {string[]} names
 */
function checkOptions(options, ...names) {
  return checkNames(options, [...names, "signal"]);
}

/** @template {object} T @param {T} options @param {string[]} known @returns {T} */
function checkNames(options, known) {
  const isPlain = typeof options === "object" && !(options instanceof AbortSignal || options instanceof Promise);
  if (!isPlain || Symbol.iterator in options) throw new TypeError("options must be a plain object");

  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown) throw new TypeError(`unknown option "${unknown}"; this call takes ${known.join(", ")}`);
  return options;
}

/** @param {string} prefix */
function checkPrefix(prefix) {
  if (typeof prefix !== "string") throw new TypeError('a prefix must be a string; "" selects all keys');
  return prefix;
}

/** @param {string} name @param {unknown} etag */
function checkETag(name, etag) {
  if (typeof etag === "string" && etag !== "") return checkHeader(name, etag);
  throw new TypeError(`${name} is ${JSON.stringify(etag)}; pass an ETag, or leave it out`);
}

/**
 * fetch rejects an invalid header in the same way as it reports a broken connection.
 * @param {string} name @param {string} text
 */
function checkHeader(name, text) {
  if (/[^ -~]/.test(text)) throw new TypeError(`${name} must consist of printable ASCII characters`);
  return text;
}

/**
 * Throws if an ETag is missing, because the write would then be unconditional.
 * @param {api.PutOptions} options
 */
function writeHeaders(options) {
  /** @type {Record<string, string>} */
  const headers = { "Idempotency-Key": checkHeader("idempotencyKey", options.idempotencyKey ?? randomID()) };
  if ("ifMatch" in options) headers["If-Match"] = checkETag("ifMatch", options.ifMatch);
  if (options.ifAbsent) headers["If-None-Match"] = "*";
  if (options.contentType !== undefined) headers["Content-Type"] = checkHeader("contentType", options.contentType);
  return headers;
}

/** crypto.randomUUID is faster, but pages without TLS do not have it. */
function randomID() {
  return crypto.randomUUID?.() ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
}

// Responses.

/**
 * Throws if a 404 is about the path, as when a node's URL ends in /v1. It would otherwise pass for a missing key.
 * @param {Uint8Array} content @param {string} node
 */
function checkRoute(content, node) {
  const code = "no-such-route";
  if (content.length === 0 || JSON.parse(decoder.decode(content)).code !== code) return; // HEAD has no body
  throw new Rejection({ status: 404, code, detail: `${node} does not lead to the API; remove the path from this URL` });
}

/**
 * Throws if a write has had no effect although an earlier attempt still may.
 * @param {Reply} reply
 */
function settled(reply) {
  if (reply.isInDoubt && !reply.response.ok) throw unsettledError();
  return reply;
}

/**
 * Returns a copy of a response that no longer depends on the connection.
 * @param {Reply} reply
 */
function toResponse({ response, content }) {
  return new Response(content.length > 0 ? content : null, response);
}

/** @param {Reply} reply */
function storedValue(reply) {
  if (!reply.response.ok) return null;
  return Object.assign(IS_NODE ? new BufferedResponse(reply) : toResponse(reply), { etag: newETag(reply) ?? "" });
}

/**
 * A BufferedResponse creates a stream only on demand, because in Node.js that takes a quarter of the CPU time of a get.
 * Other runtimes must not use it, because their own functions, such as Cache.put, would see no body.
 */
class BufferedResponse extends Response {
  #reply;
  /** @type {Response | undefined} */
  #streamed;

  /** @param {Reply} reply */
  constructor(reply) {
    super();
    this.#reply = reply;
  }

  get headers() {
    return this.#reply.response.headers;
  }

  get body() {
    return (this.#streamed ??= this.clone()).body;
  }

  clone() {
    return toResponse(this.#reply);
  }

  async text() {
    return decoder.decode(this.#reply.content).replace(/^\uFEFF/, ""); // as Response.text does
  }

  async json() {
    return JSON.parse(await this.text());
  }

  async bytes() {
    return new Uint8Array(this.#reply.content);
  }

  async arrayBuffer() {
    return (await this.bytes()).buffer;
  }

  blob() {
    return this.clone().blob();
  }

  formData() {
    return this.clone().formData();
  }
}

/** @param {Reply} reply */
function newETag({ response }) {
  return response.ok ? response.headers.get("ETag") : null;
}

/** @param {Reply} reply */
function toJSON({ content }) {
  return JSON.parse(decoder.decode(content));
}

/**
 * Adds the key and the value as strings where the node has sent only base64.
 * @template {{ key?: string, key_base64?: string, value?: string, value_base64?: string }} T @param {T} item
 */
function withText(item) {
  if (item.value_base64 !== undefined) item.value = decoder.decode(Uint8Array.fromBase64(item.value_base64));

  // Lone surrogates stand for the bytes from 0x80 on, so that the key differs from all others, and no call accepts it.
  if (item.key_base64 !== undefined) {
    const bytes = Array.from(Uint8Array.fromBase64(item.key_base64));
    item.key = String.fromCharCode(...bytes.map((byte) => (byte < 0x80 ? byte : 0xdc00 + byte)));
  }
  return item;
}

/** @param {Uint8Array<ArrayBuffer>[]} chunks */
function concatenate(chunks) {
  if (chunks.length === 1) return chunks[0];

  const bytes = new Uint8Array(chunks.reduce((sum, chunk) => sum + chunk.length, 0));
  let offset = 0;
  for (const chunk of chunks) {
    bytes.set(chunk, offset);
    offset += chunk.length;
  }
  return bytes;
}

/**
 * 409 means that another attempt at the write is in progress.
 * @param {number} status
 */
function isOutcomeUnknown(status) {
  return status === 409 || (status >= 500 && ![501, 503, 505, 507].includes(status));
}

/**
 * Returns the error of a whole call. Once the outcome of any attempt is unknown, so is that of the write.
 * @param {any} error @param {boolean} isInDoubt
 */
function withOutcome(error, isInDoubt) {
  if (!(error instanceof HoldfastError)) {
    if (!isInDoubt) return error; // the token function has failed
    error = finalError(error?.message ?? String(error), { cause: error });
  }
  error.mayBeApplied = isInDoubt;
  if (isInDoubt) error.message = `outcome unknown: ${error.message}`;
  return error;
}

function unsettledError() {
  return withOutcome(new HoldfastError("a retry wrote nothing, but an earlier attempt still may"), true);
}

/** @param {string} message @param {ErrorOptions} [options] */
function finalError(message, options) {
  return Object.assign(new HoldfastError(message, options), { isRetryable: false });
}

/** @param {HoldfastError} error */
const retryAfter = (error) => (error instanceof Rejection && error.retryAfter) || 0;
/** @param {{ op: string }} operation */
const isWrite = ({ op }) => op !== "get";
/** @param {api.BatchResult} result */
const hasFailed = ({ status }) => status !== 200 && !KEY_STATUSES.includes(status);
/** @param {{ type: string }} event */
const isChange = ({ type }) => type === "put" || type === "delete";
/** @param {{ partition: number, sequence: number }} change */
const changeID = ({ partition, sequence }) => `${partition},${sequence}`;

/**
 * Waits for a promise, but throws as soon as the signal is aborted.
 * @template T @param {Promise<T>} promise @param {AbortSignal} [signal] @returns {Promise<T>}
 */
function abortable(promise, signal) {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal?.reason);
    if (signal?.aborted) abort();
    signal?.addEventListener("abort", abort);
    promise.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}

/** @param {number} ms @param {AbortSignal} [signal] */
function sleep(ms, signal) {
  const { promise, resolve } = Promise.withResolvers();
  const timer = setTimeout(resolve, Math.min(ms, MAX_TIMER));
  return abortable(promise, signal).finally(() => clearTimeout(timer));
}
