// A Holdfast client for browsers and Node.js. holdfast.d.ts documents the API, and docs/use/browsers.md introduces it.

// All times are in milliseconds.
const ATTEMPT_TIMEOUT = 7_000; // the node gives up after 5 s, and explains why
const RETRY_TIMEOUT = 30_000;
const MAX_CALL_TIME = 540_000; // nodes forget an idempotency key after 10 minutes, so a later retry could apply twice
const SILENCE_TIMEOUT = 25_000; // a watch receives a bookmark every 10 s
const FIRST_PATIENCE = 18_000; // a watch leaves its node at the second bookmark that says it is behind
const MAX_PATIENCE = 300_000;
const STAY_AFTER_CHANGE = 10_000; // if a partition is down, no other node could resume the watch
const ROTATION_TIMEOUT = 20_000; // nodes learn of an issuer's new signing key within this time
const RENEWAL_INTERVAL = 5_000;
const RENEWAL_TIMEOUT = 30_000;
const FIRST_BACKOFF = 500;
const MAX_BACKOFF = 5_000;

// fetch does not report the progress of an upload, so timeouts allow for a link of 128 kbit/s.
const UPLOAD_BYTES_PER_MS = 16;

// No node accepts a larger body. A proxy rejects it without CORS headers, which looks like a failure worth retrying.
const MAX_BODY_BYTES = 24 << 20;
const MAX_KEY_BYTES = 1024;

const RETRYABLE_STATUSES = [408, 409, 429, 503, 504];
const CONDITIONS = ["ifMatch", "ifAbsent"];
const JSON_BODY = { "Content-Type": "application/json" };

export class Rejection extends Error {
  name = "Rejection";
  mayBeApplied = false;

  constructor({ status, code, detail, retryAfter }) {
    super(detail ?? `status ${status}`);
    Object.assign(this, { status, code, retryAfter });
  }
}

export function escapeSubject(subject) {
  return encodeURIComponent(subject).replace(/[!'()*]/g, (c) => `%${c.charCodeAt(0).toString(16).toUpperCase()}`);
}

export class Holdfast {
  #nodes;
  #current;
  #tokens;
  #uploading = 0; // the bytes of all unfinished requests, which share one link
  #unfinished = 0; // the number of these requests

  constructor(nodes, token) {
    if (!Array.isArray(nodes) || nodes.length === 0) throw new TypeError("nodes must be an array of one or more URLs");
    this.#nodes = nodes.map(baseURL);
    this.#current = Math.floor(Math.random() * nodes.length);
    this.#tokens = new TokenCache(token);
  }

  async get(key, options = {}) {
    const { signal } = checkOptions(options);
    const response = await this.request("GET", key, { signal });
    return response.ok ? response : null;
  }

  async put(key, value, options = {}) {
    const { ttl, keepTTL, contentType, signal } = checkOptions(options, "ttl", "keepTTL", "contentType", ...CONDITIONS);
    const headers = defined({ "Content-Type": contentType, ...conditionHeaders(options) });
    const query = { ttl, keep_ttl: keepTTL || undefined };
    return newETag(await this.request("PUT", key, { headers, query, signal, body: toBlob(value) }));
  }

  async setTTL(key, ttl, options = {}) {
    const { signal } = checkOptions(options, ...CONDITIONS);
    return newETag(await this.request("PATCH", key, { headers: conditionHeaders(options), query: { ttl }, signal }));
  }

  async delete(key, options = {}) {
    const { signal } = checkOptions(options, ...CONDITIONS);
    const response = await this.request("DELETE", key, { headers: conditionHeaders(options), signal });
    return response.ok;
  }

  async request(method, key, options = {}) {
    const { headers, query, body, signal } = checkOptions(options, "headers", "query", "body");
    const request = { headers, query, body, signal, expected: [304, 404, 412] };
    const { response, isInDoubt } = await this.#call(method, keyPath(key), request);
    if (isInDoubt && !response.ok) throw unsettledError();
    return response;
  }

  async *list(prefix, options = {}) {
    const { values, after, pageSize, perKey, signal } = checkOptions(options, "values", "after", "pageSize", "perKey");
    if (typeof prefix !== "string") throw new TypeError('a prefix must be a string; "" selects all keys');

    const common = { prefix, values, limit: pageSize, consistency: perKey ? "per_key" : undefined };
    let page = { next: after };
    do {
      const query = { ...common, after: page.next, after_base64: page.next_base64 };
      const { response } = await this.#call("GET", "/v1/kv", { query, signal });
      page = await response.json();
      yield* page.items;
    } while (page.next || page.next_base64);
  }

  async transact(transaction, options = {}) {
    const { signal } = checkOptions(options);
    const body = JSON.stringify(transaction, requireETags);
    const thenWrites = containsWrite(transaction.then);
    const elseWrites = containsWrite(transaction.else);
    const { response, isInDoubt } = await this.#call("POST", "/v1/txn", { headers: JSON_BODY, body, signal });

    const result = await response.json();
    const hasWritten = result.succeeded ? thenWrites : elseWrites;
    if (isInDoubt && (thenWrites || elseWrites) && !hasWritten) throw unsettledError();
    return result;
  }

  async *watch(prefix, options = {}) {
    const { signal } = checkOptions(options);
    let cursor;
    const lag = new LagTimer();
    const retries = new RetryPolicy(this.#tokens, this.#nodes.length);
    for (;;) {
      const token = await abortable(this.#tokens.get(), signal);
      const index = this.#current;
      const attempt = new Attempt(SILENCE_TIMEOUT, signal);
      let delay;

      try {
        // EventSource cannot send a token, and only a POST accepts a cursor of any length.
        const response = await attempt.send(this.#nodes[index] + "/v1/watch", token, {
          method: "POST",
          headers: { ...JSON_BODY, Accept: "application/x-ndjson" },
          body: JSON.stringify({ prefix, initial: true, values: true, cursor }),
        });
        retries.noteAuthenticated();
        lag.restart();
        yield { type: "connected", node: response.headers.get("Holdfast-Node") };
        if (!cursor) yield { type: "resync" };

        for await (const message of parseLines(attempt.read(response))) {
          for (const event of message.events) {
            signal?.throwIfAborted();
            if (event.type === "resync") cursor = undefined;
            if (event.type === "end") delay = retries.delayAfterEnd(event, token);
            else yield event;
          }
          cursor = message.cursor ?? cursor;
          if (message.events.some((event) => lag.shouldLeave(event))) break;

          // An overloaded node also accepts a watch, but ends it at once. Only a cursor on a live stream is progress.
          const hasEnded = delay !== undefined;
          if (message.cursor && !hasEnded) retries.resetBackoff();
        }
        delay ??= retries.nextBackoff();
      } catch (error) {
        signal?.throwIfAborted();
        delay ??= retries.delayOrThrow(error, token);
      } finally {
        attempt.close();
      }

      this.#avoid(index);
      yield { type: "disconnected" };
      await sleep(delay, signal);
    }
  }

  /**
   * Sends a request to one node after another, until it has received a complete response. isInDoubt reports that an
   * earlier attempt at a write had an unknown outcome. Nodes record an idempotency key only when they write, so that
   * attempt may still be applied unless the last one has written.
   */
  async #call(method, path, { query, headers, body, signal, expected }) {
    const target = `${path}?${new URLSearchParams(defined({ timeout: "5s", ...query }))}`;
    const request = { method, headers: new Headers(headers), body: body === undefined ? body : toBlob(body) };
    const isWrite = !["GET", "HEAD"].includes(method);
    if (isWrite && !request.headers.has("Idempotency-Key")) {
      request.headers.set("Idempotency-Key", crypto.getRandomValues(new Uint32Array(4)).join("-"));
    }

    const size = request.body?.size ?? 0;
    if (size > MAX_BODY_BYTES) {
      throw new Rejection({ status: 413, code: "value-too-large", detail: "a request can write at most 8 MiB" });
    }

    this.#uploading += size;
    this.#unfinished++;
    try {
      return await this.#retry(target, request, { isWrite, signal, expected });
    } finally {
      this.#uploading -= size;
      this.#unfinished--;
    }
  }

  async #retry(target, request, { isWrite, signal, expected }) {
    const retries = new RetryPolicy(this.#tokens, this.#nodes.length);
    const start = Date.now(); // unlike performance.now, this clock advances while the device sleeps
    let mayBeApplied = false;
    for (;;) {
      const token = await abortable(this.#tokens.get(), signal);
      const timeLeft = start + MAX_CALL_TIME - Date.now();
      if (timeLeft <= 0) throw timeoutError();

      const uploadTime = this.#uploading / UPLOAD_BYTES_PER_MS;
      const index = this.#current;
      const attempt = new Attempt(Math.min(ATTEMPT_TIMEOUT + this.#timeToSend(request), timeLeft), signal);
      let delay;
      try {
        const response = await attempt.send(this.#nodes[index] + target, token, request, expected);
        return { response: await attempt.buffer(response), isInDoubt: isWrite && mayBeApplied };
      } catch (error) {
        signal?.throwIfAborted();
        const isRejection = error instanceof Rejection;
        mayBeApplied ||= !isRejection || [409, 504].includes(error.status);
        if (isRejection) error.mayBeApplied = isWrite && mayBeApplied;

        delay = retries.delayOrThrow(error, token);
        this.#avoid(index);

        // The last backoff is cut short, so that the call uses all of its time. A node's Retry-After never is.
        const retryTimeLeft = start + RETRY_TIMEOUT + uploadTime - Date.now();
        if (retryTimeLeft <= 1000 * (error.retryAfter ?? 0)) throw error;
        delay = Math.min(delay, retryTimeLeft);
      } finally {
        attempt.close();
      }
      await sleep(delay, signal);
    }
  }

  /** Assumes that requests get equal shares of the link, so a small one does not wait for the end of a large one. */
  #timeToSend({ body }) {
    return Math.min((body?.size ?? 0) * this.#unfinished, this.#uploading) / UPLOAD_BYTES_PER_MS;
  }

  /** Moves on from a node that has failed, unless a concurrent call has already done so. */
  #avoid(index) {
    if (this.#current === index) this.#current = (index + 1) % this.#nodes.length;
  }
}

/** An Attempt is one request to one node. It is aborted when the node is silent for longer than the timeout. */
class Attempt {
  #controller = new AbortController();
  #timeout;
  #signal;

  constructor(timeout, signal) {
    this.#timeout = timeout;
    this.#signal = signal;
    signal?.addEventListener("abort", this.close);
  }

  close = () => {
    this.#signal?.removeEventListener("abort", this.close);
    this.#controller.abort();
  };

  /** Returns a response whose status is successful or expected, and throws any other. */
  async send(url, token, request, expected = []) {
    this.#signal?.throwIfAborted();
    const headers = new Headers(request.headers);
    if (token) headers.set("Authorization", `Bearer ${token}`);
    const options = { ...request, headers, cache: "no-store", signal: this.#controller.signal };
    const response = await this.#withTimeout(fetch(url, options));

    // A proxy's own response says nothing about the key or the write, except that a body is too large.
    const { status } = response;
    if (!response.headers.has("Holdfast-Node") && status !== 413) throw new Error(`status ${status} from a proxy`);
    if (response.ok || expected.includes(status)) return response;

    const problem = await this.#withTimeout(response.json()).catch(() => ({})); // a response to HEAD has no body
    throw new Rejection({ ...problem, status, retryAfter: Number(response.headers.get("Retry-After")) || undefined });
  }

  /** Yields the chunks of a response. The timeout applies to each chunk, so a slow download can take any time. */
  async *read(response) {
    const reader = response.body?.getReader();
    while (reader) {
      const { done, value } = await this.#withTimeout(reader.read());
      if (done) return;
      yield value;
    }
  }

  /** Returns a copy of a response that no longer depends on the connection. */
  async buffer(response) {
    const chunks = [];
    for await (const chunk of this.read(response)) chunks.push(chunk);
    return new Response(chunks.length > 0 ? new Blob(chunks) : null, response);
  }

  #withTimeout(promise) {
    const timer = setTimeout(() => this.#controller.abort(timeoutError()), this.#timeout);
    return promise.finally(() => clearTimeout(timer));
  }
}

/** A RetryPolicy decides whether and when one call tries again. */
class RetryPolicy {
  #tokens;
  #unauthenticatedSince;
  #quickRetries;
  #failures = 0;

  constructor(tokens, nodeCount) {
    this.#tokens = tokens;
    this.#quickRetries = Math.max(2, nodeCount - 1); // dead nodes must not delay the first attempt at a healthy one
  }

  /**
   * Counts a failure, and returns 100 to 500 ms for the quick retries. The range then doubles with each failure, up
   * to 1 to 5 s, so that a crowd of clients does not keep a recovering node overloaded.
   */
  nextBackoff() {
    this.#failures++;
    const doublings = Math.max(0, this.#failures - this.#quickRetries);
    const longest = Math.min(FIRST_BACKOFF * 2 ** doublings, MAX_BACKOFF);
    return longest * (0.2 + 0.8 * Math.random());
  }

  resetBackoff() {
    this.#failures = 0;
  }

  noteAuthenticated() {
    this.#unauthenticatedSince = undefined;
  }

  delayOrThrow(error, token) {
    if (error instanceof Rejection && error.status === 401) return this.#renewOrThrow(error, token);
    if (error instanceof Rejection && !RETRYABLE_STATUSES.includes(error.status)) throw error;

    this.#unauthenticatedSince = undefined;
    return 1000 * (error.retryAfter ?? 0) + this.nextBackoff();
  }

  delayAfterEnd(event, token) {
    if (event.reason === "max-age") return 1000 * event.retry_after; // nothing has failed
    if (event.reason !== "unauthenticated") return Math.max(1000 * event.retry_after, this.nextBackoff());
    this.#tokens.discard(token);
    return this.nextBackoff();
  }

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

/** A LagTimer decides when a watch leaves a node that keeps reporting it as behind. */
class LagTimer {
  #since = Date.now();
  #changedAt = -Infinity;
  #patience = FIRST_PATIENCE;

  restart() {
    this.#since = Date.now();
  }

  shouldLeave({ type, behind = [], partitions = 0 }) {
    if (type === "put" || type === "delete") this.#changedAt = Date.now();
    if (type !== "bookmark" && type !== "synced") return false;

    // A node that is cut off lacks most of the partitions. If it lacks fewer, no node could resume the watch.
    if (2 * behind.length <= partitions) {
      this.#patience = FIRST_PATIENCE;
      this.restart();
    }
    if (Date.now() - this.#since < this.#patience || Date.now() - this.#changedAt < STAY_AFTER_CHANGE) return false;

    this.#patience = Math.min(2 * this.#patience, MAX_PATIENCE); // another node does not help if all are behind
    return true;
  }
}

/** A TokenCache lets concurrent calls share one renewal, because a refresh token may be valid only once. */
class TokenCache {
  #source;
  #token;
  #obtained;
  #renewal;

  constructor(source) {
    this.#source = source;
    this.isRenewable = typeof source === "function";
  }

  get age() {
    return Date.now() - this.#obtained;
  }

  async get() {
    if (!this.isRenewable) return this.#source;
    if (this.#token) return this.#token;
    this.#renewal ??= this.#renewInTime().finally(() => (this.#renewal = undefined));
    return this.#renewal;
  }

  discard(token) {
    if (this.#token === token) this.#token = undefined;
  }

  /** Gives up on a token function that hangs. If its token arrives after all, later calls use it. */
  #renewInTime() {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => reject(timeoutError("the token function has not returned")), RENEWAL_TIMEOUT);
      this.#renew().then(resolve, reject).finally(() => clearTimeout(timer));
    });
  }

  async #renew() {
    const token = await this.#source();
    if (typeof token !== "string") throw new TypeError("the token function must return a string");

    this.#token = token;
    this.#obtained = Date.now();
    return this.#token;
  }
}

/** Returns a node's URL without a final slash. A path refers to the page's own origin. */
function baseURL(node) {
  if (!/^(https?:\/)?\//.test(node)) throw new TypeError(`the URL "${node}" must begin with https://, http:// or /`);
  return new URL(node, globalThis.location?.href).href.replace(/\/$/, "");
}

/** Rejects keys that a proxy may refuse, because a page cannot tell such a refusal from a failure worth retrying. */
function keyPath(key) {
  if (typeof key !== "string" || key === "" || new TextEncoder().encode(key).length > MAX_KEY_BYTES) {
    throw new TypeError(`a key must be a string of 1 to ${MAX_KEY_BYTES} bytes`);
  }

  // fetch would resolve "." and ".." as path segments, even if they were escaped.
  if ([".", ".."].includes(key) || key.includes("\0") || climbsAboveRoot(`/v1/kv/${key}`)) {
    throw new TypeError(`the key ${JSON.stringify(key)} cannot be part of a URL; use transact`);
  }
  return `/v1/kv/${encodeURIComponent(key)}`;
}

function climbsAboveRoot(path) {
  let depth = 0;
  for (const segment of path.split("/")) {
    if (segment === "..") depth--;
    else if (segment !== "" && segment !== ".") depth++;
    if (depth < 0) return true;
  }
  return false;
}

/** Returns an immutable body, so that all attempts send the same bytes. */
function toBlob(value) {
  if (value instanceof Blob) return value;
  if (typeof value === "string") return new Blob([value], { type: "text/plain;charset=utf-8" });
  if (value instanceof ArrayBuffer || ArrayBuffer.isView(value)) return new Blob([value]);
  throw new TypeError("a value must be a string, a Blob or bytes; use JSON.stringify for anything else");
}

/** Returns the options of a call, or throws if it does not take one. A misspelled condition must not be ignored. */
function checkOptions(options, ...names) {
  const hidesItsFields = (o) => o instanceof AbortSignal || o instanceof Promise || Symbol.iterator in o;
  if (typeof options !== "object" || hidesItsFields(options)) throw new TypeError("options must be a plain object");

  const known = [...names, "signal"];
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown) throw new TypeError(`unknown option "${unknown}"; this call takes ${known.join(", ")}`);
  return options;
}

/** Throws if an ETag is missing, because the write would then be unconditional. */
function conditionHeaders(options) {
  const { ifMatch, ifAbsent } = options;
  if ("ifMatch" in options && (typeof ifMatch !== "string" || ifMatch === "")) {
    throw new TypeError(`ifMatch is ${JSON.stringify(ifMatch)}; pass an ETag, or leave the option out`);
  }
  return defined({ "If-Match": ifMatch, "If-None-Match": ifAbsent ? "*" : undefined });
}

/** A replacer for JSON.stringify, which would drop a condition whose ETag is undefined. */
function requireETags(name, value) {
  if (value === undefined && ["etag", "if_match"].includes(name)) throw new TypeError(`${name} is undefined; pass an ETag`);
  return value;
}

/** Yields the JSON object in each line of a stream. */
async function* parseLines(chunks) {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of chunks) {
    const lines = decoder.decode(chunk, { stream: true }).split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop();
    yield* lines.map((line) => JSON.parse(line));
  }
}

/** Waits for a promise, but throws as soon as the signal is aborted. */
function abortable(promise, signal) {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    if (signal?.aborted) abort();
    signal?.addEventListener("abort", abort);
    promise.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
  });
}

function sleep(ms, signal) {
  let timer;
  const elapsed = new Promise((resolve) => (timer = setTimeout(resolve, ms)));
  return abortable(elapsed, signal).finally(() => clearTimeout(timer));
}

const timeoutError = (what = "no node has responded") => new DOMException(`${what} in time`, "TimeoutError");
const unsettledError = () => new Error("outcome unknown: a retry wrote nothing, but an earlier attempt still may");
const containsWrite = (operations) => operations?.some(({ op }) => op !== "get");
const newETag = (response) => (response.ok ? response.headers.get("ETag") : null);
const defined = (fields) => Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined));
