// Data: keys like folders, and the value of one. Every write is conditional, so it cannot undo an unseen change.
import { Problem, usePollLoop } from '../api.js';
import { Action, Choice, Facts, Prose, bytes, html, partitionLink, seconds, sentence, useConfirm, useMemo, useRef, useState } from '../ui.js';
import { dump, fromText, indentJSON, isJSON, label, shellWord, toArray, whyNotEditable } from './data-bytes.js';
import { Create, Editor, FileButton, Heading, commandLine, draftOf, formOf, useDraft, writeFile } from './data-editor.js';
import { Crumbs, Keys } from './data-keys.js';
import { ANY_VALUE, TO_CHANGE, folderOf, grantsOf, linkTo, locate, missing, read, readPlace, scopeOf, wholeName, write } from './data-model.js';

export function Data({ status, caller, params }) {
  const [writes, setWrites] = useState(0); // the list is read again after each write of this page
  const isListStale = useRef(false); // the feed or the open value shows a change that the list lacks
  if (!grantsOf(caller).length) return html`<${NoGrants} caller=${caller} />`;
  const place = readPlace(params, caller);
  const shared = { status, caller, place, writes, isListStale, onWrite: () => setWrites((n) => n + 1) };
  let entry = html`<h1 class="hidden">Data</h1>
    <p class="muted hint">Select a key to see its value. To open one by its name, type it and press Enter.</p>`;
  if (place.create) entry = html`<${Create} key=${formOf(place)} ...${shared} />`;
  else if (place.key) entry = html`<${Entry} key=${place.key} ...${shared} />`;
  return html`<div class="browser ${place.key || place.create ? 'open' : ''}">
    <section class="list" aria-label="Keys">
      <${Crumbs} place=${place} /><${Keys} ...${shared} /></section>
    <section class="entry" aria-label="Value">${entry}</section></div>`;
}

function NoGrants({ caller }) {
  return html`<section class="waiting">
    <h1>${caller.role ? `The role ${caller.role} has no permissions for keys` : `${caller.subject} has no role`}</h1>
    <p>To browse keys, you need the verbs list and read for a prefix. An administrator creates a role and a token:</p>
    <pre>${'holdfast role set NAME --grant list,read:PREFIX\nholdfast token create --role NAME'}</pre></section>`;
}

// useValue returns a key's value, which it checks once a second, or null before the first response.
function useValue(caller, key, isListStale) {
  const [, redraw] = useState();
  const state = useRef({ value: null, begun: 0, shown: 0 }).current;
  const refresh = async (signal) => {
    const number = ++state.begun;
    const value = await read(key, state.value, signal).catch((error) => {
      if (error.status === 403) state.value = null; // the role may no longer see it
      throw error;
    });
    if (number < state.shown) return; // a later read was faster
    if (state.value && state.value.etag !== value.etag) isListStale.current = true;
    Object.assign(state, { value, shown: number });
    redraw(number);
  };
  const problem = usePollLoop(refresh, [caller.subject]);
  return { value: state.value, problem, refresh };
}

function Entry(props) {
  const { caller, place: { key } } = props;
  if (!missing(caller, ['read'], key)) return html`<${Value} ...${props} />`;
  return html`<${Heading}><code>${label(key)}</code></${Heading}>
    <p class="muted hint">The role ${caller.role} lacks the verb read for this key.</p>`;
}

function Value({ status, caller, place, onWrite, isListStale }) {
  const { key } = place;
  const { value, problem, refresh } = useValue(caller, key, isListStale);
  const [draft, setDraft] = useDraft(key);
  const [done, setDone] = useState(null); // the report of the last write: { text, etag, before }

  // A report ends for good when the page reads a value that is not the result of that write.
  const isOutdated = done && value !== done.before && value?.etag !== done.etag;
  if (isOutdated) setDone(null);

  // change runs a write, and shows the key as it is afterwards. useValue reports a read that fails.
  const change = async (run, text) => {
    const { etag, failure } = await run().then((written) => ({ etag: written }), (error) => ({ failure: error }));
    if (!failure) onWrite();
    const isRead = (!failure || failure.status === 412) && await refresh().then(() => true, () => false);
    if (failure) throw failure;
    setDone({ text, etag, before: isRead ? undefined : value });
  };
  const [ask, dialog] = useConfirm(({ run, report }, input, id) => change(() => run(input, id), report),
    ({ again }, { status: code }, revise) => code === 412 && value && html`<${Changed} value=${value} onContinue=${() => revise(again(value))} />`);
  const needs = missing(caller, TO_CHANGE, key);
  const button = (name, kind, onClick) => html`<${Action} needs=${needs} kind=${kind}
    onClick=${() => { setDone(null); onClick(); }}>${name}</${Action}>`;

  let body = null;
  if (value && draft) body = html`<${Editor} name=${key} value=${value} draft=${draft} setDraft=${setDraft} change=${change} />`;
  else if (value?.etag) body = html`<${Content} name=${key} value=${value} />`;
  else if (value) body = html`<${Absent} place=${place} />`;
  return html`<header><${Heading} step="${Boolean(draft)} ${Boolean(value?.etag)}"><code>${label(key)}</code></${Heading}>
      <p class="muted report" role="status">${!isOutdated && done?.text}</p>
      ${value && !draft && html`<div class="buttons">${value.etag ? html`
        ${!whyNotEditable(value) && button('Edit', 'primary', () => setDraft(draftOf(value)))}
        <${FileButton} needs=${needs} onFile=${(file) => { setDone(null); ask(replacement(key, value, file)); }}>
          Replace</${FileButton}>
        ${button('TTL', '', () => ask(expiry(key, value)))}
        ${button('Delete', 'dangerous', () => ask(removal(key, value)))}`
        : button('Create', '', () => { location.hash = linkTo({ ...place, create: true }); })}</div>`}</header>
    ${value?.etag && html`<${Facts} kind="facts inline" of=${[
      ['Type', value.type ?? 'none'], value.encoding && ['Encoding', value.encoding], ['Size', bytes(value.data.length)],
      ['ETag', html`<code>${value.etag}</code>`], status && ['Stored in', partitionLink(locate(key, status.cluster.settings.partitions).partition)],
      ['Expires', value.expires ? `in ${seconds(value.expires - Date.now())}` : 'never'],
    ]} />`}
    ${body}
    ${problem && html`<p class="state warn hint" role="alert">${value ? 'This value may be out of date. ' : ''}
      <${Prose} text=${sentence(problem.message)} /></p>`}
    ${dialog}`;
}

// PREVIEW is how many characters of a value a dialog shows.
const PREVIEW = 200;

// Changed lets a dialog continue after a conflict. It shows the new value, which the dialog may cover.
function Changed({ value, onContinue }) {
  if (!value.etag) return html`<p class="hint">It was deleted, or has expired.</p>`;
  const { text, data } = value;
  const preview = text ? text.slice(0, PREVIEW) + (text.length > PREVIEW ? '…' : '') : bytes(data.length);
  return html`<div class="notice"><p>It is now:</p><pre tabindex="0" role="region" aria-label="The new value">${preview}</pre>
    <p class="buttons"><button type="button" class="button" onClick=${onContinue}>Continue with the new value</button></p></div>`;
}

// Absent offers the typed text as a whole key, if Enter has found neither that nor the key in the open folder.
function Absent({ place }) {
  const typed = wholeName(place);
  const isInFolder = typed && scopeOf(place) === place.key;
  return html`<p class="muted hint">This key has no value.
    ${isInFolder && html` <a class="plain" href=${linkTo({ prefix: folderOf(typed), key: typed, follow: place.follow })}>
      Open <code>${label(typed)}</code> instead</a>`}</p>`;
}

// SHOWN is how much of a value each format shows, in characters or bytes. More would make the page slow.
const SHOWN = { json: 256 << 10, text: 256 << 10, bytes: 16 << 10 };

// formatsOf returns the formats in which a value can be shown. The first one suits the value best.
function formatsOf({ text, type }) {
  if (text === null) return ['bytes'];
  const hasStructure = text.length <= SHOWN.json && /^\s*[{[]/.test(text) && isJSON(text);
  if (hasStructure) return /json/i.test(type ?? '') ? ['json', 'text', 'bytes'] : ['text', 'json', 'bytes'];
  return text.includes('\0') ? ['bytes', 'text'] : ['text', 'bytes'];
}

function Content({ name, value }) {
  const [chosen, choose] = useState(null);
  const formats = useMemo(() => formatsOf(value), [value]);
  const format = formats.includes(chosen) ? chosen : formats[0];
  const whole = format === 'bytes' ? value.data : value.text;
  const shown = useMemo(() => ({ json: indentJSON, text: String, bytes: dump })[format](whole.slice(0, SHOWN[format])), [value, format]);
  const reason = whyNotEditable(value);
  return html`<div class="tools">
      <${Choice} label="Show as" value=${format} onChange=${choose}
        options=${[['json', 'JSON'], ['text', 'Text'], ['bytes', 'Bytes']].filter(([id]) => formats.includes(id))} />
      <button class="button" onClick=${() => download(name, value)}>Download</button></div>
    ${reason && html`<p class="muted hint">You cannot edit this value here: ${reason}. Download it, and replace it with a file.</p>`}
    <pre class="content ${format}" tabindex="0" role="region" aria-label="Content">${shown || html`<i>empty</i>`}</pre>
    ${whole.length > SHOWN[format] && html`<p class="muted hint">This is the beginning. Download the value to see all of it.</p>`}`;
}

// download saves the stored bytes. The stored type is not used: a browser would run HTML with the page's origin.
function download(key, { data, encoding }) {
  const href = URL.createObjectURL(new Blob([toArray(data)], { type: 'application/octet-stream' }));
  const name = (label(key).split('/').at(-1) || 'value') + (encoding === 'gzip' ? '.gz' : '');
  Object.assign(document.createElement('a'), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

// The questions for Confirm. Each keeps the value that the user saw when the dialog opened. After a conflict,
// again(value) returns the question for the new value.

const onlyIf = ({ etag }) => `Done only if the ETag is still ${etag}.`;

// A new TTL destroys no value, so its second attempt accepts any. Otherwise a busy counter could never get one.
const expiry = (key, seen) => ({
  again: () => expiry(key, ANY_VALUE),
  title: 'Change the TTL', report: 'The TTL is changed.', action: 'Set',
  field: { label: 'The value expires in', value: '1h', unit: 'such as 30s, 24h or none', required: true },
  effects: (ttl) => [ttl.trim() === 'none' ? 'The value does not expire.' : 'After this time the key has no value.',
    seen.etag ? onlyIf(seen) : 'Done even if the value changes again.'],
  command: (ttl) => commandLine('touch', seen.etag ? ['--if-match', seen.etag] : [], key, shellWord(fromText(ttl.trim()))),
  run: (ttl, id) => write(key, seen, { op: 'touch', ttl: ttl.trim() }, id),
});

const removal = (key, seen) => ({
  again: (value) => removal(key, value),
  title: 'Delete this key?', report: 'Deleted.', action: 'Delete', danger: true,
  effects: [`${label(key)} has no value afterwards. This cannot be undone.`, onlyIf(seen)],
  command: commandLine('delete', ['--if-match', seen.etag], key),
  run: (_, id) => write(key, seen, { op: 'delete' }, id),
});

const replacement = (key, seen, file) => ({
  again: (value) => replacement(key, value, file),
  title: 'Replace this value?', report: 'Replaced.', action: 'Replace',
  effects: [
    `${label(key)} gets the bytes of ${file.name}: ${bytes(file.size)}.`,
    seen.encoding ? `Type and expiry stay. The file must have the encoding ${seen.encoding}.` : 'Type and expiry stay.', onlyIf(seen),
  ],
  run: async (_, id) => {
    if (seen.encoding === 'gzip' && !file.data?.startsWith('\x1f\x8b')) {
      throw new Problem(400, 'bad-format', 'Readers expect gzip, and this file is not compressed. Run `gzip` on it first.');
    }
    return writeFile(key, seen, file, seen, id);
  },
});
