package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// lastingShare is the share of schedules that end with a fault that is never healed.
	lastingShare = 0.4
	// lastingRecoveryTime is how long the cluster may take to serve again despite that fault. Restarted
	// coordinators wait 10 s before they suspect a node that they have never heard from.
	lastingRecoveryTime = 12*time.Second + recoveryTime
	// forever outlasts every schedule.
	forever = time.Hour

	// The probabilities of the lasting faults that only some clusters can suffer.
	sharedMachineLossChance = 0.7
	severalNodesLossChance  = 0.3
)

// runLastingFault injects one permanent fault into a cluster that has recovered. No other check would catch a
// cluster that recovers only once all of its parts are back.
func (w *world) runLastingFault() {
	if w.hasFailed() || !w.chance(lastingShare) || !w.toleratesOneFault() {
		return
	}

	w.hasLastingFault = true

	// From now on the lineage may change, and the checks compare only the sequences of ETags.
	for i := range w.keys {
		w.keys[i].etags = nil
	}
	w.idempotentCalls = nil

	nodes := slices.Clone(w.regularNodes())
	w.random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	switch s := w.raft.machine.Map().Settings; {
	case w.profile.sharesMachines() && w.chance(sharedMachineLossChance):
		w.checkServing(w.loseSharedMachine(nodes), "a shared machine stays down")
	case len(nodes) > s.ReplicationFactor && w.chance(severalNodesLossChance):
		w.checkServing(w.loseSeveralNodes(nodes), "several nodes stay down")
	case w.chance(0.5):
		w.checkServing(w.loseMachine(nodes), "one machine stays down")
	default:
		w.checkServing(w.loseLink(nodes), "one link stays cut")
	}
}

// toleratesOneFault reports whether the cluster is healthy, and every partition has a min-in-sync of at least two and
// more in-sync replicas than that.
func (w *world) toleratesOneFault() bool {
	mapIsWrong := w.mapNamesMissingProcess || w.raft.restore.mapBehind
	if w.needsOperator() || w.reference.isVoid || mapIsWrong {
		return false
	}
	for _, n := range w.regularNodes() {
		if slices.ContainsFunc(n.disk.copies, func(c diskCopy) bool { return c.isCorrupt() }) {
			return false
		}
	}

	m := w.raft.machine.Map()
	return !slices.ContainsFunc(m.Partitions, func(c partition.Configuration) bool {
		return c.MinInSync < 2 || min(len(c.Replicas), m.Settings.ReplicationFactor) <= c.MinInSync
	})
}

// outage describes how loseMachine stops the machines.
type outage struct {
	isClean      bool                   // the nodes shut down, rather than lose power
	coordinators map[*node]*coordinator // the coordinators that share the machines of nodes
}

func (w *world) drawOutage() outage {
	o := outage{isClean: w.chance(0.5), coordinators: map[*node]*coordinator{}}
	if w.chance(0.5) {
		for i, c := range w.raft.coordinators {
			o.coordinators[w.nodes[i]] = c
		}
	}
	return o
}

// stopMachine stops a node, and the coordinator on its machine, until startMachine.
func (o outage) stopMachine(n *node) {
	n.staysDown = true
	if o.isClean {
		n.shutDown()
	} else {
		n.crash(powerLoss)
	}
	if c := o.coordinators[n]; c != nil {
		c.stop()
	}
}

func (o outage) startMachine(n *node) {
	n.staysDown = false
	n.start()
	if c := o.coordinators[n]; c != nil {
		c.start()
	}
}

// mayHideExit reports whether the coordinators may miss the exit of a node.
func (o outage) mayHideExit() bool { return !o.isClean || len(o.coordinators) > 0 }

// loseMachine stops the nodes one after another, and starts all but one again. It returns those that must serve.
func (w *world) loseMachine(nodes []*node) []*node {
	w.coverage[machinesLostForever]++
	w.profile.rebalancing = true
	o := w.drawOutage()
	for _, n := range nodes {
		w.runCallsFor(w.drawDuration(4 * time.Second))
		o.stopMachine(n)
	}
	w.runFor(2 * shutdownTimeout)

	absent := nodes[w.pick(len(nodes))]
	w.logf("%s stays down", absent.id)
	nodes = slices.DeleteFunc(nodes, func(n *node) bool { return n == absent })
	acceptedBefore := w.coverage[logsAccepted]
	for _, n := range nodes {
		o.startMachine(n)
		w.runFor(w.drawDuration(2 * time.Second))
	}

	if o.mayHideExit() {
		const attempts = 6 // the coordinators may have no leader yet, or the epoch may change first
		for range attempts {
			w.runFor(time.Second)
			w.recoverWithout(absent)
		}
	}

	// A clean stop records the logs as verified, so the coordinators must not have to accept an unverified one.
	w.runFor(lastingRecoveryTime)
	if o.isClean && w.coverage[logsAccepted] > acceptedBefore {
		w.fail(violation.Unavailable, "NOT SERVING: a partition has waited for %s after a clean stop", absent.id)
	}
	return nodes
}

// loseSeveralNodes stops so many nodes that partitions may reject writes, and too many for the leader to replace them.
// Each partition keeps a replica, and enough nodes are left for a write. It returns these nodes.
func (w *world) loseSeveralNodes(nodes []*node) []*node {
	w.coverage[severalNodesLostForever]++
	w.profile.rebalancing = true
	w.runCallsFor(time.Second)

	lostCount := len(nodes)
	for _, c := range w.raft.machine.Map().Partitions {
		lostCount = min(lostCount, len(c.Replicas)-1, len(nodes)-c.MinInSync)
	}

	for _, n := range nodes[:lostCount] {
		w.logf("%s stays down", n.id)
		n.staysDown = true
		n.crash(powerLoss)
		w.runCallsFor(w.drawDuration(500 * time.Millisecond))
	}

	w.runCallsFor(w.profile.replaceAfter)
	w.runFor(lastingRecoveryTime)
	return nodes[lostCount:]
}

// recoverWithout runs "holdfast recover partition" wherever the absent node is the only in-sync replica. The
// coordinators have not seen that node exit, so only an operator knows that it serves no reads (rule C5).
func (w *world) recoverWithout(absent *node) {
	for _, c := range w.raft.machine.Map().Partitions {
		if len(c.Replicas) == 1 && c.Primary == absent.id && len(c.Eligible) > 0 {
			w.coverage[solePrimariesLostForever]++
			w.admin.run(state.RecoverPartition{Partition: c.ID, Node: c.Eligible[0].Node, Epoch: c.Epoch})
		}
	}
}

// loseLink cuts the link between the first two nodes, and returns the nodes that must serve. Without rebalancing
// these two are exempt, because neither can reach the primaries on the other.
func (w *world) loseLink(nodes []*node) []*node {
	w.coverage[linksLostForever]++
	a := nodes[0]
	b := nodes[1]
	w.profile.spanning = 0.4
	w.runCallsFor(time.Second)

	w.logf("the link between %s and %s stays cut", a.id, b.id)
	w.net.cut(a.index, b.index, forever)
	w.net.cut(b.index, a.index, forever)
	a.process.later(w.drawDuration(3*time.Second), func() { a.process.disconnect(b.index) })
	b.process.later(w.drawDuration(3*time.Second), func() { b.process.disconnect(a.index) })

	w.runCallsFor(2 * time.Second)
	w.runFor(lastingRecoveryTime)
	if !w.profile.rebalancing {
		return nodes[2:]
	}
	return nodes
}

// checkServing checks that the nodes serve every key, and that no transaction stays unfinished.
func (w *world) checkServing(nodes []*node, fault string) {
	first := len(w.calls)
	w.probeThrough(nodes)
	w.runAndCheck(w.now.add(probeTime), func() {
		w.checkProbes(w.calls[first:], "while "+fault)
		w.checkTransactionsEnded()
		w.reference.checkComplete()
	})
}

func (w *world) runFor(d time.Duration) { w.runAndCheck(w.now.add(d), func() {}) }

// runCallsFor is runFor with clients.
func (w *world) runCallsFor(d time.Duration) {
	for at := time.Duration(0); at < d; at += w.exponential(w.profile.callInterval) {
		w.after(at, w.startCall)
	}
	w.runFor(d)
}
