// Events: what happened, newest first.
import { useEvents } from '../api.js';
import { Choice, Failure, Find, SEVERITIES, Prose, count, duration, go, html, link, list, nodeLink, partitionLink } from '../ui.js';
import { naturally, plural, sentence, useState, when } from '../ui.js';
import { label, member } from './data-bytes.js';

const PAGE = 100;

// FEW is the largest number of subjects that a folded event names.
const FEW = 3;

const prefixOf = (e) => label(member(e, 'prefix') ?? '');

// concerns tells whether an event is about a node or a partition. Other text is looked for in its words.
export function concerns(e, about, nodes) {
  const partition = /^(?:partition-)?(\d+)$/.exec(about);
  if (nodes.some((n) => n.id === about)) return e.subject === about || e.nodes.includes(about);
  if (partition) return e.partitions.includes(Number(partition[1]));
  return `${e.kind} ${e.subject} ${e.nodes.join(' ')} ${e.text} ${prefixOf(e)}`.toLowerCase().includes(about.toLowerCase());
}

export function Events({ status, params }) {
  const { kind = '', about = '' } = params;
  const [limit, setLimit] = useState(PAGE);
  const events = useEvents(status), all = events.data ?? [];
  const set = (change) => go('events', { ...params, ...change });
  const found = about ? all.filter((e) => concerns(e, about.trim(), status.nodes)) : all;
  const of = (k) => found.filter((e) => !k || e.kind === k);
  const kinds = [...new Set(['', kind, ...all.map((e) => e.kind)])].sort();
  const shown = kind || about ? of(kind) : fold(found);
  return html`<section><h1>Events <span class="muted">${events.data && `${count(all.length)} kept, newest first`}</span></h1>
    <div class="tools">
      <${Find} label="About" value=${about} placeholder="a node, a partition, or a word" onText=${(text) => set({ about: text })} />
      <${Choice} label="Kind" value=${kind} onChange=${(k) => set({ kind: k })}
        options=${kinds.map((k) => [k, html`${k || 'all'} <small>${count(of(k).length)}</small>`])} />
    </div>
    <${EventList} status=${status} of=${events} shown=${shown.slice(0, limit)} />
    ${shown.length > limit && html`<p class="more">
      <button class="button" onClick=${() => setLimit(limit + 4 * PAGE)}>Show older events</button></p>`}</section>`;
}

// fold joins neighbours that say the same about different subjects, and runs of ordinary moves. Otherwise one drain would
// push everything else out of sight. subjects maps each subject of a group to the seconds that its event took.
export function fold(events) {
  const groups = [];
  for (const e of events) {
    const last = groups.at(-1);
    const alike = last?.kind === e.kind && last.severity === e.severity, isRoutine = e.kind === 'move' && e.severity === 'info';
    if (alike && (isRoutine || (last.text === e.text && prefixOf(last) === prefixOf(e) && !last.subjects.has(e.subject)))) {
      last.subjects.set(e.subject, e.took);
      last.unsaid += Number(isRoutine);
    } else {
      groups.push({ ...e, subjects: new Map([[e.subject, e.took]]), unsaid: 0 });
    }
  }
  return groups;
}

// EventList shows some of the events that useEvents has returned.
export function EventList({ status, of, shown, kind = '' }) {
  const none = status.source || status.last_event ? 'No events.' : `No coordinator responds, and ${status.via} has no copy of the events.`;
  if (!shown.length) return html`<div class="empty">${of.data ? none : html`<${Failure} of=${of} />`}</div>`;
  return html`<ul class="events ${kind}">${shown.map((e) => html`<li key=${e.id} class="event ${SEVERITIES[e.severity] ?? ''}">
    <time class="muted" datetime=${e.time}>${when(Date.parse(e.time), Date.parse(status.time))}</time><span class="kind state">${e.kind}</span>
    <span class="subject"><${Subject} e=${e} /></span>
    <span class="what"><${Prose} text=${sentence(e.text)} />${prefixOf(e) && html` The prefix is <code>${prefixOf(e)}</code>.`}
      ${e.unsaid > 0 ? html` <a class="muted" href=${link('events', { kind: e.kind })}>And ${count(e.unsaid)} more.</a>`
        : html`<${Took} e=${e} />`}</span></li>`)}</ul>`;
}

// Took shows how long an event took. If the times of a folded event differ, it shows each of them, or their range.
function Took({ e }) {
  const all = [...(e.subjects ?? [[e.subject, e.took]])];
  const timed = all.filter(([, took]) => took > 0).sort(([, a], [, b]) => a - b).map(([name, took]) => [name, duration(took * 1000)]);
  if (!timed.length) return null;
  const shortest = timed[0][1], longest = timed.at(-1)[1], isComplete = timed.length === all.length;
  let times = `up to ${longest}`;
  if (isComplete && shortest === longest) times = longest;
  else if (all.length <= FEW) times = list(timed.map(([name, time]) => `${time} for ${name}`));
  else if (isComplete) times = `${shortest} to ${longest}`;
  return html` <span class="muted">${e.kind === 'finding' ? 'Lasted' : 'Took'} ${times}.</span>`;
}

function Subject({ e }) {
  const partition = /^partition-(\d+)$/.exec(e.subject), node = e.nodes.includes(e.subject);
  if (e.subjects?.size > 1) {
    const few = e.subjects.size <= FEW && e.kind !== 'move';
    const names = few ? [...e.subjects.keys()].sort(naturally).join(', ') : (e.kind === 'node' ? plural(e.subjects.size, 'node') : 'several');
    return html`<a href=${link('events', { kind: e.kind })}>${names}</a>`;
  }
  if (partition) return partitionLink(partition[1]);
  return node ? nodeLink(e.subject) : e.subject;
}
