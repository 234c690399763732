// The left side of the Data view: the folders and keys below a prefix, and their changes.
import { usePollLoop } from '../api.js';
import { AS_TYPED, Action, Prose, bytes, clock, html, list, plural, seconds, sentence, useConfirm, useEffect, useRef, useState } from '../ui.js';
import { label, member, shellWord } from './data-bytes.js';
import { EscapeNote, hasDraft } from './data-editor.js';
import { RESERVED, TO_CHANGE, countKeys, databaseOf, deletePrefix, folderOf, goTo, grantsOf, linkTo, listPage } from './data-model.js';
import { missing, placeOfTyped, scopeOf, watch, wholeName } from './data-model.js';

// TYPING is how long the list waits for the next typed character, in seconds. A list asks every node.
const TYPING = 0.2;

// noteOf describes what a folder means to Redis clients, or returns ''.
function noteOf(folder) {
  const database = databaseOf(folder);
  if (database) return database.prefix === folder ? `Redis database ${database.number}` : '';
  return folder.endsWith('/') && RESERVED.startsWith(folder) ? 'Redis databases 1 to 15' : '';
}

export function Crumbs({ place: { prefix, follow } }) {
  const parts = [...prefix.matchAll(/[^/:]*[/:]|[^/:]+$/g)];
  const database = databaseOf(prefix);
  return html`<nav class="crumbs" aria-label="Prefix"><a href=${linkTo({ follow })}>All keys</a>
    ${parts.map(({ 0: part, index }) => html`<span class="muted" aria-hidden="true">${prefix[index - 1] ?? '/'}</span>
      <a href=${linkTo({ prefix: prefix.slice(0, index + part.length), follow })}>
        ${label(part.replace(/[/:]/, '')) || html`<i>empty</i>`}</a>`)}
    ${database && html`<span class="muted">(${noteOf(database.prefix)})</span>`}</nav>`;
}

export function Keys({ caller, place, writes, isListStale, onWrite }) {
  const scope = scopeOf(place);
  const cannotFollow = missing(caller, ['watch'], scope);
  const mayCreateBelow = grantsOf(caller).some((g) => g.prefix.startsWith(scope) && !missing(caller, TO_CHANGE, g.prefix));
  const cannotCreate = mayCreateBelow ? '' : missing(caller, TO_CHANGE, scope);
  const open = async (e) => {
    e.preventDefault();
    const from = location.hash, to = await placeOfTyped(caller, place);
    if (location.hash === from) location.hash = linkTo(to); // otherwise the user has moved on
  };
  const type = (begins) => goTo({ ...place, begins, after: '' });
  return html`<form class="tools" onSubmit=${open}>
      <input ...${AS_TYPED} aria-label="Begins with" value=${place.begins} placeholder="Begins with…"
        onInput=${(e) => type(e.target.value)} />
      <${Action} needs=${cannotFollow} pressed=${place.follow} onClick=${() => goTo({ ...place, follow: !place.follow })}>Follow</${Action}>
      <${Action} needs=${cannotCreate} onClick=${() => { location.hash = linkTo({ ...place, key: '', create: true }); }}>New key</${Action}></form>
    <${EscapeNote} text=${place.begins} onText=${type} />
    ${place.follow && !cannotFollow && html`<${Feed} key="feed ${scope}" scope=${scope} place=${place} isListStale=${isListStale} />`}
    ${missing(caller, ['list'], scope) ? html`<${Grants} caller=${caller} scope=${scope} place=${place} />`
      : html`<${Page} key="page ${place.prefix} ${place.after}" caller=${caller} scope=${scope} place=${place}
        writes=${writes} isListStale=${isListStale} onWrite=${onWrite} />`}`;
}

// Grants replaces a list that the caller may not read. It shows the granted prefixes below.
function Grants({ caller, scope, place: { follow } }) {
  const below = [...new Set(grantsOf(caller).map((g) => g.prefix))].filter((p) => p.startsWith(scope) && p !== scope).sort();
  return html`<ul class="keys">${below.map((prefix) => html`<li key=${prefix}>
      <a href=${linkTo({ prefix, follow })}><span class="name folder">${label(prefix)}</span></a></li>`)}</ul>
    <p class="muted foot">The role ${caller.role} lacks the verb list here.
      ${below.length ? ' It has permissions for the prefixes above.' : ' To open a key, type its name and press Enter.'}</p>`;
}

const isEmpty = (page) => !page.folders.length && !page.keys.length && !page.next;

// Page lists one page of what is directly below the prefix. If the typed text matches nothing there, it lists the keys
// whose whole names begin with it.
function Page({ caller, scope, place, writes, isListStale, onWrite }) {
  const [page, setPage] = useState(null);
  const [refreshes, setRefreshes] = useState(0);
  const loadedBy = useRef(); // each new reason to read the list comes with a new signal
  const problem = usePollLoop(async (signal) => {
    if (loadedBy.current === signal && !isListStale.current) return;
    loadedBy.current = null;
    isListStale.current = false;
    let loaded = await listPage(scope, place.after, signal);
    const whole = wholeName(place);
    if (isEmpty(loaded) && !place.after && whole && !missing(caller, ['list'], whole)) {
      const elsewhere = await listPage(whole, '', signal);
      if (!isEmpty(elsewhere)) loaded = { ...elsewhere, isElsewhere: true };
    }
    setPage(loaded);
    if (!loaded.isStale) loadedBy.current = signal;
  }, [scope, place.begins, writes, refreshes, caller.subject], place.begins ? TYPING : 0);
  const counts = page && list([
    page.folders.length && plural(page.folders.length, 'folder'), page.keys.length && plural(page.keys.length, 'key'),
  ].filter(Boolean));
  const isPart = page?.next || place.after;
  const summary = isPart ? `${counts || 'Nothing'} on this page` : counts || (scope ? 'No key begins with this.' : 'There are no keys yet.');
  const listed = page?.isElsewhere ? { ...place, prefix: '' } : place;
  const isFolder = page && place.prefix && !place.begins;
  return html`${isFolder && html`<${DeleteFolder} caller=${caller} prefix=${place.prefix} page=${page} onWrite=${onWrite} />`}
    ${page?.isElsewhere && html`<p class="muted foot">Not in this folder, but elsewhere:</p>`}
    ${page && html`<${Rows} page=${page} place=${listed} />`}
    ${problem && html`<p class="state warn foot" role="alert"><${Prose} text=${sentence(problem.message)} />
      ${problem.status === 503 && ' To open a key, type its name and press Enter.'}</p>`}
    ${page?.isStale && !problem && html`<p class="state warn foot" role="alert">This list may be out of date, because some partitions
      ${' '}cannot confirm it. The values that you open are current.</p>`}
    ${page && html`<p class="muted foot pages"><span role="status">${summary}</span>
      ${place.after && html`<a class="plain" href=${linkTo({ ...place, after: '' })}>First page</a>`}
      ${page.next && html`<a class="plain" href=${linkTo({ ...listed, after: page.next })}>Next page</a>`}
      <button class="plain" onClick=${() => setRefreshes(refreshes + 1)}>Refresh</button></p>`}`;
}

// DeleteFolder deletes all keys of the open folder, including those of its folders. It counts them before it asks.
function DeleteFolder({ caller, prefix, page, onWrite }) {
  const [report, setReport] = useState('');
  const [ask, dialog] = useConfirm(async (question, input, id, signal) => {
    const onPage = (deleted, isLast) => setReport(`${plural(deleted, 'key')} deleted${isLast ? '' : ' so far'}.`);
    await deletePrefix(prefix, onPage, signal).finally(onWrite);
  }, () => html`<p class="hint">Some of the keys may be deleted. Another attempt deletes all keys that the folder has by then.</p>`);
  useEffect(() => { if (!isEmpty(page)) setReport(''); }, [page]);

  const confirm = async () => {
    const question = { title: 'Delete this folder?', action: 'Delete folder', danger: true };
    ask(await countKeys(prefix).then(({ keys, hasMore }) => ({
      ...question, command: `holdfast delete --prefix=${shellWord(prefix)}`,
      effects: [
        `Deletes ${hasMore ? 'more than ' : ''}${plural(keys, 'key')}: all that begin with ${label(prefix)}, in all folders below. This cannot be undone.`,
        'Keys are deleted even if they have changed, and not all at once. Cancel stops after the current 1,000.',
      ],
    }), (problem) => ({ ...question, blocked: sentence(problem.message) })));
  };
  return html`<p class="buttons folder-commands">
    ${!isEmpty(page) && html`<${Action} needs=${missing(caller, ['write'], prefix)} kind="dangerous" onClick=${confirm}>Delete folder</${Action}>`}
    <span class="muted" role="status">${report}</span></p>${dialog}`;
}

// Rows is one stop for the Tab key, so that the value is near. The arrow keys move within it.
function Rows({ page: { folders, keys }, place }) {
  const nameOf = (key) => label(key.slice(folderOf(place.prefix).length));
  const stop = keys.find((k) => k.key === place.key)?.key ?? folders[0] ?? keys[0]?.key;
  const rows = useRef();
  useEffect(() => { // the link that opened this folder has gone, and with it the focus
    const isLost = document.activeElement === document.body && navigator.userActivation.hasBeenActive && !place.key;
    if (isLost) rows.current.querySelector('[tabindex="0"]')?.focus();
  }, []);
  const move = (e) => {
    const row = e.target.closest('li');
    const to = { ArrowDown: row.nextElementSibling, ArrowUp: row.previousElementSibling }[e.key];
    if (!to) return;
    e.preventDefault();
    to.querySelector('a').focus();
  };
  return html`<ul class="keys" ref=${rows} onKeyDown=${move}>
    ${folders.map((prefix) => html`<li key=${prefix}>
      <a href=${linkTo({ prefix, follow: place.follow })} tabindex=${prefix === stop ? 0 : -1}>
        <span class="name folder">${nameOf(prefix)}</span>
        ${noteOf(prefix) && html`<span class="muted">${noteOf(prefix)}</span>`}</a></li>`)}
    ${keys.map(({ key, size, expires }) => html`<li key=${key}>
      <a href=${linkTo({ ...place, key, create: false })} tabindex=${key === stop ? 0 : -1} aria-current=${key === place.key ? 'true' : null}>
        <span class="name" title=${label(key)}>${nameOf(key) || html`<i>the prefix itself</i>`}</span>
        <span class="muted">${hasDraft(key) && key !== place.key ? 'not saved' : expires && timeLeft(expires - Date.now())}</span>
        <span class="size muted">${bytes(size)}</span></a></li>`)}</ul>`;
}

const timeLeft = (ms) => (ms > 0 ? `${seconds(ms)} left` : 'expired');

const FEED_LINES = 6;

// lineOf returns what the feed says about an event of a watch, if anything.
function lineOf(event) {
  const what = {
    put: event.refreshed ? 'new TTL' : event.created ? 'created' : 'changed', delete: event.reason,
    synced: 'Following from now on.', resync: 'Some changes are missing here.', end: `Interrupted: ${event.reason}.`,
  }[event.type];
  return what && { time: Date.now(), what, key: member(event, 'key') };
}

// Feed shows the newest changes. It has a fixed height, so the list below stays where it is. A new stream begins at
// the present. Its event synced makes the list read again, so the list misses nothing.
function Feed({ scope, place, isListStale }) {
  const [lines, setLines] = useState([]);
  const [broken, setBroken] = useState(false);
  const onEvents = (events) => {
    const fresh = events.map(lineOf).filter(Boolean).slice(-FEED_LINES).reverse();
    setBroken(false);
    if (!fresh.length) return;
    isListStale.current = true;
    setLines((old) => [...fresh, ...old].slice(0, FEED_LINES));
  };
  const problem = usePollLoop((signal) => watch(scope, onEvents, signal), []);
  useEffect(() => setBroken(Boolean(problem)), [problem]);
  return html`<ul class="feed" aria-label="Changes">
    ${broken && html`<li class="state warn" role="alert">Not following. ${problem?.status ? sentence(problem.message) : 'No connection.'}</li>`}
    ${lines.slice(0, FEED_LINES - broken).map(({ time, what, key }) => html`<li><time>${clock(time)}</time><span>${what}</span>
      ${key && html`<a class="plain" href=${linkTo({ ...place, key, create: false })}>${label(key)}</a>`}</li>`)}</ul>`;
}
