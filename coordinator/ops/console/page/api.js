// Requests to the page's own server: the token, errors, and polling.
import { useEffect, useMemo, useRef, useState } from './vendor/preact-hooks.js';

// POLL_TIMEOUT frees the connection to a server that hangs. A browser allows only six per host, across all tabs.
const POLL_TIMEOUT = 5;

// Problem is the server's error response. The status is 0 if no response arrived; a write may have been applied then.
export class Problem extends Error {
  constructor(status, code, detail) {
    super(detail);
    Object.assign(this, { status, code, detail });
  }
}

const noResponse = () => new Problem(0, 'no-response', 'The server does not respond.');

async function problemOf(response) {
  const body = await response.json().catch(() => null); // a proxy responds with HTML
  const isFromHoldfast = response.headers.has('Holdfast-Node') || response.headers.has('Holdfast-Coordinator');
  const code = isFromHoldfast ? body?.code : '';
  return new Problem(response.status, code ?? '', body?.detail ?? `The server responded with status ${response.status}.`);
}

// A session lasts until the server rejects its credential. Because someone else may sign in next, a request never
// uses the token of a later session. The token lives here alone, so it ends with the tab. responses caches the last
// response for each polled path, so that a reopened view can show content at once.
const newSession = (token) => ({ token, responses: new Map() });
let session = newSession('');
export const currentSession = () => session;

// question is set while the page asks for a token: { problem, rejected, isOptional, answered, answer }.
// rejected means that the server has rejected an earlier token. isOptional means that the caller has a valid
// certificate, so the session continues with or without a token.
let question = null;
const signIns = new EventTarget();
const announce = () => signIns.dispatchEvent(new Event('change'));

// askForToken makes the shell ask for a token, and waits for the answer. All denied requests wait for the same
// answer, so the server does not get a wrong token once a second.
export function askForToken(problem) {
  const isOptional = !problem || problem.code === 'token-required';
  if (question?.isOptional && !isOptional) question.answer('');
  if (question) return question.answered;
  const { promise, resolve } = Promise.withResolvers();
  const answer = (text) => {
    question = null;
    if (!isOptional) session = newSession(text);
    else if (text) session.token = text;
    resolve();
    announce();
  };
  question = { problem, rejected: Boolean(session.token), isOptional, answered: promise, answer };
  announce();
  return promise;
}

// useEvent re-renders a component after each event of a type.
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

export const useQuestion = () => useEvent(signIns, 'change', () => question);
const useVisible = () => useEvent(document, 'visibilitychange', () => !document.hidden);
const darkScheme = matchMedia('(prefers-color-scheme: dark)');
export const useDark = () => useEvent(darkScheme, 'change', () => darkScheme.matches);
export const useHash = () => useEvent(window, 'hashchange', () => location.hash);

// request returns the response, or throws a Problem. After 401 it asks for a token, and retries the request if its
// session continues. A caller that retries by itself passes the session of its first attempt as owner.
// body is sent as JSON. timeout is in seconds, and includes the body of the response.
export async function request(method, path, { body, headers, signal, timeout, owner = session } = {}) {
  for (;;) {
    const sent = owner.token;
    const response = await fetch(path, {
      method, body: JSON.stringify(body), cache: 'no-store',
      headers: { ...headers, ...(method === 'POST' && { 'Content-Type': 'application/json' }), ...(sent && { Authorization: `Bearer ${sent}` }) },
      signal: AbortSignal.any([signal, timeout && AbortSignal.timeout(timeout * 1000)].filter(Boolean)),
    }).catch((error) => {
      throw signal?.aborted ? error : noResponse();
    });
    if (response.status < 400) return response;
    const problem = await problemOf(response);
    signal?.throwIfAborted();
    if (problem.status !== 401 || owner !== session) throw problem;
    if (sent === owner.token) await askForToken(problem);
    if (sent === owner.token) throw problem; // the user has cancelled, or has begun a new session
  }
}

export const getJSON = async (path, options) => (await request('GET', path, options)).json();

// randomID names a request that may be retried. crypto.randomUUID is missing on pages without TLS.
export const randomID = () => crypto.getRandomValues(new BigUint64Array(2)).reduce((id, n) => id + n.toString(36), '');

async function loadIfChanged(path, last, options) {
  const response = await request('GET', path, { ...options, headers: last.etag && { 'If-None-Match': last.etag } });
  return response.status === 304 ? last : { data: await response.json(), etag: response.headers.get('ETag') };
}

export const pause = (seconds) => new Promise((resolve) => { setTimeout(resolve, seconds * 1000); });

// isFinal tells whether the same request would be rejected again. After 403, the role may regain its grant.
const isFinal = ({ status }) => status >= 400 && status < 500 && ![403, 408, 409, 429].includes(status);

// usePollLoop calls step(signal) once a second while the tab is visible, one call at a time, until an error is final.
// The first call comes after the delay, in seconds. It returns the last call's problem, or null.
export function usePollLoop(step, dependencies, delay = 0) {
  const [problem, setProblem] = useState(null);
  const visible = useVisible();
  useEffect(() => {
    const stop = new AbortController();
    (async () => {
      if (delay) await pause(delay);
      for (let second; visible && !stop.signal.aborted; await second) {
        second = pause(1);
        const failure = document.hidden ? null : await step(stop.signal).then(() => null, (error) => error);
        if (stop.signal.aborted) return;
        setProblem(failure);
        if (failure && isFinal(failure)) return;
      }
    })();
    return () => stop.abort();
  }, [visible, ...dependencies]);
  return problem;
}

// usePoll requests a path periodically or, if it is given a version, whenever that version changes. It returns
// { data, received, problem }. After a failure, the old data stays, and the page retries in a second.
// Versions count within one cluster, so a caller that passes a version also passes the cluster's ID.
export function usePoll(path, { every = 1, cluster = '', version, load = loadIfChanged } = {}) {
  const [, redraw] = useState();
  useQuestion(); // an answer changes the session or its token
  const { token: sent, responses } = session, name = cluster + path;
  const wanted = useRef(); // a new version does not end the request under way, which may be for a large map
  wanted.current = version;
  usePollLoop(async (signal) => {
    const last = responses.get(name) ?? {}, now = { sent, version: wanted.current, asked: performance.now() };
    const isCurrent = now.version === undefined ? now.asked - last.asked < (every - 0.5) * 1000 : now.version === last.version;
    if (!path || (isCurrent && sent === last.sent && !last.problem)) return;
    const result = await load(path, last, { signal, timeout: POLL_TIMEOUT }).then(
      (loaded) => ({ ...loaded, ...now, received: Date.now(), problem: null }),
      (error) => ({ ...(error.status !== 403 && last), problem: error instanceof Problem ? error : noResponse() }));
    signal.throwIfAborted();
    responses.set(name, result);
    redraw(result);
  }, [name, sent, responses]);
  return responses.get(name) ?? {};
}

const MAX_EVENTS = 2000;

// loadEvents asks for the newest known event and those after it. If the server lacks that event, or has another one
// with its ID, the coordinators were restored or replaced, and the known events are not theirs.
async function loadEvents(path, last, options) {
  const [newest, ...older] = last.data ?? [];
  const { events } = await getJSON(`${path}?after=${newest ? newest.id - 1 : 0}`, options);
  const overlap = events.at(-1);
  if (newest && (overlap?.id !== newest.id || overlap.time !== newest.time)) return loadEvents(path, {}, options);
  return { data: [...events, ...older].slice(0, MAX_EVENTS) };
}

// useEvents returns the cluster's events, newest first, as usePoll does. The server orders them by ID, but it records
// the end of a finding a minute after its time.
export function useEvents(status) {
  const polled = usePoll('/v1/events', { cluster: status.cluster.id, version: status.last_event, load: loadEvents });
  const data = useMemo(() => polled.data?.toSorted((a, b) => Date.parse(b.time) - Date.parse(a.time)), [polled.data]);
  return { ...polled, data };
}

// usePartitions returns the partition map, as usePoll does.
export const usePartitions = ({ cluster }) => usePoll('/v1/partitions', { cluster: cluster.id, version: cluster.map_version });

// useLoad returns keys, bytes, requests and traffic of each partition, as usePoll does. Because the response grows with
// the number of partitions, it asks less often if there are many.
export const useLoad = (status, wanted) => usePoll(wanted ? '/v1/load' : null, { every: Math.min(10, status.served.partitions / 512) });
