// Nodes and moves: the nodes' figures, and what an operator does with them.
import { useEvents, useLoad } from '../api.js';
import { Bar, Facts, LEVELS, Prose, Table, bytes, count, hasKeys, html, isLive, known, link } from '../ui.js';
import { perSecond, plural, seconds, useState } from '../ui.js';
import { nodeCommands, useCommands } from './commands.js';
import { EventList, concerns, fold } from './events.js';
import { Moves } from './moves.js';

// MANY_NODES is the number of nodes above which the views show less of each.
export const MANY_NODES = 12;

const { compare } = new Intl.Collator('en', { numeric: true });
export const sorted = (nodes) => nodes.toSorted((a, b) => compare(a.id, b.id));

const faultsOf = (status, n) => status.faults.filter((f) => f.nodes?.includes(n.id));

// levelOf returns the class of the worst fault that names a node.
export const levelOf = (status, n) => LEVELS[faultsOf(status, n)[0]?.level] ?? (isLive(n) ? '' : 'warn');

// stateOf returns a node's state in a word or two. The server may add a reason after a colon.
export function stateOf(n) {
  if (n.state !== 'live') return n.state.split(':')[0];
  if (n.disk_full) return 'disk full';
  if (n.reported_slow_by?.length) return 'slow';
  if (n.unreachable_from?.length) return 'cut off';
  if (n.membership !== 'active') return n.membership;
  return n.figures?.refused_connections ? 'refused clients' : 'live';
}

const since = (status, time) => seconds(Date.parse(status.time) - Date.parse(time));

export function Nodes({ status, caller, params }) {
  const [button, dialog] = useCommands(caller);
  const [filter, setFilter] = useState('');
  const many = status.nodes.length > MANY_NODES;
  const all = sorted(status.nodes), worstFirst = all.toSorted((a, b) => !levelOf(status, a) - !levelOf(status, b));
  // The first choice stays, so that a fault cannot put another node's buttons under the pointer.
  const [first] = useState(worstFirst[0]?.id);
  const id = params.node ?? first ?? all[0]?.id, selected = all.find((n) => n.id === id);
  const rows = many ? worstFirst.filter((n) => `${n.id} ${n.zone} ${stateOf(n)}`.includes(filter.trim())) : all;
  const zones = new Set(all.map((n) => n.zone).filter(Boolean)).size;
  return html`<div class="with-panel">
      <section><div class="heading">
          <h1>${plural(all.length, 'node')} <span class="muted">${zones > 0 && `in ${plural(zones, 'zone')}`}</span></h1>
          ${many && html`<label class="find">Find <input value=${filter} placeholder="a name, zone or state"
            onInput=${(e) => setFilter(e.target.value)} /></label>`}</div>
        <${NodeTable} status=${status} rows=${rows} selected=${selected} zones=${zones} />
        <${Coordinators} cluster=${status.cluster} /></section>
      <aside aria-label="Selected node">${selected ? html`<${Details} status=${status} n=${selected} button=${button} />`
        : html`<p class="muted">${id ? `${id} is not in the cluster.` : 'No node has joined yet.'}</p>`}</aside>
      <section><${Moves} status=${status} button=${button} /></section>
    </div>${dialog}`;
}

function NodeTable({ status, rows, selected, zones }) {
  const gauge = (used, total) => (used ? html`<${Bar} part=${used / total} />${bytes(used)}` : '–');
  const figures = [
    ['Disk', (n) => gauge(n.figures?.disk_used, n.figures?.disk_total), 'wide gauge'],
    ['Memory', (n) => gauge(n.figures?.memory_used, n.figures?.memory_limit), 'wide gauge'],
    ['Requests', (n) => known(n.figures?.requests, perSecond), 'number steady'],
  ];
  const columns = [
    ['Node', (n) => html`<a href=${link('nodes', { node: n.id })} aria-current=${n === selected ? 'true' : null}><b>${n.id}</b></a>`],
    ['State', (n) => html`<span class="state">${stateOf(n)}</span>
      ${n.since && stateOf(n) === n.state.split(':')[0] && html` <span class="muted wide">for ${since(status, n.since)}</span>`}`, 'gauge'],
    ...(zones ? [['Zone', (n) => n.zone, 'wide']] : []),
    ['Weight', (n) => n.weight, 'number wide'],
    ['Primaries', (n) => count(n.primaries), 'number'],
    ['Replicas', (n) => count(n.replicas), 'number'],
    ...(hasKeys(status) ? figures : []),
  ];
  const mark = (n) => `${levelOf(status, n)} ${n === selected ? 'selected' : ''}`;
  return html`<${Table} kind="node-table" columns=${columns} rows=${rows} id=${(n) => n.id} mark=${mark} />`;
}

function Coordinators({ cluster }) {
  const level = (c) => (['leader', 'follower'].includes(c.state) ? '' : 'warn');
  return html`<p class="coordinators"><span class="muted">Coordinators</span>${cluster.coordinators.map((c) => html`
    <span key=${c.id} title=${c.http_addr}><b>${c.id}</b> <span class="state ${level(c)}">${c.state}</span></span>`)}</p>`;
}

function Details({ status, n, button }) {
  const events = useEvents(status), load = useLoad(hasKeys(status)).data;
  const own = fold((events.data ?? []).filter((e) => concerns(e, n.id, [n])));
  const f = n.figures;
  const part = (used, total, format) => `${known(used, format)}${total ? ` of ${format(total)}` : ''}`;
  const day = (time) => new Date(time).toLocaleDateString('en-GB', { dateStyle: 'medium' });
  return html`<h2>${n.id} <span class="state ${levelOf(status, n)}">${stateOf(n)}</span></h2>
    <${Facts} of=${[
      ['Address', n.http_addr || n.peer_addr],
      ['Replicas', `${count(n.replicas)} in sync${n.learners ? `, ${count(n.learners)} not` : ''}`],
      ...(hasKeys(status) ? [
        ['Running', f ? `${since(status, f.started)}, version ${f.version}` : '–'],
        ['Disk', part(f?.disk_used, f?.disk_total, bytes)],
        ['Memory', part(f?.memory_used, f?.memory_limit, bytes)],
        ['Connections', part(f?.connections, f?.max_connections, count)],
      ] : Object.entries(n.services ?? {})),
      status.cluster.security === 'tls' && hasKeys(status) && ['Certificate', known(f?.certificate_expires, (t) => `ends ${day(t)}`)],
    ]} />
    <h3>Commands</h3>
    <ul class="commands">${nodeCommands(status, n, load).map((c, i) => html`<li key=${i}><span>${c.short}</span>${button(c)}</li>`)}</ul>
    ${faultsOf(status, n).map((fault) => html`<p class="fault ${LEVELS[fault.level] ?? ''}">
      <b><${Prose} text=${fault.title} /></b> <${Prose} text=${fault.todo ?? ''} /></p>`)}
    <h3><a href=${link('events', { about: n.id })}>Events</a></h3>
    <${EventList} status=${status} of=${events} shown=${own.slice(0, 4)} kind="narrow" />`;
}
