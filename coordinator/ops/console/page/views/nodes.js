// Nodes and moves: the nodes' stats, and what an operator does with them.
import { useEvents, useLoad } from '../api.js';
import { Bar, Facts, Find, SEVERITIES, Prose, Table, bytes, count, hasKeys, html, isLive, known, link } from '../ui.js';
import { naturally, partitionLink, perSecond, percent, plural, seconds, useState } from '../ui.js';
import { cancelCommand, nodeCommands, rebalanceCommands, useCommands } from './commands.js';
import { EventList, concerns, fold } from './events.js';

// MANY_NODES is the number of nodes above which the views show less of each.
export const MANY_NODES = 12;

export const sorted = (nodes) => nodes.toSorted((a, b) => naturally(a.id, b.id));

const findingsOf = (status, n) => status.findings.filter((f) => f.nodes?.includes(n.id));

// severityOf returns the class of the worst finding that names a node.
export const severityOf = (status, n) => SEVERITIES[findingsOf(status, n)[0]?.severity] ?? (isLive(n) ? '' : 'warn');

// stateOf returns a node's state in a word or two.
export function stateOf(n) {
  if (n.state !== 'live') return n.state;
  if (n.disk_full) return 'disk full';
  if (n.reported_slow_by?.length) return 'slow';
  if (n.unreachable_from?.length) return 'cut off';
  if (n.stats?.failures) return 'requests fail';
  if (n.membership === 'draining' && n.replicas + n.learners === 0) return 'drained';
  if (n.membership !== 'active') return n.membership;
  return n.stats?.rejected_connections ? 'rejected clients' : 'live';
}

export const since = (status, time) => seconds(Date.parse(status.time) - Date.parse(time));

// watchesOf returns the number of a node's watches, or undefined if the node does not report them.
const watchesOf = (n) => (n.stats?.max_watches ? n.stats.watches ?? 0 : undefined);

export function Nodes({ status, caller, params }) {
  const [button, dialog] = useCommands(status, caller);
  const [filter, setFilter] = useState('');
  const many = status.nodes.length > MANY_NODES;
  const all = sorted(status.nodes), worstFirst = all.toSorted((a, b) => !severityOf(status, a) - !severityOf(status, b));
  // The first choice stays, so that a finding cannot put another node's buttons under the pointer.
  const [first] = useState(worstFirst[0]?.id);
  const id = params.node ?? first ?? all[0]?.id, selected = all.find((n) => n.id === id);
  const rows = many ? worstFirst.filter((n) => `${n.id} ${n.zone} ${n.machine ?? ''} ${stateOf(n)}`.includes(filter.trim())) : all;
  const zones = new Set(all.map((n) => n.zone).filter(Boolean)).size;
  const watches = all.reduce((sum, n) => sum + (watchesOf(n) ?? 0), 0);
  const summary = [zones > 0 && `in ${plural(zones, 'zone')}`, watches > 0 && `with ${count(watches)} ${watches === 1 ? 'watch' : 'watches'}`];
  return html`<div class="with-panel">
      <section><div class="heading">
          <h1>${plural(all.length, 'node')} <span class="muted">${summary.filter(Boolean).join(', ')}</span></h1>
          ${many && html`<${Find} label="Find" value=${filter} placeholder="a name, zone or state" onText=${setFilter} />`}</div>
        <${NodeTable} status=${status} rows=${rows} selected=${selected} zones=${zones} />
        <${Coordinators} cluster=${status.cluster} /></section>
      <aside aria-label="Selected node">${selected ? html`<${Details} status=${status} n=${selected} button=${button} />`
        : html`<p class="muted">${id ? `${id} is not in the cluster.` : 'No node has joined yet.'}</p>`}</aside>
      <section><${Moves} status=${status} button=${button} /></section>
    </div>${dialog}`;
}

function NodeTable({ status, rows, selected, zones }) {
  const gauge = (used, total) => (used ? html`<${Bar} part=${used / total} />${bytes(used)}` : '–');
  const stats = [
    ['CPU', (n) => known(n.stats?.cpu_limit, (limit) => percent(n.stats.cpu_used / limit)), 'number wide cpu'],
    ['Disk', (n) => gauge(n.stats?.disk_used, n.stats?.disk_total), 'wide gauge'],
    ['Memory', (n) => gauge(n.stats?.memory_used, n.stats?.memory_limit), 'wide gauge'],
    ['Requests', (n) => known(n.stats?.requests, perSecond), 'number steady'],
  ];
  const columns = [
    ['Node', (n) => html`<a href=${link('nodes', { node: n.id })} aria-current=${n === selected ? 'true' : null}><b>${n.id}</b></a>`],
    ['State', (n) => html`<span class="state">${stateOf(n)}</span>
      ${n.since && stateOf(n) === n.state && html` <span class="muted wide">for ${since(status, n.since)}</span>`}`, 'gauge'],
    ...(zones ? [['Zone', (n) => n.zone, 'wide']] : []),
    ...(status.nodes.some((n) => n.machine) ? [['Machine', (n) => n.machine, 'wide']] : []),
    ['Weight', (n) => n.weight, 'number wide'],
    ['Primaries', (n) => count(n.primaries), 'number'],
    ['Replicas', (n) => count(n.replicas), 'number'],
    ...(hasKeys(status) ? stats : []),
  ];
  const mark = (n) => `${severityOf(status, n)} ${n === selected ? 'selected' : ''}`;
  return html`<${Table} kind="node-table" columns=${columns} rows=${rows} id=${(n) => n.id} mark=${mark} />`;
}

function Coordinators({ cluster }) {
  const severity = (c) => (['leader', 'follower'].includes(c.state) ? '' : 'warn');
  return html`<p class="legend muted">Coordinators${cluster.coordinators.map((c) => html`
    <span key=${c.id} title=${c.http_addr}><b>${c.id}</b> <span class="state ${severity(c)}">${c.state}</span></span>`)}</p>`;
}

function Details({ status, n, button }) {
  const events = useEvents(status), load = useLoad(status, hasKeys(status)).data;
  const own = fold((events.data ?? []).filter((e) => concerns(e, n.id, [n])));
  const f = n.stats;
  const part = (used, total, format) => `${known(used, format)}${total ? ` of ${format(total)}` : ''}`;
  const day = (time) => new Date(time).toLocaleDateString('en-GB', { dateStyle: 'medium' });
  return html`<h2>${n.id} <span class="state ${severityOf(status, n)}">${stateOf(n)}</span></h2>
    <${Facts} of=${[
      ['Address', n.http_addr || n.peer_addr],
      ['Replicas', `${count(n.replicas)} in sync${n.learners ? `, ${count(n.learners)} not` : ''}`],
      ...(hasKeys(status) ? [
        ['Running', f ? `${since(status, f.started)}, version ${f.version}` : '–'],
        ['CPU', known(f?.cpu_limit, (limit) => `${f.cpu_used.toFixed(2)} of ${plural(limit, 'core')}`)],
        ['Disk', part(f?.disk_used, f?.disk_total, bytes)],
        ['Memory', part(f?.memory_used, f?.memory_limit, bytes)],
        ['Connections', part(f?.connections, f?.max_connections, count)],
        ['Watches', part(watchesOf(n), f?.max_watches, count)],
        Boolean(n.services?.['redis-cluster']) && ['Redis cluster port', n.services['redis-cluster']],
      ] : Object.entries(n.services ?? {})),
      status.cluster.security === 'tls' && hasKeys(status) && ['Certificate', known(f?.certificate_expires, (t) => `expires ${day(t)}`)],
    ]} />
    <h3>Commands</h3>
    <ul class="commands">${nodeCommands(status, n, load).map((c, i) => html`<li key=${i}><span>${c.short}</span>${button(c)}</li>`)}</ul>
    ${findingsOf(status, n).map((finding) => html`<p class="finding ${SEVERITIES[finding.severity] ?? ''}">
      <b><${Prose} text=${finding.title} /></b> <${Prose} text=${finding.todo ?? ''} /></p>`)}
    <h3><a href=${link('events', { about: n.id })}>Events</a></h3>
    <${EventList} status=${status} of=${events} shown=${own.slice(0, 4)} kind="narrow" />`;
}

// routeOf summarizes what moves where.
export function routeOf(m) {
  if (m.primary) return `primary → ${m.primary}`;
  return m.to ? `${m.from ?? 'new'} → ${m.to}` : `off ${m.from}`;
}

// copiedOf returns the copied part of a replica. The total is an estimate, and 0 unless the content is being copied.
function copiedOf({ step, progress: p }) {
  if (step !== 'copy') return 1;
  if (p.total_bytes) return Math.min(0.99, p.copied_bytes / p.total_bytes);
  return p.committed_sequence ? Math.min(0.99, p.durable_sequence / p.committed_sequence) : 0;
}

const Progress = ({ m }) => html`<span class="progress"><${Bar} part=${copiedOf(m)} severity=${m.stuck_reason ? 'warn' : 'on'} />
  <span>${Math.floor(100 * copiedOf(m))} %</span></span>`;

function TimeLeft({ m }) {
  if (m.stuck_reason) return html`<span class="state warn">stuck</span>`;
  if (m.step !== 'copy') return m.step === 'end' ? 'ending' : 'handing over';
  return m.progress.wait_reason ? 'waiting' : known(m.time_left, (s) => `${seconds(s * 1000)} left`);
}

export function MovesHeading({ status: { moves, planned_moves: planned, moves_throttled: isThrottled, rebalance } }) {
  return html`<span class="muted">${moves.length ? count(moves.length) : 'none'} under way${planned > 0 && `, ${count(planned)} planned`}
    ${rebalance.paused && html`, <span class="old">paused</span>`}${isThrottled && ', waiting for the throttle'}</span>`;
}

// MoveTable shows moves. With button, it also shows their reasons, rates and commands.
export function MoveTable({ moves, button }) {
  if (!moves.length) return html`<p class="empty">Replicas move when a node joins, is drained or stays down.</p>`;
  const reason = (m) => html`${m.reason}${(m.stuck_reason || m.progress.wait_reason)
    && html`<br /><span class="state ${m.stuck_reason ? 'warn' : ''}">${m.stuck_reason || m.progress.wait_reason}</span>`}`;
  return html`<${Table} kind=${button && 'move-table'} rows=${moves} id=${(m) => m.partition} columns=${[
    ['Partition', (m) => partitionLink(m.partition)],
    ['Move', routeOf],
    button && ['Reason', reason, 'prose'],
    ['Copied', (m) => html`<${Progress} m=${m} />`],
    button && ['Rate', (m) => known(m.rate, (n) => `${bytes(n)}/s`), 'number steady'],
    ['Time', (m) => html`<${TimeLeft} m=${m} />`, 'number steady'],
    button && ['-Command', (m) => button(cancelCommand(m)), 'number'],
  ].filter(Boolean)} />`;
}

// Moves shows the limits above the table, so that their buttons stay in place while moves come and go.
function Moves({ status, button }) {
  const r = status.rebalance;
  return html`<h2>Moves <${MovesHeading} status=${status} /></h2>
    <p class="buttons limits">${rebalanceCommands(r).map(button)}
      <span class="muted">At most ${count(r.max_concurrent_moves)} at a time, ${count(r.max_concurrent_moves_per_node)} for each node.
        ${r.throttle ? ` Each node sends at most ${bytes(r.throttle)}/s.` : ' Their rate has no limit.'}</span></p>
    <${MoveTable} moves=${status.moves} button=${button} />`;
}
