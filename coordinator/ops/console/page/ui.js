// Parts that all views share: formats and small components.
import { randomID } from './api.js';
import htm from './vendor/htm.js';
import { useLayoutEffect, useRef, useState } from './vendor/preact-hooks.js';
import { h } from './vendor/preact.js';

export * from './vendor/preact-hooks.js';
export { render } from './vendor/preact.js';
export const html = htm.bind(h);

// SEVERITIES maps the coloured severities of findings and events to their CSS classes.
export const SEVERITIES = { critical: 'bad', warning: 'warn' };

const CAPABILITIES = ['none', 'view', 'operate', 'admin'];

// can tells whether the caller has a capability. The servers authorize each request again.
export const can = (caller, capability) => CAPABILITIES.indexOf(caller.capability) >= CAPABILITIES.indexOf(capability);

// hasKeys is false for a cluster of the Go library. Its servers have no keys and report no stats.
export const hasKeys = (status) => ['holdfast', ''].includes(status.cluster.application);

// isLive is false for a node that serves nothing, as far as the server knows. A node that is leaving still serves.
export const isLive = (node) => !['unreachable', 'suspected'].includes(node.state);

// Formats. Numbers have at most three significant digits.
export const count = (n) => Math.round(n).toLocaleString('en');
export const plural = (n, one, many = `${one}s`) => `${count(n)} ${n === 1 ? one : many}`;
export const sum = (values) => values.reduce((all, n) => all + n, 0);
// naturally compares names so that n2 comes before n10.
export const naturally = new Intl.Collator('en', { numeric: true }).compare;
export const list = (names) => new Intl.ListFormat('en-GB').format(names);
export const without = (nodes = []) => (nodes.length ? `, without ${nodes.length > 4 ? plural(nodes.length, 'node') : list(nodes.toSorted(naturally))}` : '');
const precise = (n) => (n && n < 10 ? n.toFixed(1) : count(n));
export const rate = (n) => (n >= 1000 ? `${(n / 1000).toFixed(1)}k` : precise(n).replace(/^0\.0$/, '< 0.1'));
export const millis = (n) => (n >= 1000 ? `${(n / 1000).toFixed(1)} s` : `${n < 1 ? n.toFixed(2) : precise(n)} ms`);
export const clock = (ms) => new Date(ms).toTimeString().slice(0, 8);
export const percent = (part) => `${Math.round(part * 100)} %`;
export const perSecond = (n) => `${rate(n)}/s`;
export const sentence = (text) => (/[.?!]$/.test(text) ? text : `${text}.`).replace(/^[a-z]+(?=[ :,])/, (w) => w[0].toUpperCase() + w.slice(1));

// known formats a number, or returns a dash if no server has reported it.
export const known = (n, format) => (n == null ? '–' : format(n));

// when formats the time of an event as it appears in the logs.
export function when(ms, now = Date.now()) {
  const day = new Date(ms).toLocaleDateString('en-GB', { day: 'numeric', month: 'short' });
  return new Date(ms).toDateString() === new Date(now).toDateString() ? clock(ms) : `${day} ${clock(ms).slice(0, 5)}`;
}

export function bytes(n) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let i = 0;
  for (; n >= 1000 && i < 4; i++) n /= 1024;
  return `${i ? precise(n) : count(n)} ${units[i]}`;
}

export function duration(ms) {
  const s = Math.max(0, Math.round(ms / 1000));
  if (ms < 950) return `${Math.round(ms)} ms`;
  if (s < 10 && ms % 1000) return `${(ms / 1000).toFixed(1)} s`;
  if (s < 60) return `${s} s`;
  if (s < 3600) return s % 60 && s < 300 ? `${Math.floor(s / 60)} min ${s % 60} s` : `${Math.round(s / 60)} min`;
  return s < 86400 ? `${(s / 3600).toFixed(s < 36000 ? 1 : 0)} h` : plural(Math.round(s / 86400), 'day');
}

// seconds is duration in whole seconds, for a time that counts up or down.
export const seconds = (ms) => duration(Math.max(1, Math.round(ms / 1000)) * 1000);

// link returns the address of a view. Every state of the page has one, so it can be sent to a colleague.
export function link(view, params = {}) {
  const query = new URLSearchParams(Object.entries(params).filter(([, v]) => v !== '' && v != null)).toString();
  return `#/${view}${query && `?${query}`}`;
}

// go changes the address without a new entry in the browser's history: for filters and typed text.
export function go(view, params) {
  history.replaceState(null, '', link(view, params));
  dispatchEvent(new Event('hashchange'));
}

export const nodeLink = (id) => html`<a href=${link('nodes', { node: id })}>${id}</a>`;
export const partitionLink = (id) => html`<a href=${link('partitions', { id })}>partition-${id}</a>`;

// Prose shows a text of the servers, in which commands are in backticks.
export const Prose = ({ text }) => text.split('`').map((part, i) => (i % 2 ? html`<code>${part}</code>` : part));

// Failure explains why a polled path returned no data.
export const Failure = ({ of }) => (of.problem && !of.data ? html`<p class="state warn">${sentence(of.problem.detail)}</p>` : null);

// Bar repeats a number that is shown beside it, so screen readers skip it.
export function Bar({ part, severity = '' }) {
  return html`<span class="bar ${severity}"><span style=${{ width: `${Math.min(100, part * 100 || 0)}%` }} /></span>`;
}

// Choice is a row of options, with one selected.
export function Choice({ label, options, value, onChange }) {
  return html`<div class="choice" role="group" aria-label=${label}>${options.map(([id, text]) => html`
    <button key=${id} aria-pressed=${id === value} onClick=${() => onChange(id)}>${text}</button>`)}</div>`;
}

// AS_TYPED keeps a browser from correcting a field, and from sending it to a spelling service.
export const AS_TYPED = { spellcheck: false, autocomplete: 'off', autocapitalize: 'off' };

export const Find = ({ label, unit, onText, ...input }) => html`
  <label class="find">${label} <input ...${AS_TYPED} ...${input} onInput=${(e) => onText(e.target.value)} /> ${unit}</label>`;

// Action is a button for something that the caller's role may not allow. needs names the missing permission.
export function Action({ needs, kind = '', pressed, onClick, children }) {
  return html`<button type="button" class="button ${kind}" aria-disabled=${Boolean(needs)} aria-pressed=${pressed}
    onClick=${() => needs || onClick()}>${children}${needs && html` <small>needs ${needs}</small>`}</button>`;
}

// useSubmit runs the request of a form, one at a time. The problem that it returns belongs to the present input.
export function useSubmit(input, send) {
  const [{ busy = false, problem, sent }, setOutcome] = useState({});
  const submit = async (e) => {
    e?.preventDefault();
    if (busy) return;
    setOutcome({ busy: true });
    setOutcome(await send().then(() => ({}), (error) => ({ problem: error, sent: input })));
  };
  return { busy, problem: sent === input ? problem : undefined, submit };
}

export const ErrorMessage = ({ problem, title = 'Not saved.', children }) => html`<p class="error-message" role="alert">
  <b>${isUnknown(problem) ? 'Outcome unknown. It is safe to retry.' : title}</b> <${Prose} text=${sentence(problem.message)} /> ${children}</p>`;

// Dialog is modal: the browser keeps the focus inside. Escape calls onClose.
export function Dialog({ onClose, title = 'dialog-title', children }) {
  const dialog = useRef();
  useLayoutEffect(() => {
    const element = dialog.current;
    element.showModal();
    element.querySelector('input:focus')?.select(); // typing replaces the proposed value
    return () => element.close(); // returns the focus to the button that opened the dialog
  }, []);
  const closed = ({ target }) => target.isConnected && onClose();
  return html`<dialog ref=${dialog} onclose=${closed} aria-labelledby=${title}>${children}</dialog>`;
}

// Confirm describes what a command will do before running it. If the command needs a value, the question has a field, and
// effects, command and action may be functions of its value. If blocked says why the command would be rejected, the
// dialog shows only that.
//
// onDone(value, id, signal) sends the command. The dialog closes when it returns, and shows what it throws, followed by
// remedy(problem). id stays the same while the outcome is unknown, so that a second click cannot apply the command
// twice. signal ends with the dialog.
function Confirm({ title, field, effects, command, action, danger, blocked, revision, remedy, onDone, onClose }) {
  const [value, setValue] = useState(field?.value);
  const id = useRef(randomID());
  const [closed] = useState(() => new AbortController());
  useLayoutEffect(() => () => closed.abort(), []);
  const text = (of) => (typeof of === 'function' ? of(value) : of);
  const { busy, problem, submit } = useSubmit(`${revision} ${value}`, () => onDone(value, id.current, closed.signal).then(onClose, (error) => {
    if (!isUnknown(error)) id.current = randomID();
    throw error;
  }));
  const change = (typed) => { id.current = randomID(); setValue(typed); };

  // The remedy's button disappears with the problem, and must not leave the focus outside the dialog.
  const yes = useRef(null);
  useLayoutEffect(() => { if (revision) yes.current.focus(); }, [revision]);

  if (blocked) {
    return html`<${Dialog} onClose=${onClose} title="confirm-title"><h2 id="confirm-title">${title.replace(/\?$/, '')}: not possible now</h2>
      <ul><li><${Prose} text=${blocked} /></li></ul>
      <div class="buttons"><button class="button" value="no" onClick=${onClose}>Close</button></div></${Dialog}>`;
  }
  return html`<${Dialog} onClose=${onClose} title="confirm-title"><form onSubmit=${submit}>
    <h2 id="confirm-title">${title}</h2>
    ${field && html`<${Find} ...${field} value=${value} readonly=${busy} autofocus onText=${change} />`}
    <ul>${text(effects).map((one) => html`<li>${one}</li>`)}</ul>
    ${command && html`<p class="command">Same as <code>${text(command)}</code></p>`}
    <div class="buttons">
      <button ref=${yes} class="button ${danger ? 'danger' : 'primary'}" value="yes" aria-disabled=${busy}>${text(action)}</button>
      <button class="button" type="button" value="no" autofocus=${!field} onClick=${onClose}>Cancel</button>
    </div>
    ${problem && html`<${ErrorMessage} problem=${problem} title="Not done." />${remedy(problem)}`}
  </form></${Dialog}>`;
}

// useConfirm returns a function that asks a question with the props of Confirm, and the dialog. A slow command whose
// dialog the user has closed does not close the next one. Each question has a dialog element of its own, because the
// browser may report that Escape has closed one only after the next question was asked.
//
// remedy(question, problem, revise) may offer a way out of a problem. revise replaces the question, and keeps its field.
export function useConfirm(onDone, remedy) {
  const [question, setQuestion] = useState(null);
  const ask = (asked) => setQuestion({ ...asked, key: randomID(), revision: 0 });
  const revise = (revised) => setQuestion({ ...revised, key: question.key, revision: question.revision + 1 });
  return [ask, question && html`<${Confirm} ...${question}
    remedy=${(problem) => remedy?.(question, problem, revise)}
    onDone=${(...input) => onDone(question, ...input)}
    onClose=${() => setQuestion((open) => (open?.key === question.key ? null : open))} />`];
}

// isUnknown tells whether a request that failed may have been applied. An error without a code comes from a proxy,
// which may also send 503 after it has passed the request on.
export const isUnknown = ({ status, code }) => [undefined, 0, 504].includes(status) || (status >= 500 && !code);

// Table shows rows. A column is a heading, a function from row to cell, and a class: number aligns it to the right,
// and wide leaves it out on phones. A heading that begins with - is for screen readers only.
export function Table({ columns, rows, id, mark = () => '', kind = '' }) {
  const heading = (name) => (name.startsWith('-') ? html`<span class="hidden">${name.slice(1)}</span>` : name);
  return html`<div class="scroll ${kind}"><table>
    <thead><tr>${columns.map(([name, , style]) => html`<th class=${style}>${heading(name)}</th>`)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr key=${id(row)} class=${mark(row)}>
      ${columns.map(([, cell, style]) => html`<td class=${style}>${cell(row)}</td>`)}</tr>`)}</tbody>
  </table></div>`;
}

// Facts shows names with their values.
export function Facts({ of, kind = 'facts' }) {
  return html`<dl class=${kind}>${of.filter(Boolean).map(([name, value, severity]) => html`
    <div key=${name} class=${severity}><dt class="muted">${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}
