package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// sharedMachinesShare is the share of schedules whose nodes name their machines, and share them.
	sharedMachinesShare = 0.25
	// zonesShare is the share of schedules whose nodes name their zones.
	zonesShare = 0.4
	// machineChangeChance is the share of starts at which a node has moved to another machine.
	machineChangeChance = 0.2
	// spreadTime is how long a healthy cluster may need to spread its replicas over the machines.
	spreadTime = time.Minute
)

// drawDomains draws how many machines and zones the nodes share. It uses its own random source, so that schedules
// with neither are unaffected.
func (p *profile) drawDomains(s *scheduler, seed uint64) {
	s.withRandom(rand.New(rand.NewPCG(seed, 0xd6e8feb86659fd93)), func() {
		if s.chance(sharedMachinesShare) {
			p.machines = 2 + s.pick(p.nodes-1)
		}
		if s.chance(zonesShare) {
			p.zones = 2 + s.pick(3)
		}
	})
}

// sharesMachines reports whether the nodes of this schedule name their machines, so that several may share one.
func (p *profile) sharesMachines() bool { return p.machines > 0 }

// chooseDomains sets the machine and the zone of a node's next process. The zones take the machines in turn.
func (n *node) chooseDomains() {
	w := n.w
	if !w.profile.sharesMachines() {
		n.zone = w.profile.zoneOf(nodeIndex(n.id))
		return
	}

	if n.machine == "" || (!w.healed && w.chance(machineChangeChance)) {
		machine := w.pick(w.profile.machines)
		n.machine = fmt.Sprintf("m%d", 1+machine)
		n.zone = w.profile.zoneOf(machine)
		w.logf("%s runs on %s", n.id, n.machine)
	}
}

// zoneOf returns the zone of the machine with an index, or "" if the schedule has no zones.
func (p *profile) zoneOf(machine int) string {
	if p.zones == 0 {
		return ""
	}
	return fmt.Sprintf("z%d", 1+machine%p.zones)
}

// checkMachine checks that a map which names this incarnation also names its machine. Placement depends on that, but
// only a few schedules would notice.
func (p *process) checkMachine(m *partition.Map) {
	if self, _ := m.Node(p.n.id); self.Machine != p.n.machine {
		p.n.w.fail(violation.InvalidMap, "map version %d has %s on machine %q, want %q", m.Version, p.n.id, self.Machine, p.n.machine)
	}
}

// neighbors returns the other nodes on a node's machine.
func (n *node) neighbors() []*node {
	return slices.DeleteFunc(slices.Clone(n.w.regularNodes()), func(o *node) bool {
		return o == n || o.machine == "" || o.machine != n.machine
	})
}

// cutPowerOfNeighbors crashes the other nodes on the machine of a node that loses power.
func (n *node) cutPowerOfNeighbors() {
	for _, o := range n.neighbors() {
		if o.up {
			n.w.coverage[neighborsCrashed]++
			o.crash(powerLoss)
			o.startAfter(n.w.drawDuration(5 * time.Second))
		}
	}
}

// machineLimit returns the lowest limit on a partition's replicas per machine that leaves room for all of them, within
// the lowest such limit per zone.
func (w *world) machineLimit() int {
	factor := min(w.raft.machine.Map().Settings.ReplicationFactor, len(w.regularNodes()))
	zoneLimit := 1
	for w.countRoom(zoneLimit, factor) < factor {
		zoneLimit++
	}

	limit := 1
	for w.countRoom(zoneLimit, limit) < factor {
		limit++
	}
	return limit
}

// countRoom returns how many replicas of a partition fit on the nodes within both limits.
func (w *world) countRoom(zoneLimit, machineLimit int) (room int) {
	inZone := map[string]int{}
	onMachine := map[string]int{}
	for _, n := range w.regularNodes() {
		if inZone[n.zone] < zoneLimit && onMachine[n.machine] < machineLimit {
			inZone[n.zone]++
			onMachine[n.machine]++
			room++
		}
	}
	return room
}

// countReplicasOn counts the in-sync replicas of a partition on a machine.
func (w *world) countReplicasOn(c *partition.Configuration, machine string) (count int) {
	for _, n := range w.regularNodes() {
		if n.machine == machine && c.InSync(n.id) {
			count++
		}
	}
	return count
}

// findCrowded describes a partition with too many replicas on one machine, or returns "".
func (w *world) findCrowded() string {
	limit := w.machineLimit()
	for _, c := range w.raft.machine.Map().Partitions {
		for _, n := range w.regularNodes() {
			if count := w.countReplicasOn(&c, n.machine); count > limit {
				return fmt.Sprintf("%s has %d replicas, want at most %d: %s",
					n.machine, count, limit, w.describePartition(c.ID))
			}
		}
	}
	return ""
}

// loseSharedMachine waits until the replicas are spread. Then it stops all nodes on the machine of the first node at
// once, if each partition can take writes without them. It returns the nodes that must serve.
func (w *world) loseSharedMachine(nodes []*node) []*node {
	w.profile.rebalancing = true
	deadline := w.now.add(spreadTime)
	for w.findCrowded() != "" && w.now < deadline && !w.hasFailed() {
		w.runFor(time.Second)
	}
	if crowded := w.findCrowded(); crowded != "" {
		w.fail(violation.Placement, "NOT SPREAD: %s", crowded)
	}

	lost := nodes[0]
	for _, c := range w.raft.machine.Map().Partitions {
		if len(c.Replicas)-w.countReplicasOn(&c, lost.machine) < c.MinInSync {
			return nodes
		}
	}

	w.coverage[sharedMachinesLostForever]++
	w.logf("%s stays down", lost.machine)
	for _, n := range append(lost.neighbors(), lost) {
		n.staysDown = true
		n.crash(powerLoss)
	}

	w.runCallsFor(2 * time.Second)
	w.runFor(lastingRecoveryTime)
	return slices.DeleteFunc(nodes, func(n *node) bool { return n.staysDown })
}
