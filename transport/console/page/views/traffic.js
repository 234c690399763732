// Traffic: the requests of the last hour, with failovers, restarts and moves as marks.
import { usePoll } from '../api.js';
import { Chart } from '../chart.js';
import { clock, count, html, known, millis, perSecond, rate, sentence, some, sum, useMemo, useState } from '../ui.js';

const STEP = 10; // seconds between two values
const FAILURES = [
  ['overloaded', '429', 'warn-fill'], ['unavailable', '503', 'bad'], ['unknown', '504', 'text'], ['disk_full', '507', 'muted'],
];
const LATENCIES = ['read_p50', 'read_p99', 'write_p50', 'write_p99'];

// seriesOf returns the values from the first step in which a node ran, with latencies in milliseconds.
function seriesOf(traffic) {
  const first = traffic?.reads.findIndex((v) => v !== null);
  const names = ['time', 'reads', 'writes', ...FAILURES.map(([name]) => name), ...LATENCIES];
  const values = (name) => (traffic?.[name] ?? []).slice(first).map((v) => (LATENCIES.includes(name) ? v * 1000 || null : v));
  return Object.fromEntries(names.map((name) => [name, values(name)]));
}

// marksOf returns what the charts mark. A move under way lasts from its newest event to the end of the axis.
function marksOf(events = [], moves) {
  const moving = new Set(moves.map((m) => m.partition));
  return events.filter((e) => ['failover', 'restart', 'move'].includes(e.kind)).map((e) => {
    const time = Date.parse(e.time) / 1000, open = e.kind === 'move' && e.partitions.filter((id) => moving.delete(id)).length > 0;
    return { kind: e.kind, from: time - (e.took ?? 0), to: open ? Infinity : time };
  }).sort((a, b) => (b.kind === 'move') - (a.kind === 'move')); // the other marks lie above those of moves
}

export function Traffic({ status, events }) {
  const [at, setAt] = useState(null);
  const { data: traffic, problem } = usePoll('/v1/traffic', { every: STEP });
  const s = useMemo(() => seriesOf(traffic), [traffic]);
  const marks = useMemo(() => marksOf(events, status.moves), [events, status.moves.length]);

  // A young cluster gets a shorter axis, so that its first minute is more than a dot.
  const now = Date.parse(status.time) / 1000;
  const minutes = Math.min(60, Math.max(2, Math.ceil((now - (s.time[0] ?? now)) / 60)));
  const shared = { span: [now - minutes * 60, now], time: s.time, marks, onHover: setAt };
  const hovered = s.time[at] ? at : null;

  const line = (name, data, colour, format) => ({
    name, data, colour, reading: data.some(Boolean) && known(data.at(hovered ?? -1), format),
  });
  // The bars are stacked: each includes those that are drawn over it.
  const failures = FAILURES.map(([name, code, colour], i) => {
    const total = STEP * sum(s[name]), data = s.time.map((t, step) => sum(FAILURES.slice(i).map(([other]) => s[other][step])) || null);
    return { name: code, data, colour, reading: total > 0 && (hovered === null ? count(total) : perSecond(s[name][hovered])) };
  });
  const latency = (kind, title) => html`<${Chart} ...${shared} title=${title} log
    note=${traffic && !s[`${kind}_p50`].some(Boolean) && `No ${kind}s`}
    lines=${[line('p50', s[`${kind}_p50`], 'muted', millis), line('p99', s[`${kind}_p99`], 'accent', millis)]} />`;

  let period = minutes === 60 ? 'last hour' : `last ${minutes} minutes`;
  if (hovered !== null) period = `at ${clock(s.time[hovered] * 1000)}`;
  if (traffic?.missing_nodes.length) period += `, without ${some(traffic.missing_nodes)}`;
  if (problem && !traffic) period = sentence(problem.detail);
  return html`<section><div class="heading"><h2>Requests <span class="muted">${period}</span></h2>
      <p class="marks"><i class="failover" /> failover <i class="restart" /> restart <i class="move" /> moves</p></div>
    <div class="charts">
      <${Chart} ...${shared} title="Served per second" note=${traffic && !sum(s.reads) && !sum(s.writes) && 'No requests yet'}
        lines=${[line('writes', s.writes, 'muted', rate), line('reads', s.reads, 'accent', rate)]} />
      <${Chart} ...${shared} title="Failed" bars lines=${failures} note=${traffic && !failures.some((l) => l.reading) && 'None'} />
      ${latency('read', 'Read latency')}${latency('write', 'Write latency')}
    </div></section>`;
}
