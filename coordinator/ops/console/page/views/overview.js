// Overview: whether the cluster is healthy, and if not, what to do. The sentences are the server's.
import { useEvents, useLoad } from '../api.js';
import { Bar, Facts, SEVERITIES, Prose, bytes, count, hasKeys, html, isLive, known, link, perSecond, percent, sentence, sum, when } from '../ui.js';
import { EventList, fold } from './events.js';
import { MANY_NODES, MoveTable, MovesHeading, severityOf, since, sorted, stateOf } from './nodes.js';
import { Traffic } from './traffic.js';

const ROWS = 6; // the rows of events, and of moves

export function Overview({ status }) {
  const events = useEvents(status);
  const many = status.nodes.length > MANY_NODES, Node = many ? NodeTile : NodeCard;
  return html`<${Verdict} status=${status} />
    ${hasKeys(status) && html`<${Traffic} status=${status} events=${events.data} />`}
    <section><h2><a href=${link('nodes')}>Nodes</a></h2>
      <ul class=${many ? 'tiles' : 'cards'}>
        ${sorted(status.nodes).map((n) => html`<${Node} key=${n.id} status=${status} n=${n} />`)}</ul>
      ${!status.nodes.length && html`<p class="muted">No node has joined yet.</p>`}</section>
    <div class="columns">
      <section><h2><a href=${link('events')}>Events</a></h2>
        <${EventList} status=${status} of=${events} shown=${fold(events.data ?? []).slice(0, ROWS)} /></section>
      <section><h2><a href=${link('nodes')}>Moves</a> <${MovesHeading} status=${status} /></h2>
        <${MoveTable} moves=${status.moves.slice(0, ROWS)} /></section>
    </div>`;
}

// The page itself asks no other host, and the link tells that host nothing of the cluster.
const RUNBOOKS = 'https://github.com/holdfast-io/holdfast/blob/main/docs/operate/runbooks.md';
const runbookLink = (title) => html`<a class="runbook" target="_blank" rel="noreferrer"
  href="${RUNBOOKS}#${title.toLowerCase().replace(/[^\w -]/g, '').replaceAll(' ', '-')}">${title}</a>`;

// Advice shows the labelled lines of a finding. The details come last, so that their changing length moves nothing.
function Advice({ status, finding: { todo, wait, risk, detail, runbook, since: began } }) {
  const prose = (text) => html`<${Prose} text=${text ?? ''} />`;
  const [, first, rest] = /^((?:[^`]|`[^`]*`)*?\.(?= |$))?(.*)$/s.exec(todo);
  return html`<${Facts} kind="facts advice" of=${[
    todo && ['Do now', html`<b>${prose(first)}</b>${prose(rest)}`],
    wait && ['If you wait', prose(wait)],
    risk && ['Risk', prose(risk)],
    began && ['Since', `${when(Date.parse(began), Date.parse(status.time))}, for ${since(status, began)}`],
    (detail || runbook) && ['Details', html`${prose(detail)}${runbook && html` Runbook: ${runbookLink(runbook)}.`}`, 'muted'],
  ]} />`;
}

// Verdict is the first thing to read: what is wrong, what to do, and what still works.
function Verdict({ status }) {
  const worst = status.findings.find((f) => SEVERITIES[f.severity]);
  const others = status.findings.filter((f) => f !== worst);
  const [, title, detail] = /^([^:.]*)[:.]?\s*(.*)$/s.exec(status.summary ?? '');
  return html`<section class="verdict ${SEVERITIES[worst?.severity] ?? ''}">
      <div><h1 aria-live="polite"><${Prose} text=${worst?.title ?? title} /></h1>
        ${worst ? html`<${Advice} status=${status} finding=${worst} />` : html`<p>${detail && sentence(detail)}</p><${Identity} status=${status} />`}</div>
      <${Served} status=${status} />
    </section>
    ${others.length > 0 && html`<ul class="findings">${others.map((f) => html`<li key=${f.code + f.nodes} class=${SEVERITIES[f.severity]}>
      <details><summary><span class="state">${SEVERITIES[f.severity] ? 'Also' : 'Note'}</span>
          <span><b><${Prose} text=${f.title} /></b> <span class="muted">To do:</span> <${Prose} text=${f.todo} /></span>
          <span class="age muted wide">${f.since && `for ${since(status, f.since)}`}</span></summary>
        <${Advice} status=${status} finding=${{ ...f, todo: '' }} /></details></li>`)}
    </ul>`}`;
}

const SECURITY = { tls: 'TLS', loopback: 'no TLS; only this machine can connect', insecure: 'no TLS, no access control' };

// Identity takes the space that a finding's advice would take, so that the page below keeps its place.
function Identity({ status: { cluster, nodes } }) {
  const versions = [...new Set(nodes.map((n) => n.stats?.version).filter(Boolean))];
  return html`<${Facts} kind="facts identity muted wide" of=${[
    ['Cluster', html`<code>${cluster.id}</code>`],
    versions.length ? ['Version', versions.join(', ')] : ['Application', cluster.application],
    ['Security', SECURITY[cluster.security] ?? cluster.security],
  ]} />`;
}

// Served counts what works, in every state of the cluster. What is missing has a colour, and a link that lists it.
function Served({ status }) {
  const { served, nodes, cluster } = status, load = useLoad(status, hasKeys(status)).data;
  const coordinators = cluster.coordinators.filter((c) => c.state !== 'joining');
  const row = (name, n, of, unit, to, severity = 'warn') => [
    name, html`<a href=${to}><b>${count(n)}</b> of ${count(of)} ${unit}</a>`, n < of ? severity : '',
  ];
  const requests = (name, n, show) => (served.closed ? [name, 'closed to clients']
    : row(name, n, served.partitions, 'partitions', link('partitions', { show }), 'bad'));
  return html`<${Facts} kind="facts works muted" of=${[
    requests('Reads', served.readable, served.readable < served.partitions ? 'unavailable' : ''),
    requests('Writes', served.writable, ''),
    row('Replicas', served.replicas_in_sync, served.replicas, 'in sync', link('partitions')),
    row('Nodes', nodes.filter(isLive).length, nodes.length, 'live', link('nodes')),
    row('Coordinators', coordinators.filter((c) => !['unreachable', 'empty'].includes(c.state)).length, coordinators.length,
      cluster.leader ? `live, ${cluster.leader} leads` : 'live', link('nodes')),
    hasKeys(status) && ['Data', sizeOf(load), 'apart'],
    hasKeys(status) && (status.standby ? standbyRow(status) : backupRow(status)),
    status.backups?.continuous && windowRow(status),
  ]} />`;
}

// sizeOf counts each key once, whatever its replicas. A partition that no node has reported makes the sum a lower bound.
function sizeOf(load) {
  if (!load?.keys.some((n) => n !== null)) return '–';
  const keys = sum(load.keys);
  return html`${load.keys.includes(null) && 'at least '}<b>${count(keys)}</b> ${keys === 1 ? 'key' : 'keys'}, <b>${bytes(sum(load.bytes))}</b>`;
}

// backupAge counts from the cluster time, which backups carry, because the server's own clock may be wrong.
const backupAge = (status, time) => since(status.cluster.time ? status.cluster : status, time);

// unknownAge replaces an age that the map cannot tell, because the nodes keep working while no coordinator records it.
const unknownAge = (status, time) => html`<b>unknown</b>${time && `; recorded ${backupAge(status, time)} ago`}`;

// windowRow shows the times to which the continuous backup can restore the cluster.
function windowRow(status) {
  const { window_from: from, newest_point: to } = status.backups.continuous;
  if (status.backups.stale) return ['Restorable', unknownAge(status, to)];
  const problem = status.findings.find((f) => ['backup-behind', 'backup-gap'].includes(f.code) && f.severity !== 'info');
  const bounds = from
    ? html`<span title="${from} to ${to}"><b>${backupAge(status, from)}</b> to <b>${backupAge(status, to)}</b> ago</span>`
    : html`<b>awaits a base backup</b>`;
  return ['Restorable', bounds, SEVERITIES[problem?.severity]];
}

function standbyRow(status) {
  const { standby, findings } = status;
  const severity = SEVERITIES[findings.find((f) => f.code.startsWith('standby-'))?.severity];
  if (standby.stale) return ['Standby lag', unknownAge(status, standby.time), severity];
  return ['Standby lag', standby.time ? html`<b>${backupAge(status, standby.time)}</b>` : 'loading a base backup', severity];
}

function backupRow(status) {
  const { backups, findings } = status, last = backups?.last;
  if (!backups) return ['Last backup', 'none scheduled'];
  const severity = SEVERITIES[findings.find((f) => ['backup-failed', 'backup-overdue'].includes(f.code))?.severity];
  if (backups.stale) return ['Last backup', unknownAge(status, last?.time), severity];
  return ['Last backup', last ? html`<span title=${last.name}><b>${backupAge(status, last.time)}</b> ago</span>` : html`<b>none yet</b>`, severity];
}

function NodeCard({ status, n }) {
  const f = n.stats ?? {};
  const gauge = (name, used, total, severity) => [name,
    html`${used != null && total ? percent(used / total) : '–'}<${Bar} part=${used / total} severity=${severity} />`];
  const keys = hasKeys(status);
  return html`<li class="card ${severityOf(status, n)}">
    <h3><a href=${link('nodes', { node: n.id })}>${n.id}</a><span class="muted">${n.zone && `zone ${n.zone}`}</span>
      <span class="state">${stateOf(n)}</span></h3>
    <${Facts} of=${[
      keys && ['Requests', known(f.requests, perSecond)],
      ['Primaries', count(n.primaries)],
      ['Replicas', html`${count(n.replicas)}${n.learners > 0 && html` <span class="muted">of ${count(n.replicas + n.learners)}</span>`}`],
      keys && gauge('CPU', f.cpu_used, f.cpu_limit),
      keys && gauge('Disk', f.disk_used, f.disk_total, n.disk_full ? 'warn' : ''),
      keys && gauge('Memory', f.memory_used, f.memory_limit),
    ]} /></li>`;
}

// NodeTile is the card of a node in a large cluster.
function NodeTile({ status, n }) {
  const plain = stateOf(n) === 'live' && n.stats;
  return html`<li class=${severityOf(status, n)}><a href=${link('nodes', { node: n.id })}>
    <b>${n.id}</b> <span class="state">${plain ? perSecond(n.stats.requests) : stateOf(n)}</span></a></li>`;
}
