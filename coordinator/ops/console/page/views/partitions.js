// Partitions: one cell for each, and the path of a request for a key.
import { useLoad, usePartitions } from '../api.js';
import { Choice, Facts, Failure, Find, Table, bytes, count, go, hasKeys, html, isLive, known, link, list } from '../ui.js';
import { naturally, nodeLink, perSecond, plural, useMemo, useState } from '../ui.js';
import { label, parseLabel } from './data-bytes.js';
import { EscapeNote } from './data-editor.js';
import { SLOTS, locate } from './data-model.js';
import { routeOf } from './nodes.js';
import { Grid, RequestPath } from './partition-drawings.js';

// The states of a partition, the worst first. All but the last two are conditions that the server states.
const STATES = {
  unavailable: 'serves nothing', 'read-only': 'no writes', damaged: 'damaged', 'under-replicated': 'fewer replicas', moving: 'moving', sync: 'in sync',
};
const SEVERITY = { unavailable: 'bad', 'read-only': 'bad', damaged: 'bad', 'under-replicated': 'warn' };
const SHADES = [0, 1, 2, 3, 4, 5, 6];
const MEASURES = { requests: perSecond, bytes };
const PAGE = 12;

// rowsOf joins the map, the conditions, the moves and the load.
function rowsOf(map, status, live, load) {
  const impaired = new Map((status.impaired ?? []).flatMap((group) => group.partitions.map((id) => [id, group])));
  const moves = new Map(status.moves.map((m) => [m.partition, m]));
  return map.partitions.map((p) => {
    const move = moves.get(p.id);
    const healthy = move ? { condition: 'moving', detail: `In sync. Moving: ${routeOf(move)}.` } : { condition: 'sync', detail: 'All replicas are in sync.' };
    const { condition: state, detail } = impaired.get(p.id) ?? healthy;
    return {
      ...p, state, detail, inSync: p.replicas.filter((id) => live.has(id)), isPrimaryDown: !live.has(p.primary),
      keys: load?.keys[p.id], bytes: load?.bytes[p.id], requests: load?.requests[p.id],
    };
  });
}

export function Partitions({ status, params }) {
  const map = usePartitions(status), load = useLoad(status, hasKeys(status)).data;
  const live = new Set(status.nodes.filter(isLive).map((n) => n.id));
  const rows = useMemo(() => (map.data ? rowsOf(map.data, status, live, load) : []),
    [map.data, load, JSON.stringify([[...live], status.impaired, status.moves.map((m) => m.partition)])]);
  const { partitions, replication_factor: wanted, min_in_sync: needed } = status.cluster.settings;
  const heading = html`<h1>${plural(partitions, 'partition')}${' '}
    <span class="muted">with ${plural(wanted, 'replica')} each; a write needs ${needed} in sync</span></h1>`;
  if (rows.length) return html`<${Placed} status=${status} params=${params} rows=${rows} live=${live} heading=${heading} />`;
  return html`<section>${heading}<${Failure} of=${map} />
    ${map.data && html`<p class="muted">No partition has replicas yet. <a href=${link('overview')}>The overview</a> says why.</p>`}</section>`;
}

function Placed({ status, params, rows, live, heading }) {
  const { key = '' } = params, by = Object.hasOwn(MEASURES, params.by) ? params.by : 'state';
  const show = by === 'state' && Object.hasOwn(STATES, params.show) ? params.show : '';
  const set = (change) => go('partitions', { ...params, ...change });
  const { ordered, kinds, top } = useMemo(() => arrange(rows, by, show), [rows, by, show]);
  const [first] = useState((ordered[0] ?? rows[0]).id);
  const located = key && locate(parseLabel(key), rows.length);
  const selected = rows[located ? located.partition : Number(params.id ?? first)] ?? rows[0];
  const select = (id) => set({ id, key: '' });
  const describe = (id) => [`partition-${id}: ${STATES[rows[id].state]}`, rows[id].primary && `primary ${rows[id].primary}`,
    by !== 'state' && known(rows[id][by], MEASURES[by])].filter(Boolean).join(', ');
  return html`<div class="with-panel">
    <section>${heading}
      <div class="tools">
        <${Find} label="Find a key" value=${key} placeholder="any key, stored or not" onText=${(text) => set({ key: text, id: '' })} />
        ${hasKeys(status) && html`<${Choice} label="Colour by" value=${by} onChange=${(v) => set({ by: v })}
          options=${[['state', 'State'], ['requests', 'Requests'], ['bytes', 'Size']]} />`}
      </div>
      <${EscapeNote} text=${key} onText=${(text) => set({ key: text })} />
      <${Grid} kinds=${kinds} selected=${selected.id} found=${located} describe=${describe} onSelect=${select} />
      ${by === 'state' ? html`<${States} rows=${rows} show=${show} onShow=${(v) => set({ show: v })} />`
        : html`<p class="legend scale muted"><span>0</span>${SHADES.map((n) => html`<i class="cell shade${n}" />`)}
          <span>${MEASURES[by](top)}</span></p>`}
    </section>
    <aside aria-label="Selected partition"><${Details} status=${status} p=${selected} live=${live} located=${located} name=${key} /></aside>
    <section><${List} status=${status} rows=${ordered} params=${params} selected=${selected} /></section>
  </div>`;
}

// arrange returns the rows for the list, the worst or largest first, and the class of each cell.
function arrange(rows, by, show) {
  if (by === 'state') {
    const ordered = (show ? [show] : Object.keys(STATES)).flatMap((state) => rows.filter((p) => p.state === state));
    return { ordered, kinds: rows.map((p) => (show && p.state !== show ? 'dim' : p.state)) };
  }
  const ordered = rows.toSorted((a, b) => (b[by] ?? 0) - (a[by] ?? 0)), top = ordered[0][by] ?? 0;
  const shade = (p) => Math.ceil(SHADES.at(-1) * Math.sqrt(p[by] / top || 0)); // the root keeps the small ones apart
  return { ordered, top, kinds: rows.map((p) => `shade${shade(p)}`) };
}

// States is the legend of the grid. A click shows only the partitions in one state.
function States({ rows, show, onShow }) {
  const counts = Object.keys(STATES).map((id) => [id, rows.filter((p) => p.state === id).length]);
  return html`<p class="legend muted">${counts.reverse().filter(([id, n]) => n || id === show).map(([id, n]) => html`
    <button key=${id} aria-pressed=${show === id} onClick=${() => onShow(show === id ? '' : id)}>
      <i class="cell ${id}" /> ${STATES[id]} <b>${count(n)}</b></button>`)}</p>`;
}

const secondariesOf = (p) => p.inSync.filter((id) => id !== p.primary);
const laggardsOf = (p) => [...p.replicas.filter((id) => id !== p.primary && !p.inSync.includes(id)), ...p.learners];
const nodeLinks = (ids) => (ids.length ? ids.toSorted(naturally).map((id, i) => html`${i ? ', ' : ''}${nodeLink(id)}`) : '–');

// columnsOf returns what both the list and the panel show about a partition.
const columnsOf = (status) => [
  ['Primary', (p) => (p.primary ? html`${nodeLink(p.primary)}${p.isPrimaryDown && html` <span class="muted">down</span>`}` : '–')],
  ['Secondaries', (p) => nodeLinks(secondariesOf(p)), 'wide'],
  ['Not in sync', (p) => nodeLinks(laggardsOf(p)), 'wide'],
  ['Epoch', (p) => p.epoch, 'number wide'],
  hasKeys(status) && ['Keys', (p) => known(p.keys, count), 'number wide steady'],
  hasKeys(status) && ['Size', (p) => known(p.bytes, bytes), 'number wide steady'],
  hasKeys(status) && ['Requests', (p) => known(p.requests, perSecond), 'number steady'],
].filter(Boolean);

function List({ status, rows, params, selected }) {
  const [limit, setLimit] = useState(PAGE);
  const name = (p) => html`<a href=${link('partitions', { ...params, id: p.id, key: '' })}>partition-${p.id}</a>`;
  return html`<${Table} rows=${rows.slice(0, limit)} id=${(p) => p.id} mark=${(p) => (p === selected ? 'selected' : '')}
      columns=${[['Partition', name], ['State', (p) => STATES[p.state]], ...columnsOf(status)]} />
    ${rows.length > limit && html`<p class="more"><button class="button" onClick=${() => setLimit(limit + 256)}>Show more</button>
      <span class="muted">${count(limit)} of ${count(rows.length)}</span></p>`}`;
}

const isServed = (status, p) => p.state !== 'unavailable' && !status.served.closed;

// stepsOf describes what happens to a read and to a write.
function stepsOf(status, p) {
  if (status.served.closed) return ['Reads and writes fail, because the cluster is closed to clients.'];
  if (!isServed(status, p)) return ['Reads and writes fail.'];
  if (p.isPrimaryDown) return ['Reads and writes wait for a new primary.'];
  return [
    secondariesOf(p).includes(status.via) ? `${status.via} serves a read itself, while it has a grant from ${p.primary}.` : `${p.primary} serves a read.`,
    p.state === 'read-only' ? 'A write fails.' : `A write is acknowledged when it is on the disk of ${list(p.inSync.toSorted(naturally))}.`,
  ];
}

function Details({ status, p, live, located, name }) {
  const slots = SLOTS / status.cluster.settings.partitions;
  return html`<h2>partition-${p.id}</h2>
    <p class="state ${SEVERITY[p.state] ?? ''}">${p.detail}</p>
    <${Facts} of=${[
      ...columnsOf(status).map(([heading, cell]) => [heading, cell(p)]),
      ['Hash slots', slots > 1 ? `${count(p.id * slots)} to ${count((p.id + 1) * slots - 1)}` : count(p.id)],
    ]} />
    <h3>${located ? html`A request for <code>${name}</code>` : 'A request for one of its keys'}</h3>
    <${RequestPath} entry=${live.has(status.via) ? status.via : 'any node'} p=${p} live=${live}
      isServed=${isServed(status, p)} />
    <ul class="steps muted" aria-live=${located ? 'polite' : 'off'}>
      ${located && html`<li>${located.tag ? html`The hash tag <code>${label(located.tag)}</code>` : 'The key'} has slot ${count(located.slot)},
        ${' '}in partition-${p.id}.</li>`}
      ${hasKeys(status) && stepsOf(status, p).map((step) => html`<li>${step}</li>`)}
    </ul>
    <p class="more"><a href=${link('events', { about: `partition-${p.id}` })}>Events of this partition</a></p>`;
}
