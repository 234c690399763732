// Traffic: the requests of the last hour, with failovers, restarts and moves as marks. uPlot draws the charts.
import { useDark, usePoll } from '../api.js';
import { clock, count, html, known, list, millis, perSecond, rate, sentence, sum, without } from '../ui.js';
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from '../ui.js';

const STEP = 10; // seconds between two values
const FAILURES = [
  ['overloaded', '429', 'warn-fill'], ['unavailable', '503', 'bad'], ['unknown', '504', 'text'], ['disk_full', '507', 'muted'],
  ['rejected_connections', 'connections', 'warn'],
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

  // none is the note of an empty chart. It claims nothing about removed nodes, whose history the server may lack.
  const removed = traffic?.removed_nodes ?? [];
  const none = (text, complete = text) => (removed.length ? `${text} at the other nodes` : complete);
  const latency = (kind, title) => html`<${Chart} ...${shared} title=${title} log
    note=${traffic && !s[`${kind}_p50`].some(Boolean) && none(`No ${kind}s`)}
    lines=${[line('p50', s[`${kind}_p50`], 'muted', millis), line('p99', s[`${kind}_p99`], 'accent', millis)]} />`;

  let period = minutes === 60 ? 'last hour' : `last ${minutes} minutes`;
  if (hovered !== null) period = `at ${clock(s.time[hovered] * 1000)}`;
  period += without(traffic?.missing_nodes);
  if (removed.length) period += `, may lack the removed ${removed.length > 1 ? 'nodes' : 'node'} ${list(removed)}`;
  if (problem && !traffic) period = sentence(problem.detail);
  return html`<section><div class="heading"><h2>Requests <span class="muted">${period}</span></h2>
      <p class="marks muted"><i class="failover" /> failover <i class="restart" /> restart <i class="move" /> moves</p></div>
    <div class="charts">
      <${Chart} ...${shared} title="Served per second" note=${traffic && !sum(s.reads) && !sum(s.writes) && none('No requests', 'No requests yet')}
        lines=${[line('writes', s.writes, 'muted', rate), line('reads', s.reads, 'accent', rate)]} />
      <${Chart} ...${shared} title="Failed" bars lines=${failures} note=${traffic && !failures.some((l) => l.reading) && none('None')} />
      ${latency('read', 'Read latency')}${latency('write', 'Write latency')}
    </div></section>`;
}

// Chart draws lines over a span of time, in seconds. All charts share the cursor; their headings show the values under it.
// A line has a name, data, a colour of style.css, and the reading for the heading. A logarithmic chart takes milliseconds.
function Chart({ title, span, time, lines, marks, log, bars, note, onHover }) {
  const place = useRef(), plot = useRef(), latest = useRef();
  latest.current = { span, marks };
  const data = [time, ...lines.map((l) => l.data)];
  const dark = useDark();
  useLayoutEffect(() => {
    const element = place.current;
    const size = () => ({ width: element.clientWidth, height: element.clientHeight });
    const colours = { move: colour('faint'), restart: colour('muted'), failover: colour('warn-fill') };
    const hooks = {
      drawClear: [(u) => drawMarks(u, latest.current.marks, colours)],
      setCursor: [(u) => onHover(u.cursor.idx ?? null)],
    };
    const chart = new uPlot({ ...size(), ...options(lines, log, bars, () => latest.current.span), hooks }, data, element);
    const resize = new ResizeObserver(() => chart.setSize(size()));
    resize.observe(element);
    plot.current = chart;
    return () => { resize.disconnect(); chart.destroy(); };
  }, [dark]);
  useEffect(() => plot.current.setData(data), [time, marks]);
  return html`<figure class="chart">
    <figcaption><h3>${title}</h3>${lines.filter((l) => l.reading).map((l) => html`<span class="reading muted" key=${l.name}>
      <i class="key" style=${{ background: `var(--${l.colour})` }} />${l.name} <b>${l.reading}</b></span>`)}</figcaption>
    <div class="plot" ref=${place} />
    ${note && html`<p class="note muted">${note}</p>`}</figure>`;
}

function options(lines, log, bars, span) {
  const axis = { stroke: colour('muted'), font: `11px ${getComputedStyle(document.body).fontFamily}`, ticks: { show: false } };
  const side = { ...axis, grid: { stroke: colour('line'), width: 1 }, size: 48, gap: 6, space: 30 };
  const minutes = {
    ...axis, size: 20, gap: 5, space: 56, grid: { show: false }, incrs: [60, 120, 300, 600, 900, 1800],
    values: (u, list) => list.map((t) => (u.valToPos(u.scales.x.max, 'x') - u.valToPos(t, 'x') < 12 ? '' : clock(t * 1000).slice(0, 5))),
  };
  const linear = { ...side, values: (u, list) => list.map((v) => (v >= 1000 ? `${v / 1000}k` : v)) };
  const decades = {
    ...side, filter: (u, list) => list,
    splits: (u, i, low, high) => [0.1, 1, 10, 100, 1e3, 1e4, 1e5].filter((v) => v >= low && v <= high),
    values: (u, list) => list.map((v) => (v >= 1000 ? `${v / 1000} s` : `${v} ms`)),
  };
  const y = log ? { distr: 3, range: (u, low, high) => [Math.min(0.1, low || 1), 10 ** Math.max(2, Math.ceil(Math.log10(high || 1)))] }
    : { range: (u, low, high) => [0, Math.max(bars ? 2 : 10, (high ?? 0) * 1.1)] };
  const series = (l) => ({
    stroke: colour(l.colour), width: bars ? 0 : 1.5, points: { show: false, filter: isolated, size: 3, fill: colour(l.colour) },
    ...(bars && { fill: colour(l.colour), paths: uPlot.paths.bars({ size: [1, 8, 2], align: -1 }), points: { show: false } }),
  });
  return {
    legend: { show: false }, padding: [14, 4, 0, 0],
    cursor: { sync: { key: 'hour' }, drag: { x: false, y: false }, y: false, points: { size: 5 } },
    scales: { x: { range: span }, y },
    axes: [minutes, log ? decades : linear],
    series: [{}, ...lines.map(series)],
  };
}

// isolated returns the points without a neighbour, which a line does not show.
function isolated(u, series) {
  const data = u.data[series];
  return [...data.keys()].filter((i) => data[i] != null && data[i - 1] == null && data[i + 1] == null);
}

// colour resolves a colour of style.css, because a canvas knows no variables.
function colour(name) {
  const probe = document.body.appendChild(document.createElement('i'));
  probe.style.color = `var(--${name})`;
  const value = getComputedStyle(probe).color;
  probe.remove();
  return value;
}

// drawMarks draws what happened into a lane above the plot, so that no line is hidden.
function drawMarks(u, marks, colours) {
  const { left, top, width, height } = u.bbox, px = devicePixelRatio, lane = top - 9 * px;
  const x = (t) => Math.min(left + width, Math.max(left, u.valToPos(t, 'x', true)));
  u.ctx.save();
  for (const { kind, from, to } of marks.filter((m) => m.to >= u.scales.x.min)) {
    u.ctx.fillStyle = colours[kind];
    if (kind === 'move') u.ctx.fillRect(x(from), lane + 2 * px, Math.max(2 * px, x(to) - x(from)), 2 * px);
    if (kind === 'restart') u.ctx.fillRect(x(to), lane, px, 6 * px);
    if (kind !== 'failover') continue;
    u.ctx.fillRect(x(to) - px / 2, lane, px, height + 9 * px);
    u.ctx.beginPath();
    for (const [dx, dy] of [[-4, -2], [4, -2], [0, 6]]) u.ctx.lineTo(x(to) + dx * px, lane + dy * px);
    u.ctx.fill();
  }
  u.ctx.restore();
}
