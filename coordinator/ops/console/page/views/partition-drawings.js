// The drawings of the Partitions view: the grid, and the path of a request.
import { count, html, list, useLayoutEffect, useMemo, useRef, useState } from '../ui.js';

const MARGIN = 44; // the space for the row numbers
const LARGEST = 34; // the largest size of a cell with its gap

// FILLED is the height of a cell's colour: a cell is as full as the partition has replicas, so colour is not the only cue.
const FILLED = { 'under-replicated': 2 / 3, 'read-only': 1 / 3 };

// layoutOf returns the number of columns, a power of two like that of the cells, and the size of a cell.
function layoutOf(cells, width) {
  const wide = width >= 600;
  const columns = Math.min(cells, Math.max(wide ? 32 : 16, 2 ** Math.ceil(Math.log2(cells * (wide ? 4 : 1)) / 2)));
  const step = Math.min(LARGEST, Math.max(1, width - MARGIN - 4) / columns);
  const gap = step < 6 ? 0 : Math.ceil(step / 12);
  const corner = (id) => [MARGIN + (id % columns) * step, 4 + Math.floor(id / columns) * step];
  return { columns, rows: cells / columns, step, size: step - gap, corner };
}

// pathsOf returns the outlines of the cells, by class, so that 16,384 cells need only a handful of elements.
function pathsOf(kinds, { size, corner }) {
  const paths = { sync: '' };
  const add = (kind, d) => { paths[kind] = (paths[kind] ?? '') + d; };
  const round = (n) => Math.round(n * 100) / 100, s = round(size);
  kinds.forEach((kind, id) => {
    const [x, y] = corner(id).map(round), h = round(size * (size < 6 ? 1 : FILLED[kind] ?? 1));
    if (h < s) add('sync', `M${x} ${y}h${s}v${s}h-${s}z`);
    add(kind, `M${x} ${round(y + s - h)}h${s}v${h}h-${s}z`);
    if (kind === 'unavailable' && size >= 6) add('slash', `M${x} ${y}l${s} ${s}`);
  });
  return paths;
}

// Grid shows a cell of the class kinds[id] for each partition. For keyboards and screen readers it is one slider: arrow keys
// select a partition, and describe(id) is read out.
export function Grid({ kinds, selected, found, describe, onSelect }) {
  const place = useRef();
  const [width, setWidth] = useState(0);
  const [hovered, setHovered] = useState(null);
  useLayoutEffect(() => {
    const element = place.current, resize = new ResizeObserver(() => setWidth(element.clientWidth));
    setWidth(element.clientWidth);
    resize.observe(element);
    return () => resize.disconnect();
  }, []);
  const layout = layoutOf(kinds.length, width), { columns, rows, step, size, corner } = layout;
  const paths = useMemo(() => pathsOf(kinds, layout), [kinds, width]);

  const cellAt = (e) => {
    const box = place.current.getBoundingClientRect();
    const column = Math.floor((e.clientX - box.left - MARGIN) / step), row = Math.floor((e.clientY - box.top - 4) / step);
    return column >= 0 && column < columns && row >= 0 && row < rows ? row * columns + column : null;
  };
  const press = (e) => {
    const id = {
      ArrowLeft: selected - 1, ArrowRight: selected + 1, ArrowUp: selected - columns, ArrowDown: selected + columns,
      Home: 0, End: kinds.length - 1,
    }[e.key];
    if (id === undefined || e.altKey || e.metaKey) return;
    e.preventDefault();
    if (id in kinds) onSelect(id);
  };
  const ring = (id, kind) => html`<rect class=${kind} x=${corner(id)[0] - 2} y=${corner(id)[1] - 2} width=${size + 4} height=${size + 4} rx="2" />`;
  const every = 2 ** Math.max(0, Math.ceil(Math.log2(18 / step))); // the distance between numbered rows
  const numbered = Array.from({ length: Math.ceil(rows / every) }, (_, i) => i * every * columns);
  return html`<div class="grid ${found ? 'found' : ''}" ref=${place} tabindex="0" role="slider" aria-label="Partition"
      aria-valuemin="0" aria-valuemax=${kinds.length - 1} aria-valuenow=${selected} aria-valuetext=${describe(selected)}
      title=${hovered === null ? '' : describe(hovered)} onKeyDown=${press} onClick=${(e) => cellAt(e) !== null && onSelect(cellAt(e))}
      onMouseMove=${(e) => setHovered(cellAt(e))} onMouseLeave=${() => setHovered(null)}>
    ${width > 0 && html`<svg width=${width} height=${Math.ceil(rows * step + 8)} aria-hidden="true">
      ${numbered.map((id) => html`<text y=${corner(id)[1] + Math.max(8, size / 2 + 4)}>${count(id)}</text>`)}
      <g class="cells">${Object.entries(paths).map(([kind, d]) => html`<path key=${kind} class=${kind} d=${d} />`)}</g>
      ${hovered !== null && ring(hovered, 'hovered')}${ring(selected, 'selected')}
    </svg>`}</div>`;
}

const WIDTH = 345, BOX = 68, ROW = 52;

// RequestPath draws the client, the node that receives the request, the primary, and the secondaries of a write.
// entry is the receiving node. A stop is a name, a role and a class.
export function RequestPath({ entry, p, live, isServed }) {
  let primary = [p.primary || 'none', 'no primary', 'down'];
  if (live.has(p.primary)) primary = isServed ? [p.primary, 'primary', 'primary'] : [p.primary, 'rejects', 'down'];
  const stops = [['client'], ...(entry === p.primary ? [] : [[entry, 'forwards']]), primary];
  const others = [...p.replicas.filter((id) => id !== p.primary), ...p.learners].map((id) => {
    if (!live.has(id)) return [id, 'down', 'down'];
    return p.learners.includes(id) ? [id, 'learner', 'down'] : [id, 'secondary'];
  });
  const height = Math.max(1, others.length) * ROW - 11, middle = (height - 41) / 2;
  const step = (WIDTH - BOX - 1) / (stops.length - (others.length ? 0 : 1)), last = (stops.length - 1) * step;
  const box = (x, y, [name, role, kind = '']) => html`<g class="stop ${kind}" transform="translate(${x + 0.5} ${y + 0.5})">
    <title>${name}</title><rect width=${BOX} height="39" rx="4" />
    <text x=${BOX / 2} y=${role ? 17 : 24}>${name.length > 8 ? `…${name.slice(-7)}` : name}</text>
    <text class="role" x=${BOX / 2} y="31">${role}</text></g>`;
  const arrow = (x1, y1, x2, y2, kind) => html`<path class="arrow ${kind === 'down' ? kind : ''}"
    d="M${x1 + BOX} ${y1 + 20} C${x2 - 14} ${y1 + 20} ${x1 + BOX + 4} ${y2 + 20} ${x2 - 6} ${y2 + 20}h1"
    marker-end=${kind === 'down' ? null : 'url(#head)'} />`;
  return html`<svg class="path" viewBox="0 0 ${WIDTH} ${height}" role="img"
      aria-label=${`From the client to ${list([...stops.slice(1), ...others].map(([name, role]) => `${name} (${role})`))}`}>
    <defs><marker id="head" viewBox="0 0 6 6" refX="1" refY="3" markerWidth="4" markerHeight="4" orient="auto">
      <path d="M0 0 L6 3 L0 6 z" /></marker></defs>
    ${stops.map((stop, i) => [box(i * step, middle, stop), i > 0 && arrow((i - 1) * step, middle, i * step, middle, stop[2])])}
    ${others.map((stop, i) => [box(last + step, i * ROW, stop), arrow(last, middle, last + step, i * ROW, isServed ? stop[2] : 'down')])}
  </svg>`;
}
