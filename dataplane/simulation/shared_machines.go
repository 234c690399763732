package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// sharedMachinesShare is the share of schedules whose nodes name their machines, and share them.
	sharedMachinesShare = 0.25
	// machineChangeChance is the share of starts at which a node has moved to another machine.
	machineChangeChance = 0.2
	// spreadTime is how long a healthy cluster may need to spread its replicas over the machines.
	spreadTime = time.Minute
)

// drawMachines draws how many machines the nodes share. It uses its own random source, so that schedules without
// shared machines are unaffected.
func (p *profile) drawMachines(s *scheduler, seed uint64) {
	s.withRandom(rand.New(rand.NewPCG(seed, 0xd6e8feb86659fd93)), func() {
		if s.chance(sharedMachinesShare) {
			p.machines = 2 + s.pick(p.nodes-1)
		}
	})
}

// sharesMachines reports whether the nodes of this schedule name their machines, so that several may share one.
func (p *profile) sharesMachines() bool { return p.machines > 0 }

// chooseMachine sets the machine of a node's next process.
func (n *node) chooseMachine() {
	w := n.w
	if !w.profile.sharesMachines() {
		return
	}

	if n.machine == "" || (!w.healed && w.chance(machineChangeChance)) {
		n.machine = fmt.Sprintf("m%d", 1+w.pick(w.profile.machines))
		w.logf("%s runs on %s", n.id, n.machine)
	}
}

// checkMachine checks that a map which names this incarnation also names its machine. Placement depends on that, but
// only a few schedules would notice.
func (p *process) checkMachine(m *partition.Map) {
	if self, _ := m.Node(p.n.id); self.Machine != p.n.machine {
		p.n.w.fail("map version %d has %s on machine %q, want %q", m.Version, p.n.id, self.Machine, p.n.machine)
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

// machineLimit returns the lowest limit on a partition's replicas per machine that leaves room for all of them.
func (w *world) machineLimit() int {
	nodesOn := map[string]int{}
	for _, n := range w.regularNodes() {
		nodesOn[n.machine]++
	}

	for limit := 1; ; limit++ {
		room := 0
		for _, count := range nodesOn {
			room += min(limit, count)
		}
		if room >= min(w.raft.machine.Map().Settings.ReplicationFactor, len(w.regularNodes())) {
			return limit
		}
	}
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
		w.fail("NOT SPREAD: %s", crowded)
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
