// The path of a request: the key's partition, and the nodes that the request passes.
import { html, list } from '../ui.js';

export const SLOTS = 16384;

// locate returns the hash tag, the slot and the partition of a key, as partition.Of does in the servers.
export function locate(key, partitions) {
  const tag = /^[^{]*\{([^}]+)\}/.exec(key)?.[1];
  let crc = 0;
  for (const byte of new TextEncoder().encode(tag ?? key)) {
    crc ^= byte << 8;
    for (let i = 0; i < 8; i++) crc = (crc & 0x8000 ? (crc << 1) ^ 0x1021 : crc << 1) & 0xffff;
  }
  const slot = crc % SLOTS;
  return { tag, slot, partition: Math.floor((slot * partitions) / SLOTS) };
}

const WIDTH = 345, BOX = 68, ROW = 52;

// RequestPath draws the client, the node that receives the request, the primary, and the secondaries of a write.
// entry is the receiving node. A stop is a name, a role and a class.
export function RequestPath({ entry, p, live }) {
  const primary = [p.primary || 'none', live.has(p.primary) ? 'primary' : 'no primary', live.has(p.primary) ? 'primary' : 'down'];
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
    ${others.map((stop, i) => [box(last + step, i * ROW, stop), arrow(last, middle, last + step, i * ROW, stop[2])])}
  </svg>`;
}
