// The operator's commands. Each has a name for its button, the permission it needs, what Confirm shows, and its request.
import { request } from '../api.js';
import { Action, bytes, can, duration, hasKeys, html, isLive, plural, sum, useConfirm, useState } from '../ui.js';

const MIB = 1 << 20;

// TIMEOUT is longer than the 5 s for which the coordinators wait for a command's outcome.
const TIMEOUT = 15;

// useCommands returns a function that makes the button of a command, and the dialog that the buttons open.
export function useCommands(status, caller) {
  const [done, setDone] = useState(null);
  const [ask, dialog] = useConfirm(async ({ path, body, command }, value, id) => {
    await request('POST', path, { body: body?.(value), headers: { 'Holdfast-Operation-Id': id }, timeout: TIMEOUT });
    setDone(html`<span key=${id}>Accepted: <code>${typeof command === 'function' ? command(value) : command}</code></span>`);
  });
  const button = ({ needs = 'operate', ...c }) => html`<${Action} needs=${!can(caller, needs) && needs}
    kind=${needs === 'admin' ? 'dangerous' : ''} onClick=${() => ask({ ...c, blocked: status.commands_blocked ?? c.blocked })}>${c.name}</${Action}>`;
  return [button, html`${dialog}<p class="done" role="status">${done}</p>`];
}

// effort describes what it takes to move a node's replicas. Their primaries send them, each within the throttle.
function effort(status, n, load) {
  const { paused, throttle, max_concurrent_moves_per_node: perNode } = status.rebalance;
  if (paused) return 'Moves are paused: nothing moves until you resume them.';
  const size = (sum(load?.bytes ?? []) * (n.replicas + n.learners)) / status.served.partitions;
  if (!size) return null;
  const senders = Math.max(1, Math.min(perNode, status.nodes.filter(isLive).length));
  const seconds = throttle && size / throttle / senders;
  return `These replicas hold about ${bytes(size)}.${seconds >= 1 ? ` With the throttle, this takes at least ${duration(seconds * 1000)}.` : ''}`;
}

// nodeCommands returns what an operator can do with a node. short is the sentence beside the button.
export function nodeCommands(status, n, load) {
  const held = plural(n.replicas + n.learners, 'replica');
  const of = (name, verb = name.toLowerCase()) => ({
    name, title: `${name} ${n.id}?`, action: `${name} ${n.id}`, command: `holdfast ${verb} ${n.id}`,
    path: `/v1/nodes/${encodeURIComponent(n.id)}/${verb}`,
  });
  const moving = [`Other nodes take over its ${held}. Requests continue.`, effort(status, n, load)].filter(Boolean);
  const drain = {
    ...of('Drain'), short: `Move its ${held} to other nodes.`, blocked: n.drain_blocked,
    effects: [...moving, `${n.id} stays in the cluster without replicas. Undrain gives it its share again.`],
  };
  const undrain = {
    ...of('Undrain'), short: 'Give it replicas again.',
    effects: [`${n.id} ${n.membership === 'removing' ? 'stops leaving the cluster' : 'becomes active again'}.`, 'Replicas move back to it. Requests continue.'],
  };
  const weight = {
    ...of('Weight'), title: `Change the weight of ${n.id}`, short: 'Change its share of the replicas.',
    field: { label: 'Weight', value: n.weight, type: 'number', min: 0.001, max: 1e6, step: 'any', required: true },
    action: 'Set the weight', command: (w) => `holdfast weight ${n.id} ${Number(w)}`, body: (w) => ({ weight: Number(w) }),
    effects: ['A node with weight 2 gets twice the replicas of a node with weight 1.', 'Replicas move until the shares fit. Requests continue.'],
  };
  const remove = {
    ...of('Remove'), title: `Remove ${n.id} permanently?`, short: 'Drain it, then remove it permanently.', needs: 'admin', danger: true,
    blocked: n.drain_blocked,
    effects: [...moving, `Then ${n.id} leaves the cluster${hasKeys(status) ? ', and its process exits with code 8' : ''}.`,
      'It cannot join again with this data directory.'],
  };
  return [['draining', 'removing'].includes(n.membership) ? undrain : drain, weight, remove];
}

export const cancelCommand = (m) => ({
  name: 'Cancel', title: `Cancel the move of partition-${m.partition}?`, action: 'Cancel the move', danger: true,
  command: `holdfast moves cancel ${m.partition}`, path: '/v1/moves/cancel', body: () => ({ partitions: [m.partition] }),
  effects: [
    m.to && `${m.to} deletes its unfinished replica. For 10 minutes, it gets only replicas that no other node can have.`,
    'The replicas that are in sync stay where they are.',
    'Other moves may begin. To stop all moves, pause first.',
  ].filter(Boolean),
});

// rebalanceCommands returns Pause or Resume, and Throttle.
export function rebalanceCommands({ paused, throttle }) {
  const path = '/v1/rebalance';
  const pause = {
    name: 'Pause', title: 'Pause moves?', action: 'Pause', command: 'holdfast moves pause', path, body: () => ({ paused: true }),
    effects: ['No new move begins. The moves under way finish.', 'No replica of a node that stays down is rebuilt until you resume.'],
  };
  const resume = {
    name: 'Resume', title: 'Resume moves?', action: 'Resume', command: 'holdfast moves resume', path, body: () => ({ paused: false }),
    effects: ['New moves begin when they are needed.'],
  };
  const kib = (v) => Math.ceil(v * 1024); // a tiny rate must not become 0, which means no limit
  const limit = {
    name: 'Throttle', title: 'Limit the rate of moves', action: 'Set the limit', path, body: (v) => ({ throttle: kib(v) * 1024 }),
    field: { label: 'Each node sends at most', value: throttle / MIB, unit: 'MiB/s', type: 'number', min: 0, step: 'any', required: true },
    command: (v) => `holdfast moves throttle ${kib(v) % 1024 ? `${kib(v)}KiB` : `${kib(v) / 1024}${kib(v) ? 'MiB' : ''}`}`,
    effects: (v) => [
      v > 0 ? `A node sends 1 GiB in ${duration(1024e3 / v)}. 0 means no limit.` : 'Moves have no limit.',
      'The limit also spaces the starts of moves, so a low one delays even small replicas.',
      'A higher limit ends moves sooner, and may slow requests.',
    ],
  };
  return [paused ? resume : pause, limit];
}
