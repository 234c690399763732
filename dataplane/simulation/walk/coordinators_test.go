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

func (w *walk) createCluster() {
	c := partition.Configuration{Epoch: 1, Lineage: lineage, Primary: "n1", MinInSync: [...]int{1, 2, 2, 2, 3}[w.IntN(5)]}
	w.apply(state.CreateCluster{
		ClusterID: "walk", Application: state.DataNodeApplication, ClusterVersion: partition.LatestClusterVersion,
		Settings: partition.Settings{Partitions: 1, ReplicationFactor: len(nodeIDs), ExpectNodes: len(nodeIDs), MinInSync: c.MinInSync},
	})
	for _, id := range nodeIDs {
		n := &node{w: w, self: replica.Peer{Node: id, Store: partition.StoreID(w.Uint64())}, now: 1, clockRate: 0.9 + 0.2*w.Float64()}
		w.nodes = append(w.nodes, n)
		w.apply(n.start())
		c.Replicas = append(c.Replicas, n.replica())
	}
	w.apply(state.PlacePartitions{Configurations: []partition.Configuration{c}})
}

// configuration returns the partition's configuration in the coordinators' map.
func (w *walk) configuration() *partition.Configuration { return &w.machine.Map().Partitions[0] }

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
	c := w.configuration()
	w.notef("epoch %d: primary %q, in sync %v of at least %d, eligible %v, by %T",
		c.Epoch, c.Primary, partition.NodeIDs(c.Replicas), c.MinInSync, partition.NodeIDs(c.Eligible), command)
	if losses, ok := command.(state.LoseReplicas); ok {
		w.checkLosses(losses, &before.Partitions[0])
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
	report := liveness.Report{MapVersion: n.mapVersion}
	model.ReportReplicas(&report, n.now, n.group.Statuses)
	n.checkReport(&report)
	w.later(heartbeatEvent, func() { w.detector.Heartbeat(w.now, sender, report) })
}
