// Hot keys: the keys and partitions that take most of the cluster's work.
import { usePartitions, usePoll } from '../api.js';
import { Bar, Choice, Failure, Prose, Table, bytes, duration, go, html, known, nodeLink } from '../ui.js';
import { partitionLink, perSecond, percent, rate, without } from '../ui.js';
import { label, member } from './data-bytes.js';
import { folderOf, linkTo } from './data-model.js';

const ROWS = 15;

export function HotKeys({ status, params }) {
  const by = params.by === 'traffic' ? 'traffic' : 'requests';
  const hot = usePoll('/v1/hot-keys', { every: 10 }), load = usePoll('/v1/load', { every: 10 }).data, map = usePartitions(status).data;
  const most = (rows) => rows.filter((row) => row[by] > 0).sort((a, b) => b[by] - a[by]).slice(0, ROWS);
  const keys = most(hot.data?.keys ?? []);
  const partitions = most((load?.[by] ?? []).map((amount, partition) => ({ partition, [by]: amount })));
  const amount = (rows) => [
    by === 'requests' ? ['Requests', (row) => perSecond(row.requests), 'number'] : ['Bytes', (row) => `${bytes(row.traffic)}/s`, 'number'],
    ['-Compared with the first', (row) => html`<${Bar} part=${row[by] / rows[0][by]} />`, 'wide'],
  ];
  const primary = ['Primary', (row) => known(map?.partitions[row.partition]?.primary || null, nodeLink)];
  return html`<section><${Summary} status=${status} hot=${hot} first=${keys[0]} by=${by} />
      <div class="tools"><${Choice} label="Order by" value=${by} onChange=${(v) => go('hot', { by: v })}
          options=${[['requests', 'Most requests'], ['traffic', 'Most bytes']]} />
        ${hot.data?.window > 0 && html`<span class="muted">
          Estimated from samples of the last ${duration(hot.data.window * 1000)}${without(hot.data.missing_nodes)}.</span>`}
      </div></section>
    ${keys.length + partitions.length > 0 && html`<div class="columns">
      <section><h2>Keys</h2><${Table} rows=${keys} id=${(k) => keys.indexOf(k)} columns=${[
        ['Key', (k) => keyLink(k) ?? html`<span class="muted">name hidden: needs list</span>`, 'name'],
        ...amount(keys),
        ['Reads', (k) => percent(k.read_share), 'number wide'],
        ['Partition', (k) => partitionLink(k.partition), 'wide'],
        primary,
      ]} /></section>
      <section><h2>Partitions</h2><${Table} rows=${partitions} id=${(p) => p.partition} columns=${[
        ['Partition', (p) => partitionLink(p.partition)], ...amount(partitions), primary,
      ]} /></section>
    </div>`}`;
}

// keyLink shows a key as the Data view does. It returns undefined if the caller may not list the key.
function keyLink(k) {
  const key = member(k, 'key');
  return key && html`<a href=${linkTo({ prefix: folderOf(key), key })} title=${label(key)}><code>${label(key)}</code></a>`;
}

// Summary names the first key. The server decides whether that is a finding, and what to do then.
function Summary({ status, hot, first, by }) {
  if (!hot.data) return html`<h1>Hot keys</h1><div class="lead"><${Failure} of=${hot} /></div>`;
  if (!first) return html`<h1>No key is hot</h1><p class="lead">${hot.data.requests ? 'No key stands out of the samples.' : 'There are no requests.'}</p>`;
  const finding = status.findings.find((f) => f.code === 'hot-key');
  const share = Math.min(1, first[by] / hot.data[by]);
  return html`<h1>The busiest key gets ${share < 0.01 ? 'less than 1 %' : percent(share)} of all ${by === 'requests' ? by : 'bytes'}</h1>
    <p class="lead">${keyLink(first) ?? 'It'} is in ${partitionLink(first.partition)}.
      ${` It gets ${rate(first.requests)} requests and ${bytes(first.traffic)} per second; ${percent(first.read_share)} are reads.`}
      ${finding && html` <b><${Prose} text=${finding.title} /></b> <${Prose} text=${finding.todo} />`}</p>`;
}
