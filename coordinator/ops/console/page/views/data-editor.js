// The forms of the Data view: the editor of a value, and the form for a new key.
import { Problem, randomID } from '../api.js';
import { AS_TYPED, Action, ErrorMessage, bytes, html, isUnknown, list, useEffect, useLayoutEffect, useMemo, useRef, useState, useSubmit } from '../ui.js';
import { changedLines, escapesIn, fromArray, fromText, isJSON, label, parseLabel, shellWord, whyNotEditable } from './data-bytes.js';
import { TO_CHANGE, goTo, linkTo, missing, put, scopeOf, write } from './data-model.js';

const isCtrlEnter = (e) => e.key === 'Enter' && (e.ctrlKey || e.metaKey);

// drafts holds the open editors by key. A draft is kept while the user looks at other keys or views.
const drafts = new Map();

// formOf names the draft of Create. Each folder and each missing key has its own, so that a form never offers a name
// that was typed elsewhere. The first character is no byte, which keeps these names apart from keys.
export const formOf = (place) => `\u0100${place.key || place.prefix}`;

export const dropDrafts = () => drafts.clear();

export const hasDraft = (key) => drafts.has(key) && drafts.get(key).text !== (drafts.get(key).seen?.text ?? '');

addEventListener('beforeunload', (e) => [...drafts.keys()].some(hasDraft) && e.preventDefault());

// useDraft is useState for the draft of a key. Each change of a draft makes another request, which gets a new ID.
export function useDraft(key) {
  const [, redraw] = useState();
  return [drafts.get(key), (draft) => {
    if (draft) drafts.set(key, { ...draft, id: randomID() });
    else drafts.delete(key);
    redraw({});
  }];
}

// isCurrent is false if the user has left a slow save, come back, and typed more. That text is not saved.
const isCurrent = (key, id) => drafts.get(key)?.id === id;

// draftOf begins with the stored text, never with its JSON view.
export const draftOf = (seen) => ({ seen, text: seen.text, type: seen.type });

// Heading takes the focus if the focused element has gone: after each step, and when a phone hides the list.
export function Heading({ step, children }) {
  const heading = useRef();
  useEffect(() => {
    const { activeElement, body } = document;
    if (activeElement === body || !activeElement.getClientRects().length) heading.current.focus({ preventScroll: true });
  }, [step]);
  return html`<h1 ref=${heading} tabindex="-1">${children}</h1>`;
}

function useFocus() {
  const field = useRef();
  useLayoutEffect(() => field.current.focus(), []);
  return field;
}

// Editor saves only over the value that the user has seen. After another client's change, it shows that change first.
export function Editor({ name, value, draft, setDraft, change }) {
  const { seen, text, type, id } = draft;
  const { busy, problem, submit } = useSubmit(id, async () => {
    await change(() => write(name, seen, put(fromText(text), { type }), id), 'Saved.');
    if (isCurrent(name, id)) setDraft(null);
  });
  const mayBeOwnChange = busy || (problem && isUnknown(problem));
  const conflict = value.etag !== seen.etag && !mayBeOwnChange;
  const field = useFocus();
  const keepEditing = () => {
    setDraft({ text, seen: value, type: value.etag && !whyNotEditable(value) ? value.type : type });
    field.current.focus();
  };
  const save = () => conflict || submit();
  const breaksJSON = useMemo(() => /json/i.test(type ?? '') && !isJSON(text), [text]);
  return html`<textarea ref=${field} ...${AS_TYPED} aria-label="Value" value=${text} readonly=${busy}
      rows=${Math.max(6, Math.min(18, (seen.text ?? text).split('\n', 18).length + 1))}
      onInput=${(e) => setDraft({ ...draft, text: e.target.value })}
      onKeyDown=${(e) => isCtrlEnter(e) && save()} />
    <p class="buttons"><button class="button primary" aria-disabled=${conflict || busy} onClick=${save}>Save</button>
      <button class="button" disabled=${busy} onClick=${() => setDraft(null)}>Cancel</button>
      ${breaksJSON ? html`<span class="state warn">This is not valid JSON.</span>` : html`<span class="muted">
        ${seen.etag ? html`Saved only if the ETag is still <code>${seen.etag}</code>. Type and expiry stay.`
          : 'Saved only if the key still has no value. The value will not expire.'}</span>`}</p>
    ${conflict && html`<${Conflict} seen=${seen} value=${value} onContinue=${keepEditing} onDiscard=${() => setDraft(null)} />`}
    ${problem && !conflict && html`<${ErrorMessage} problem=${problem} />`}`;
}

// Conflict appears below the editor, so the text does not move while the user types.
function Conflict({ seen, value, onContinue, onDiscard }) {
  const notice = useRef();
  useEffect(() => { notice.current.scrollIntoView({ block: 'nearest' }); }, []);
  const reason = value.etag && whyNotEditable(value);
  const lines = useMemo(() => (value.etag && !reason ? changedLines(seen.text ?? '', value.text) : []), [seen, value]);
  let title = 'Another client changed this value while you edited it.', detail = 'The change:';
  if (!value.etag) [title, detail] = ['This value was deleted, or has expired, while you edited it.', ''];
  else if (reason) detail = `The editor cannot show the new value: ${reason}.`;
  else if (!lines.length) detail = 'The stored text is the same as before. Its type or expiry may have changed.';
  return html`<div class="notice" ref=${notice}>
    <p role="alert"><b>${title}</b> Your text is not saved. ${detail}</p>
    ${lines.length > 0 && html`<pre tabindex="0" role="region" aria-label="Changed lines">${lines.join('\n')}</pre>`}
    <p class="buttons"><button class="button" onClick=${onContinue}>Continue with my text</button>
      <button class="button" onClick=${onDiscard}>Discard my text</button>
      <span class="muted">If you continue and save, your text replaces the change.</span></p></div>`;
}

// MAX_VALUE is the size of the largest value, in bytes.
const MAX_VALUE = 8 << 20;

// FileButton lets the user choose a file, and calls onFile({ name, size, data }). A file that is too large has no data.
// It calls the onFile of the moment of the click: the value may change unseen while the file chooser covers the page.
export function FileButton({ needs, onFile, children }) {
  const input = useRef(), atClick = useRef();
  const choose = () => {
    atClick.current = onFile;
    input.current.click();
  };
  const chosen = async ({ target }) => {
    const [file] = target.files;
    const data = file.size > MAX_VALUE ? undefined : fromArray(new Uint8Array(await file.arrayBuffer()));
    target.value = ''; // the same file can be chosen again
    (atClick.current ?? onFile)({ name: file.name, size: file.size, type: file.type, data });
  };
  return html`<input ref=${input} type="file" hidden onChange=${chosen} />
    <${Action} needs=${needs} onClick=${choose}>${children}</${Action}>`;
}

// commandLine returns a command for a key. rest is quoted already.
export function commandLine(name, flags, key, ...rest) {
  const end = key.startsWith('-') ? ['--'] : [];
  return ['holdfast', name, ...[...flags, ...end, key].map(shellWord), ...rest].join(' ');
}

// writeFile writes a file's bytes. A transaction has no room for the largest values, because its limit includes the
// key and the condition. In that case the problem suggests an equivalent command.
export async function writeFile(key, seen, file, { type, encoding, ttl }, id) {
  if (file.data === undefined) throw new Problem(413, 'value-too-large', `The file has ${bytes(file.size)}. A value may have 8 MiB.`);
  return write(key, seen, put(file.data, { type, encoding, ttl }), id).catch((problem) => {
    if (problem.code !== 'value-too-large') throw problem;
    const flags = [
      seen ? ['--if-match', seen.etag, '--keep-ttl'] : ['--if-absent'], type ? ['--content-type', type] : [],
      encoding ? ['--content-encoding', encoding] : [], ttl && ttl !== 'none' ? ['--ttl', ttl] : [],
    ].flat();
    const command = commandLine('put', flags, key, '-', '<', shellWord(fromText(file.name)));
    throw new Problem(413, problem.code, `The file is too large for the console. Run \`${command}\``);
  });
}

// EscapeNote points out the escapes in a typed key, because the user may mean them as text, as in C:\x86\bin.
export function EscapeNote({ text, onText }) {
  const escapes = escapesIn(text);
  return escapes.length > 0 && html`<p class="muted escapes" role="status">
    <code>${list(escapes)}</code> ${escapes.length > 1 ? 'stand for one byte each' : 'stands for one byte'} here.
    ${' '}<button type="button" class="plain" onClick=${() => onText(label(fromText(text)))}>Use as text</button></p>`;
}

// Create writes a key that has no value yet.
export function Create({ caller, place, onWrite }) {
  const form = formOf(place);
  const [stored, setDraft] = useDraft(form);
  const firstID = useMemo(randomID, []);
  const empty = { name: label(place.key || scopeOf(place)), text: '', type: 'text/plain', ttl: '' };
  const draft = stored ?? { ...empty, id: firstID };
  const { name, text, type, file, id } = draft;
  const key = parseLabel(name), options = { type: type.trim(), ttl: draft.ttl.trim() || 'none' };
  const isOpen = useRef(true); // a slow write must not bring back a user who has left
  useLayoutEffect(() => () => { isOpen.current = false; }, []);
  const { busy, problem, submit } = useSubmit(id, async () => {
    await (file ? writeFile(key, null, file, options, id) : write(key, null, put(fromText(text), options), id));
    if (isCurrent(form, id)) setDraft(null);
    onWrite();
    if (isOpen.current) goTo({ ...place, key, create: false });
  });
  const field = (member) => ({
    ...AS_TYPED, name: member, value: draft[member], readonly: busy, onInput: (e) => setDraft({ ...draft, [member]: e.target.value }),
  });
  const needs = missing(caller, TO_CHANGE, key);
  const cancel = () => {
    setDraft(null);
    goTo({ ...place, create: false });
  };
  return html`<form class="create" onSubmit=${(e) => { e.preventDefault(); if (!needs) submit(); }}
      onKeyDown=${(e) => { if (isCtrlEnter(e)) { e.preventDefault(); e.currentTarget.requestSubmit(); } }}><h1>New key</h1>
    <label class="field">Key <input ref=${useFocus()} ...${field('name')} required /></label>
    <${EscapeNote} text=${name} onText=${(typed) => busy || setDraft({ ...draft, name: typed })} />
    <div class="fields"><label class="field">Type <input ...${field('type')} /></label>
      <label class="field">TTL <input ...${field('ttl')} placeholder="none, or such as 15m" /></label></div>
    ${file ? html`<p class="field">Value <code>${file.name}, ${bytes(file.size)}</code></p>`
      : html`<label class="field">Value <textarea rows="8" ...${field('text')} /></label>`}
    <p class="buttons">
      <button class="button primary" aria-disabled=${busy || Boolean(needs)}>Create${needs && html` <small>needs ${needs}</small>`}</button>
      <${FileButton} onFile=${(chosen) => setDraft({ ...draft, file: chosen, type: chosen.type })}>Use a file</${FileButton}>
      <button type="button" class="button" disabled=${busy} onClick=${cancel}>Cancel</button>
      <span class="muted">Created only if the key has no value yet.</span></p>
    ${problem && html`<${ErrorMessage} problem=${problem}>
      ${problem.status === 412 && html`<a href=${linkTo({ ...place, key, create: false })}>Show it</a>`}</${ErrorMessage}>`}</form>`;
}
