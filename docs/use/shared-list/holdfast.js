// A client of Holdfast for web pages. Copy this file into your application: docs/use/browsers.md explains it.

const ATTEMPT_TIMEOUT = 7_000; // the node gives up after 5 s, and says why
const RETRY_TIMEOUT = 30_000;
const SILENCE_TIMEOUT = 25_000; // a watch has a bookmark every 10 s

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const backoff = () => 100 + 400 * Math.random();

/** An error response of a node. A retry does not help. */
export class Rejection extends Error {
  constructor({ status, code, detail }) {
    super(detail);
    this.status = status;
    this.code = code;
  }
}

export class Holdfast {
  #nodes;
  #headers;
  #current;

  /** nodes are URLs such as "http://127.0.0.1:7070". The token is for nodes with certificates. */
  constructor(nodes, token) {
    this.#nodes = nodes;
    this.#headers = token ? { Authorization: `Bearer ${token}` } : {};
    this.#current = Math.floor(Math.random() * nodes.length);
  }

  /**
   * Sends a request for one key, and returns its Response, also with status 404 or 412. It retries at other nodes.
   * If it throws, an attempt without a response may have applied a write.
   */
  async request(method, key, { headers, body } = {}) {
    const path = `/v1/kv/${encodeURIComponent(key)}?timeout=5s`;
    headers = { "Idempotency-Key": crypto.randomUUID(), ...headers }; // all attempts together are applied once
    const deadline = performance.now() + RETRY_TIMEOUT;
    for (;;) {
      try {
        return await this.#attempt(path, { method, headers, body, signal: AbortSignal.timeout(ATTEMPT_TIMEOUT) });
      } catch (error) {
        if (error instanceof Rejection || performance.now() > deadline) throw error;
        await sleep(error.retryAfter || backoff());
      }
    }
  }

  /**
   * Yields the keys with a prefix, and then their changes. If a node fails, the watch resumes at another one.
   * It begins with the event "resync". It adds the events "connected", with the node, and "disconnected".
   */
  async *watch(prefix) {
    let cursor;
    for (;;) {
      const index = this.#current;
      const connection = new AbortController();
      const abortLater = () => setTimeout(() => connection.abort(), SILENCE_TIMEOUT);
      let silence = abortLater();
      let delay = backoff();
      try {
        // EventSource cannot send a token, so this is a fetch. The body takes a cursor of any length.
        const response = await this.#attempt("/v1/watch", {
          method: "POST",
          headers: { "Content-Type": "application/json", Accept: "application/x-ndjson" },
          body: JSON.stringify({ prefix, initial: true, values: true, cursor }),
          signal: connection.signal,
        });
        yield { type: "connected", node: response.headers.get("Holdfast-Node") };
        if (!cursor) yield { type: "resync" };
        for await (const message of readLines(response)) {
          clearTimeout(silence);
          for (const event of message.events) {
            if (event.type === "resync") cursor = undefined;
            if (event.type === "end") delay = 1000 * event.retry_after;
            else yield event;
          }
          cursor = message.cursor ?? cursor;
          silence = abortLater();
        }
      } catch (error) {
        if (error instanceof Rejection) throw error;
        delay = error.retryAfter || delay;
      } finally {
        clearTimeout(silence);
        connection.abort();
      }
      this.#current = index + 1;
      yield { type: "disconnected" };
      await sleep(delay);
    }
  }

  /** Sends a request to the current node. If the node fails, the next one becomes current. */
  async #attempt(path, options) {
    const index = this.#current;
    try {
      const response = await fetch(this.#nodes[index % this.#nodes.length] + path, {
        ...options,
        headers: { ...this.#headers, ...options.headers },
      });
      const isFromProxy = !response.headers.has("Holdfast-Node");
      if (isFromProxy || [409, 429, 503, 504].includes(response.status)) {
        const retryAfter = 1000 * response.headers.get("Retry-After");
        throw Object.assign(new Error(`status ${response.status}`), { retryAfter });
      }
      if (response.status < 400 || [404, 412].includes(response.status)) return response;
      throw new Rejection(await response.json().catch(() => ({ status: response.status }))); // HEAD gets no body
    } catch (error) {
      if (!(error instanceof Rejection)) this.#current = index + 1;
      throw error;
    }
  }
}

/** Yields the JSON object in each line of a response. */
async function* readLines(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop();
    yield* lines.map((line) => JSON.parse(line));
  }
}
