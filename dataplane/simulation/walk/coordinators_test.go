package walk

import (
	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/partition"
)

const lineage = 7

var nodeIDs = []partition.NodeID{"n1", "n2", "n3"}

func (w *walk) createCluster(partitions int) {
	c := partition.Configuration{Epoch: 1, Lineage: lineage, MinInSync: pick(w, []int{1, 2, 2, 2, 3})}
	w.apply(state.CreateCluster{
		ClusterID: "walk", Application: state.DataNodeApplication, ClusterVersion: partition.LatestClusterVersion,
		Settings: partition.Settings{Partitions: partitions, ReplicationFactor: len(nodeIDs), ExpectNodes: len(nodeIDs), MinInSync: c.MinInSync},
	})

	for _, id := range nodeIDs {
		n := &node{w: w, self: replica.Peer{Node: id, Store: partition.StoreID(w.Uint64())}, now: 1, clockRate: 0.9 + 0.2*w.Float64()}
		w.nodes = append(w.nodes, n)
		w.apply(n.start())
		c.Replicas = append(c.Replicas, n.replica())
	}

	var placed []partition.Configuration
	for id := range partition.ID(partitions) {
		w.addReplicaSet(id, partitions)
		c.ID = id
		c.Primary = pick(w, nodeIDs)
		placed = append(placed, *c.Clone())
	}
	w.reference = newReference(w.keys)
	w.apply(state.PlacePartitions{Configurations: placed})
}

func (w *walk) propose(c state.Command) { w.later(commandEvent, func() { w.apply(c) }) }

// apply applies a command, and sends a changed map to the nodes.
func (w *walk) apply(command state.Command) {
	before := w.machine.Map()
	w.index++
	w.machine.Apply(w.index, command)
	m := w.machine.Map()
	if m == before || !m.Placed() {
		return
	}

	for _, c := range m.Partitions {
		if w.isTraced && (!before.Placed() || c.Epoch != before.Partitions[c.ID].Epoch) {
			w.notef("%s has epoch %d: primary %q, in sync %v of at least %d, eligible %v, by %T",
				c.ID, c.Epoch, c.Primary, partition.NodeIDs(c.Replicas), c.MinInSync, partition.NodeIDs(c.Eligible), command)
		}
	}

	if accepted, ok := command.(state.AcceptLogs); ok {
		w.sets[0].member(accepted.Logs[0].Node).checkAccepted(&before.Partitions[0])
	}
	if losses, ok := command.(state.LoseReplicas); ok {
		w.checkLosses(losses, before)
	}

	for _, n := range w.nodes {
		n.sendMap(m)
	}
}

func (n *node) sendMap(m *partition.Map) {
	n.later(mapEvent, func() {
		if m.Version > n.mapVersion && !n.dropsInput {
			n.mapVersion = m.Version
			n.group.SetMap(n.now, m)
			n.router.setMap(m)
		}
	})
}

// proposeChange passes a primary's change through the failure detector, as the leader does.
func (w *walk) proposeChange(c partition.Change) {
	if decided, ok := w.detector.EvaluateAccusation(w.now, w.machine.Map(), c); ok {
		w.propose(state.ChangePartitions{Changes: []partition.Change{decided}})
	}
}

func (n *node) sendHeartbeat() {
	w := n.w
	sender := liveness.NodeIncarnation(n.self)
	report := liveness.Report{MapVersion: n.mapVersion, Leaving: n.hasResigned, Resigned: n.hasResigned}
	model.ReportReplicas(&report, n.now, n.group.Statuses)
	n.hasDamagedWAL = n.hasDamagedWAL && len(report.UnverifiedReplicas) > 0
	report.IntactWAL = !n.hasDamagedWAL
	for _, m := range n.members {
		m.checkReport(&report)
	}
	w.later(heartbeatEvent, func() { w.detector.Heartbeat(w.now, sender, report) })
}
