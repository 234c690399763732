package simulation

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Coordinators freeze their map when they find that they were restored from a backup. Each node then reports its
// copies, the replicas on its disk, and the operator recovers the map from these reports.

// notFrozen is the value of FrozenMap.Since while the map may change.
const notFrozen = 0

// isMapFrozen reports whether a state machine rejects changes of its map until the map is recovered.
func isMapFrozen(m *state.Machine) bool { return m.FrozenMap().Since != notFrozen }

// reportIfMapFrozen reports the node's copies if its coordinator's map is frozen, and lacks
// that report.
func (p *process) reportIfMapFrozen() {
	w := p.n.w
	if p.mapCoordinator == noCoordinator || p.currentMap == nil {
		return
	}

	c := w.raft.coordinators[p.mapCoordinator-len(w.nodes)]
	if !c.up || !w.net.isConnected(p.n.index, c.index) {
		return
	}

	if frozen := c.machine.FrozenMap(); frozen.Since != notFrozen && p.isRegistered() && !p.hasReportedTo(&frozen) {
		p.reportCopies(c.machine.Map().Version)
	}
}

// compareMap compares the map that a node uses with the history of this coordinator's map. If
// the leader never committed the node's map, the coordinators may have been restored. The leader
// first commits a barrier, which proves that it still leads and has applied everything. Then it
// reports the foreign map.
func (c *coordinator) compareMap(node partition.NodeID, stamp partition.Stamp) {
	isKnown := c.machine.CompareStamp(stamp) == state.KnownStamp
	c.detector.RecordMapComparison(c.now(), node, isKnown)

	frozen := c.machine.FrozenMap()
	isReported := frozen.Since != notFrozen && frozen.HighestVersion >= stamp.Version
	canVerify := c.isLeading && !c.isVerifying
	if isKnown || isReported || !canVerify {
		return
	}

	c.isVerifying = true
	c.barrier(func(caughtUp *state.Result) {
		c.isVerifying = false
		if caughtUp != nil && c.machine.CompareStamp(stamp) != state.KnownStamp {
			c.propose(state.ReportForeignMap{Stamp: stamp}, ignoreResult)
		}
	})
}

// mayPropose reports whether a leader may propose a command now. A leader must not change the map
// until it has created the cluster and compared the maps of all nodes.
func (c *coordinator) mayPropose(command state.Command) bool {
	switch command.(type) {
	case state.CreateCluster, state.ReportForeignMap, state.RecoverMap:
		return true
	}

	m := c.machine.Map()
	isReady := c.isLeading && isClusterCreated(m)
	return isMapFrozen(c.machine) || (isReady && c.detector.AllMapsCompared(c.now(), m))
}

// hasReportedTo reports whether the coordinators have received this incarnation's report.
func (p *process) hasReportedTo(frozen *state.FrozenMap) bool { return p.reportAt(frozen) != nil }

// hasReportedCopy reports whether that report lists a copy, on which the recovered map may then rely.
func (p *process) hasReportedCopy(frozen *state.FrozenMap, id partition.ID) bool {
	report := p.reportAt(frozen)
	return report != nil && slices.ContainsFunc(report.Replicas, func(r partition.StoredReplica) bool {
		return r.Partition == id && !r.IsLost()
	})
}

func (p *process) reportAt(frozen *state.FrozenMap) *state.RecoveryReport {
	for i := range frozen.Reports {
		n := &frozen.Reports[i].Node
		if n.ID == p.n.id && n.Store == p.self.Store && n.Incarnation() == p.self.Incarnation {
			return &frozen.Reports[i]
		}
	}
	return nil
}

// reportCopies reports what the node has adopted to coordinators whose map is frozen at a
// version. From then on the node adopts nothing before the next map.
func (p *process) reportCopies(frozen uint64) {
	p.reportedCopies = p.reportedCopies[:0]
	frozenUpTo := frozen
	if p.currentMap != nil {
		frozenUpTo = max(frozenUpTo, p.currentMap.Version)
	}

	p.inputToAllGroups(func(g *replica.ExecutorGroup, _ replica.Time) {
		g.Freeze(frozenUpTo)
		g.Copies(func(c replica.Copy) {
			p.reportedCopies = append(p.reportedCopies, c.Stored())
		})
	})

	r := p.registration()
	p.sendToLeader(func(c *coordinator) {
		r.LiveNodes = c.detector.Live(c.now(), c.machine.Map())
		c.propose(r, ignoreResult)
	})
}

// recoverMap plays the operator for a frozen map, by running "holdfast recover map" once all
// nodes have reported. It returns false if the map is not frozen.
func (w *world) recoverMap() bool {
	leader := w.raft.leader()
	if leader == nil || !isMapFrozen(leader.machine) {
		return false
	}
	if p, err := leader.machine.PlanRecovery(nil); err == nil && len(p.MissingNodes) == 0 {
		leader.propose(state.RecoverMap{ReportsRevision: p.ReportsRevision}, ignoreResult)
	}
	return true
}

func (r *raftGroup) recordMapRecovered(after *partition.Map) {
	r.restore.mapBehind = false
	r.coverage[mapsRecovered]++
	r.logf("the map is recovered, version %d", after.Version)
}
