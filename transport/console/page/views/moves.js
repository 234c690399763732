// Moves: the replicas and primary roles that change their node.
import { Bar, Table, bytes, count, html, known, partitionLink, seconds } from '../ui.js';
import { cancelCommand, rebalanceCommands } from './commands.js';

// routeOf says in few words what moves where.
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

const Progress = ({ m }) => html`<span class="progress"><${Bar} part=${copiedOf(m)} level=${m.stuck_reason ? 'warn' : 'on'} />
  <span>${Math.floor(100 * copiedOf(m))} %</span></span>`;

function TimeLeft({ m }) {
  if (m.stuck_reason) return html`<span class="state warn">stuck</span>`;
  if (m.step !== 'copy') return m.step === 'end' ? 'ending' : 'handing over';
  return m.progress.wait_reason ? 'waiting' : known(m.time_left, (s) => `${seconds(s * 1000)} left`);
}

export function MovesHeading({ status: { moves, planned_moves: planned, rebalance } }) {
  return html`<span class="muted">${moves.length ? count(moves.length) : 'none'} under way${planned > 0 && `, ${count(planned)} planned`}
    ${rebalance.paused && html`, <span class="old">paused</span>`}</span>`;
}

export function MoveList({ moves }) {
  if (!moves.length) return html`<p class="empty">Replicas move when a node joins, is drained or stays away.</p>`;
  return html`<ul class="moves">${moves.map((m) => html`<li key=${m.partition}>
    ${partitionLink(m.partition)}<span>${routeOf(m)}</span><${Progress} m=${m} /><span class="muted"><${TimeLeft} m=${m} /></span></li>`)}</ul>`;
}

// Moves has its limits above the table, so that their buttons stay in place while moves come and go.
export function Moves({ status, button }) {
  const r = status.rebalance;
  const reason = (m) => html`${m.reason}${(m.stuck_reason || m.progress.wait_reason)
    && html`<br /><span class="state ${m.stuck_reason ? 'warn' : ''}">${m.stuck_reason || m.progress.wait_reason}</span>`}`;
  return html`<h2>Moves <${MovesHeading} status=${status} /></h2>
    <p class="limits">${rebalanceCommands(r).map(button)}
      <span class="muted">At most ${count(r.max_concurrent_moves)} at a time, ${count(r.max_concurrent_moves_per_node)} for each node.
        ${r.throttle ? ` Each node sends at most ${bytes(r.throttle)}/s.` : ' Their rate has no limit.'}</span></p>
    ${status.moves.length > 0 && html`<${Table} kind="move-table" rows=${status.moves} id=${(m) => m.partition} columns=${[
      ['Partition', (m) => partitionLink(m.partition)],
      ['Move', routeOf],
      ['Reason', reason, 'prose'],
      ['Copied', (m) => html`<${Progress} m=${m} />`],
      ['Rate', (m) => known(m.rate, (n) => `${bytes(n)}/s`), 'number steady'],
      ['Time', (m) => html`<${TimeLeft} m=${m} />`, 'number steady'],
      ['-Command', (m) => button(cancelCommand(m)), 'number'],
    ]} />`}`;
}
