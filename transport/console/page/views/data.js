// Data: keys like folders, and the value of one. Every write is conditional, so it cannot undo an unseen change.
import { html, useRef, useState } from '../ui.js';
import { Create } from './data-editor.js';
import { Crumbs, Keys } from './data-keys.js';
import { readPlace } from './data-place.js';
import { grantsOf } from './data-requests.js';
import { Entry } from './data-value.js';

export function Data({ status, caller, params }) {
  const [writes, setWrites] = useState(0); // the list is read again after each write of this page
  const isListStale = useRef(false); // the feed or the open value shows a change that the list lacks
  if (!grantsOf(caller).length) return html`<${NoGrants} caller=${caller} />`;
  const place = readPlace(params, caller);
  const shared = { status, caller, place, writes, isListStale, onWrite: () => setWrites((n) => n + 1) };
  let entry = html`<h1 class="hidden">Data</h1>
    <p class="muted hint">Select a key to see its value. To open one by its name, type it and press Enter.</p>`;
  if (place.create) entry = html`<${Create} ...${shared} />`;
  else if (place.key) entry = html`<${Entry} key=${place.key} ...${shared} />`;
  return html`<div class="browser ${place.key || place.create ? 'open' : ''}">
    <section class="list" aria-label="Keys">
      <${Crumbs} place=${place} /><${Keys} ...${shared} /></section>
    <section class="entry" aria-label="Value">${entry}</section></div>`;
}

function NoGrants({ caller }) {
  return html`<section class="no-grants">
    <h1>${caller.role ? `The role ${caller.role} has no rights for keys` : `${caller.subject} has no role`}</h1>
    <p>To browse keys, you need the verbs list and read for a prefix. An administrator creates a role and a token:</p>
    <pre>${'holdfast role set NAME --grant list,read:PREFIX\nholdfast token create --role NAME'}</pre></section>`;
}
