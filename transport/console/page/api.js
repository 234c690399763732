// Requests to the page's own server: the token, errors, and polling.
import { useEffect, useRef, useState } from './vendor/preact-htm.js';

// POLL_TIMEOUT frees the connection of a server that hangs. A browser has six for each host, for all tabs together.
const POLL_TIMEOUT = 5;

// Problem is the server's refusal. The status is 0 if no response arrived; a write may have been applied then.
export class Problem extends Error {
  constructor(status, code, detail) {
    super(detail);
    Object.assign(this, { status, code, detail });
  }
}

async function problemOf(response) {
  const body = await response.json().catch(() => null); // a proxy answers with HTML
  const isFromHoldfast = response.headers.has('Holdfast-Node') || response.headers.has('Holdfast-Coordinator');
  const code = isFromHoldfast ? body?.code : '';
  return new Problem(response.status, code ?? '', body?.detail ?? `The server answered with status ${response.status}.`);
}

// The token lives in this variable alone, so it ends with the tab.
let token = '';

// question is set while the page asks for a token: { problem, refused, answered, answer }. refused means that it had one.
let question = null;
const session = new EventTarget();
const announce = () => session.dispatchEvent(new Event('change'));

// askForToken makes the shell ask for a token, and tells whether it got one. All refused requests wait for the same
// answer, so the server does not get a wrong token once a second.
export function askForToken(problem) {
  if (question) return question.answered;
  const { promise, resolve } = Promise.withResolvers();
  const answer = (text) => {
    question = null;
    if (text) token = text;
    resolve(Boolean(text));
    announce();
  };
  question = { problem, refused: Boolean(token), answered: promise, answer };
  announce();
  return promise;
}

// useEvent draws a component again after each event of a type.
function useEvent(target, type, read) {
  const [value, setValue] = useState(read);
  useEffect(() => {
    const update = () => setValue(read());
    update();
    target.addEventListener(type, update);
    return () => target.removeEventListener(type, update);
  }, []);
  return value;
}

export const useQuestion = () => useEvent(session, 'change', () => question);
export const useVisible = () => useEvent(document, 'visibilitychange', () => !document.hidden);
const darkScheme = matchMedia('(prefers-color-scheme: dark)');
export const useDark = () => useEvent(darkScheme, 'change', () => darkScheme.matches);
export const useHash = () => useEvent(window, 'hashchange', () => location.hash);

// request returns the response, or throws a Problem. After 401 it asks for a token, and repeats the request.
// timeout is in seconds, and includes the body.
export async function request(method, path, { body, headers, signal, timeout } = {}) {
  for (;;) {
    const sent = token;
    const response = await fetch(path, {
      method, body, cache: 'no-store', headers: { ...headers, ...(sent && { Authorization: `Bearer ${sent}` }) },
      signal: AbortSignal.any([signal, timeout && AbortSignal.timeout(timeout * 1000)].filter(Boolean)),
    }).catch((error) => {
      throw signal?.aborted ? error : new Problem(0, 'no-answer', 'The server does not answer.');
    });
    if (response.status < 400) return response;
    const problem = await problemOf(response);
    signal?.throwIfAborted();
    if (problem.status !== 401 || (sent === token && !(await askForToken(problem)))) throw problem;
  }
}

export const getJSON = async (path, options) => (await request('GET', path, options)).json();

export async function postJSON(path, body, options = {}) {
  const headers = { 'Content-Type': 'application/json', ...options.headers };
  return (await request('POST', path, { ...options, headers, body: JSON.stringify(body) })).json();
}

// randomID names a request that may be repeated. crypto.randomUUID is missing on pages without TLS.
export const randomID = () => crypto.getRandomValues(new BigUint64Array(2)).reduce((id, n) => id + n.toString(36), '');

// answers has the last answer for each polled path, so a view that opens again has content at once.
const answers = new Map();

async function loadIfChanged(path, last, options) {
  const response = await request('GET', path, { ...options, headers: last.etag && { 'If-None-Match': last.etag } });
  return response.status === 304 ? last : { data: await response.json(), etag: response.headers.get('ETag') };
}

async function refresh(path, load, version, signal) {
  const last = answers.get(path) ?? {};
  if (version !== undefined && version === last.version && !last.problem) return last;
  try {
    const { data, etag } = await load(path, last, { signal, timeout: POLL_TIMEOUT });
    return { data, etag, version, received: Date.now() };
  } catch (error) {
    const problem = error instanceof Problem ? error : new Problem(0, 'no-answer', 'The server does not answer.');
    return problem.status === 403 ? { problem } : { ...last, problem };
  }
}

// usePoll asks for a path every so many seconds while the tab is visible, one request at a time. With a version, it
// asks only after the version has changed. It returns { data, received, problem }; after a failure, the old data stays.
export function usePoll(path, { every = 1, version, load = loadIfChanged } = {}) {
  const [, setAnswer] = useState();
  const visible = useVisible();
  const sent = useEvent(session, 'change', () => token);
  const wanted = useRef();
  wanted.current = version;
  useEffect(() => {
    if (!path || !visible) return undefined;
    const stop = new AbortController();
    let timer;
    const poll = async () => {
      const began = performance.now();
      if (document.hidden) return;
      const answer = await refresh(path, load, wanted.current, stop.signal);
      if (stop.signal.aborted) return;
      answers.set(path, answer);
      setAnswer(answer);
      timer = setTimeout(poll, (answer.problem ? 1 : every) * 1000 - (performance.now() - began));
    };
    poll();
    return () => { stop.abort(); clearTimeout(timer); };
  }, [path, visible, sent]);
  return answers.get(path) ?? {};
}

const MAX_EVENTS = 2000;

// loadEvents asks only for the events after the newest known one.
async function loadEvents(path, last, options) {
  const known = last.data ?? [], newest = known[0]?.id ?? 0;
  const answer = await getJSON(`${path}?after=${newest}`, options);
  if (answer.last_event < newest) return loadEvents(path, {}, options); // the coordinators were restored, or replaced
  return { data: [...answer.events, ...known].slice(0, MAX_EVENTS) };
}

// useEvents returns the cluster's events, newest first, as usePoll does.
export const useEvents = (status) => usePoll('/v1/events', { version: status.last_event, load: loadEvents });

// usePartitions returns the partition map, as usePoll does.
export const usePartitions = (status) => usePoll('/v1/partitions', { version: status.cluster.version });

// useLoad returns keys, bytes, requests and traffic of each partition, as usePoll does.
export const useLoad = (wanted = true) => usePoll(wanted ? '/v1/load' : null, { every: 10 });
