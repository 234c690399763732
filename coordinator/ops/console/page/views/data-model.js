// What the parts of the Data view share: permissions, the place, and requests. Keys travel in bodies and queries, never in
// paths: browsers change the paths . and .., and proxies change more.
import { Problem, currentSession, getJSON, pause, request } from '../api.js';
import { go, isUnknown, link } from '../ui.js';
import { asMember, fromText, member, orNull, parseLabel, toText } from './data-bytes.js';

// TIMEOUT is in seconds. It leaves a slow link time for a value of 8 MiB.
const TIMEOUT = 60;

// RESERVED is the prefix of the keys in Redis's databases 1 to 15.
export const RESERVED = '.holdfast/db/';

// databaseOf returns the database that a key or a prefix names, as { prefix, number }, or null.
export function databaseOf(key) {
  const [prefix, number] = key.match(/^\.holdfast\/db\/([1-9]|1[0-5])\//) ?? [];
  return prefix ? { prefix, number } : null;
}

// grantsOf returns the caller's grants, with the prefixes of their stored keys as bytes.
export const grantsOf = (caller) => (caller.grants ?? []).map((g) => {
  const prefix = member(g, 'prefix') ?? '';
  const isForZero = prefix.startsWith(`${RESERVED}0/`);
  return { prefix: isForZero ? prefix.slice(RESERVED.length + 2) : prefix, verbs: g.verbs, isForAll: !prefix, database: databaseOf(prefix)?.number };
});

// missing names the verbs that the caller lacks for a key or prefix, or returns ''.
// Only the empty prefix grants several databases.
export function missing(caller, verbs, key) {
  const database = databaseOf(key)?.number;
  const isInOne = database || !(key.startsWith(RESERVED) || RESERVED.startsWith(key));
  const covers = (g) => g.isForAll || (isInOne && g.database === database && key.startsWith(g.prefix));
  const granted = grantsOf(caller).filter(covers).flatMap((g) => g.verbs);
  return verbs.filter((verb) => !granted.includes(verb)).join(' and ');
}

// TO_CHANGE lists the verbs that any write in this view requires, because a condition reads the key.
export const TO_CHANGE = ['read', 'write'];

export const SLOTS = 16384;

// locate returns the hash tag, the slot and the partition of a key's bytes, as partition.Of does in the servers.
export function locate(key, partitions) {
  const tag = /^[^{]*\{([^}]+)\}/.exec(key)?.[1];
  let crc = 0;
  for (const byte of tag ?? key) {
    crc ^= byte.charCodeAt(0) << 8;
    for (let i = 0; i < 8; i++) crc = (crc & 0x8000 ? (crc << 1) ^ 0x1021 : crc << 1) & 0xffff;
  }
  const slot = crc % SLOTS;
  return { tag, slot, partition: Math.floor((slot * partitions) / SLOTS) };
}

// A folder ends with / or, as is usual with Redis, with a colon.
export const folderOf = (key) => key.slice(0, Math.max(key.lastIndexOf('/'), key.lastIndexOf(':')) + 1);

// readPlace returns the place: the state of the Data view that its address holds:
//
//   prefix  the open folder                     key     the open key, or ''
//   begins  typed text; see scopeOf             create  the form for a new key is open
//   after   the page begins after this key     follow  the changes of the listed keys are shown
export function readPlace(params, caller) {
  const bytesOf = (name) => orNull(() => member(params, name)); // the address may have no valid base64
  const key = bytesOf('key') ?? '';
  return {
    prefix: params.top ? '' : bytesOf('prefix') ?? firstPrefix(caller, key), begins: params.begins ?? '',
    after: bytesOf('after') ?? '', key, create: Boolean(params.create), follow: Boolean(params.follow),
  };
}

// scopeOf returns the prefix of the listed keys, which is also the key that Enter opens. Typed text continues the open
// folder, unless it repeats that folder's name, as a pasted key does.
export function scopeOf({ prefix, begins }) {
  const typed = parseLabel(begins);
  return typed.startsWith(prefix) ? typed : prefix + typed;
}

// firstPrefix returns the folder of a key. If the caller may not list that folder, it returns the caller's only grant.
function firstPrefix(caller, key) {
  const folder = folderOf(key);
  if (!missing(caller, ['list'], folder)) return folder;
  const prefixes = new Set(grantsOf(caller).map((g) => g.prefix).filter((prefix) => !key || key.startsWith(prefix)));
  return prefixes.size === 1 ? [...prefixes][0] : folder;
}

// paramsOf is the reverse of readPlace. An address has no empty parameters, so top stands for the empty prefix.
const paramsOf = ({ prefix = '', begins, after = '', key = '', create, follow }) => ({
  ...asMember('prefix', prefix), top: !prefix && folderOf(key) ? 1 : '', begins, ...asMember('after', after),
  ...asMember('key', key), create: create ? 1 : '', follow: follow ? 1 : '',
});

export const linkTo = (place) => link('data', paramsOf(place));
export const goTo = (place) => go('data', paramsOf(place));

// describe returns what lists and batches say about a value. expires is by the browser's clock, or null.
const describe = (json) => ({
  etag: json.etag, type: json.content_type, encoding: json.content_encoding,
  expires: json.expires_in === undefined ? null : Date.now() + json.expires_in * 1000,
});

// FORM_WORDS replaces the terms of the API in an error with those of the forms. The user has sent no transaction or batch.
const FORM_WORDS = [
  [/^(\w+\[\d+\]|operation \d+) is not valid: /, ''], [/\. Nothing was applied$/, ''],
  [/^its key/, 'the key'], [/^ttl /, 'the TTL '], [/^Content-Type /, 'the type '],
];

function throwInFormWords(error) {
  if (error.code === 'value-too-large') throw new Problem(error.status, error.code, 'The value is too large for the console.');
  if (error.status !== 400) throw error;
  throw new Problem(error.status, error.code, FORM_WORDS.reduce((text, words) => text.replace(...words), error.detail));
}

const post = async (path, options) => (await request('POST', path, { ...options, timeout: TIMEOUT }).catch(throwInFormWords)).json();

// read returns the key's value. The server sends the bytes only if they are not those of known. A value without an
// ETag stands for an absent key. It uses a batch, which works whenever a GET does, whereas a transaction can fail
// while its partition has too few replicas in sync.
export async function read(key, known, signal) {
  const get = { op: 'get', key_base64: btoa(key), if_none_match: known?.etag };
  const { results: [result] } = await post('/v1/batch', { body: { operations: [get] }, signal });
  if (result.status === 304) return known;
  if (result.status === 404) return known && !known.etag ? known : {};
  if (result.status !== 200) throw new Problem(result.status, result.code, result.detail);
  const data = member(result, 'value') ?? '';
  return { ...describe(result), data, text: result.value ?? toText(data) };
}

// put is the operation that replaces a value's bytes. Without a ttl, the expiry stays.
export const put = (data, { type, encoding, ttl }) => ({
  op: 'put', value_base64: btoa(data), content_type: type || undefined, content_encoding: encoding,
  ...(ttl ? { ttl } : { keep_ttl: true }),
});

// ATTEMPTS limits how often a write with an unknown outcome is sent before the page reports it.
const ATTEMPTS = 3;

// inDoubt holds the IDs of writes that may have been applied. The rejection of a later attempt does not change that.
const inDoubt = new Set();

// ANY_VALUE stands for whichever value a key has.
export const ANY_VALUE = {};

// conditionOf returns the check that a key still has the value seen, and the words for its failure.
function conditionOf(seen) {
  if (seen === ANY_VALUE) return [{ exists: true }, 'The key no longer has a value.'];
  return seen?.etag ? [{ etag: seen.etag }, 'The value has changed since you saw it.'] : [{ absent: true }, 'This key has a value.'];
}

// write applies an operation if the key still has the value seen, and otherwise throws a Problem with status 412. It
// returns the new ETag, or undefined after a deletion.
// All attempts use id as their Idempotency-Key. If the outcome stays unknown, the caller may use the id again.
export async function write(key, seen, operation, id) {
  const [check, conflict] = conditionOf(seen);
  const body = { checks: [{ ...check, key_base64: btoa(key) }], then: [{ ...operation, key_base64: btoa(key) }] };
  const owner = currentSession();
  for (let attempt = 1; ; attempt++) {
    const { succeeded, results, problem } = await post('/v1/txn', { body, headers: { 'Idempotency-Key': id }, owner })
      .catch((error) => ({ problem: error }));
    if (!problem) {
      inDoubt.delete(id);
      if (succeeded) return results[0].etag;
      throw new Problem(412, 'precondition-failed', conflict);
    }
    if (isUnknown(problem) || problem.code === 'in-progress') inDoubt.add(id);
    if (!inDoubt.has(id)) throw problem;
    if (attempt === ATTEMPTS) throw new Problem(504, 'outcome-unknown', 'The server has not confirmed the change.');
    await pause(attempt / 2);
  }
}

// PAGE_SIZE is the number of folders and keys on one page.
const PAGE_SIZE = 100;

// MAX_LISTS limits the requests for one page.
const MAX_LISTS = 8;

// listPage returns the folders and keys directly below a prefix. next is undefined on the last page.
//
// Because a list needs every partition, it fails in outages that most keys survive. listPage then asks for what the
// replicas have, and sets isStale.
export async function listPage(prefix, after, signal) {
  try {
    // A snapshot could pause writers. Nodes up to 0.8.0 reject per_key, but their lists take no snapshot anyway.
    return await collectPage(prefix, after, { consistency: 'per_key', timeout: '3s' }, signal).catch((error) => {
      if (error.code !== 'bad-parameter') throw error;
      return collectPage(prefix, after, { timeout: '3s' }, signal);
    });
  } catch (error) {
    if (error.status !== 503) throw error;
    return { ...(await collectPage(prefix, after, { consistency: 'stale' }, signal)), isStale: true };
  }
}

// collectPage sends the lists for one page, with the given parameters.
//
// The server groups by one delimiter, and this function by the other. If a response ends inside a folder, the next
// request uses that folder's delimiter, so the server skips the folder's other keys.
async function collectPage(prefix, after, parameters, signal) {
  const folderBelow = (key) => {
    const at = key.slice(prefix.length).search(/[/:]/);
    return at < 0 ? undefined : key.slice(0, prefix.length + at + 1);
  };
  const folders = new Set(), keys = [];
  let next = after;
  for (let lists = 0; lists < MAX_LISTS && next !== undefined && folders.size + keys.length < PAGE_SIZE; lists++) {
    const query = new URLSearchParams({
      ...parameters,
      prefix_base64: btoa(prefix), delimiter: next.endsWith(':') ? ':' : '/', limit: PAGE_SIZE - folders.size - keys.length,
    });
    if (next) query.set('after_base64', btoa(next));
    const page = await getJSON(`/v1/kv?${query}`, { signal, timeout: TIMEOUT });
    const groups = [...(page.common_prefixes ?? []).map(fromText), ...(page.common_prefixes_base64 ?? []).map(atob)];
    for (const group of groups) folders.add(folderBelow(group));
    for (const item of page.items) {
      const key = member(item, 'key'), folder = folderBelow(key);
      if (folder) folders.add(folder);
      else keys.push({ ...describe(item), key, size: item.size });
    }
    const last = member(page, 'next');
    next = last ? folderBelow(last) ?? last : undefined;
  }
  return { folders: [...folders].sort(), keys, next };
}

// MAX_COUNTED is the limit of one list.
const MAX_COUNTED = 10000;

// countKeys counts the keys with a prefix on the first page of a list. hasMore means that there are further pages.
export async function countKeys(prefix, limit = MAX_COUNTED) {
  const query = new URLSearchParams({ prefix_base64: btoa(prefix), limit, consistency: 'stale' });
  const page = await getJSON(`/v1/kv?${query}`, { timeout: TIMEOUT });
  return { keys: page.items.length, hasMore: member(page, 'next') !== undefined };
}

// deletePrefix deletes the keys with a prefix page by page, until signal ends. It calls onPage with the number so far.
export async function deletePrefix(prefix, onPage, signal) {
  const owner = currentSession();
  for (let after = '', deleted = 0; after !== undefined && !signal.aborted;) {
    const query = new URLSearchParams({ prefix_base64: btoa(prefix), ...(after && { after_base64: btoa(after) }) });
    const page = await (await request('DELETE', `/v1/kv?${query}`, { timeout: TIMEOUT, owner })).json();
    deleted += page.deleted;
    after = member(page, 'next');
    onPage(deleted, after === undefined);
  }
}

// wholeName returns the typed text as a name of its own, or '' if scopeOf takes it as that already.
export function wholeName(place) {
  const typed = parseLabel(place.begins);
  return typed === scopeOf(place) ? '' : typed;
}

// placeOfTyped returns the place that Enter opens: the typed key or folder within the open folder or, if only that
// exists, the one whose whole name was typed.
export async function placeOfTyped(caller, place) {
  const { follow } = place, joined = scopeOf(place), whole = wholeName(place);
  const isFolder = /[/:]$/.test(joined);
  const exists = async (name) => {
    if (missing(caller, [isFolder ? 'list' : 'read'], name)) return false;
    return isFolder ? (await countKeys(name, 1)).keys > 0 : Boolean((await read(name)).etag);
  };
  // After an error, the view of the joined name reports it.
  const isElsewhere = whole && await (async () => !await exists(joined) && exists(whole))().catch(() => false);
  if (isFolder) return { prefix: isElsewhere ? whole : joined, follow };
  return isElsewhere ? { prefix: folderOf(whole), key: whole, follow } : { ...place, key: joined, create: false };
}

// MAX_SILENCE is in seconds. A healthy stream delivers a bookmark every 10 s.
const MAX_SILENCE = 25;

// watch calls onEvents with the events of a prefix as they arrive, until the stream ends. It uses fetch, because
// EventSource cannot send a token.
export async function watch(prefix, onEvents, signal) {
  const silence = new AbortController();
  const awaitMore = () => setTimeout(() => silence.abort(), MAX_SILENCE * 1000);
  let timer = awaitMore(), rest = '';
  try {
    const response = await request('GET', `/v1/watch?${new URLSearchParams({ prefix_base64: btoa(prefix) })}`, {
      headers: { Accept: 'application/x-ndjson' }, signal: AbortSignal.any([signal, silence.signal]),
    });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      clearTimeout(timer);
      const lines = (rest + chunk.value).split('\n');
      rest = lines.pop();
      const events = lines.filter(Boolean).flatMap((line) => JSON.parse(line).events);
      onEvents(events);
      if (events.at(-1)?.type === 'end') return await pause(events.at(-1).retry_after);
      timer = awaitMore();
    }
    return undefined;
  } finally {
    clearTimeout(timer);
  }
}
