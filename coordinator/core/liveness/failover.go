package liveness

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// Tick returns the commands that the leader should propose for its newest map: one state.FailNode
// for each failed node that is still in sync, primaries for partitions without one, losses of corrupt
// replicas, and confirmations. Until a command has changed the map, the next Tick returns the command again.
// That is harmless, because commands are compare-and-sets.
func (d *Detector) Tick(now time.Duration, m *partition.Map) []state.Command {
	health := d.Watch(now, m)

	var commands []state.Command
	if current := situationOf(m, health); !d.idleSituation.equal(current) {
		commands = d.planner(now, m, health).plan()
		if len(commands) == 0 {
			d.idleSituation = current
		}
	}

	return append(commands, d.proposeConfirmations(now, m, health)...)
}

// Watch replaces Tick while the caller cannot propose commands. It returns the health of all nodes.
func (d *Detector) Watch(now time.Duration, m *partition.Map) map[partition.NodeID]Health {
	d.resetAfterPause(now)
	d.lastTick = now
	d.forgetStale(now, m)
	return d.Survey(now, m)
}

// failoverPlanner computes the changes that follow from the nodes' health.
type failoverPlanner struct {
	m             *partition.Map
	health        map[partition.NodeID]Health
	isReadyToLead func(partition.NodeID) bool
	// primaryCounts counts the primaries of each node, with the choices made so far. It is nil until the first call of
	// choosePrimary, because most plans change no primary.
	primaryCounts map[partition.NodeID]int

	// The planner collects its results in these fields.
	failures       map[partition.NodeID]*state.FailNode
	withoutPrimary []partition.Change // new primaries for partitions that have none
	losses         []state.Loss
}

func (d *Detector) planner(now time.Duration, m *partition.Map, health map[partition.NodeID]Health) *failoverPlanner {
	return &failoverPlanner{
		m:             m,
		health:        health,
		failures:      map[partition.NodeID]*state.FailNode{},
		isReadyToLead: func(node partition.NodeID) bool { return d.isReadyToLead(now, node) },
	}
}

// plan returns the commands for all partitions.
func (p *failoverPlanner) plan() []state.Command {
	for i := range p.m.Partitions {
		p.planPartition(&p.m.Partitions[i])
	}

	var commands []state.Command
	for i := range p.m.Nodes {
		if f := p.failures[p.m.Nodes[i].ID]; f != nil {
			commands = append(commands, *f)
		}
	}
	if len(p.withoutPrimary) > 0 {
		commands = append(commands, state.ChangePartitions{Changes: p.withoutPrimary})
	}
	if len(p.losses) > 0 {
		commands = append(commands, state.LoseReplicas{Losses: p.losses})
	}
	return commands
}

// planPartition adds at most one change of a partition, because a second one would name an outdated epoch.
func (p *failoverPlanner) planPartition(c *partition.Configuration) {
	if p.planPromotion(c) {
		return
	}
	if p.planResignation(c) {
		return
	}
	if p.planFailover(c) {
		return
	}
	p.planLoss(c)
}

// planFailover removes failed replicas, and names a new primary if necessary. It reports whether it added a
// change. If no live or leaving node would be primary, the partition stays as it is.
func (p *failoverPlanner) planFailover(configuration *partition.Configuration) bool {
	removed := p.removedReplicas(configuration)
	failed := failedNode(configuration, removed)
	primary := configuration.Primary
	isHealthy := failed == "" && primary != ""
	if isHealthy || len(configuration.Replicas) == 0 {
		return false
	}

	if primary == "" || removed[primary] {
		primary = p.successor(configuration, removed)
	}
	if !canLeadAfterFailover(p.health[primary], configuration.ID) { // the state is Unknown if there is no successor
		return false
	}

	change := partition.Change{Partition: configuration.ID, Epoch: configuration.Epoch, Primary: primary}
	for _, r := range configuration.Replicas {
		if !removed[r.Node] {
			change.Replicas = append(change.Replicas, r)
		}
	}

	if givesUpCopy(configuration, &change) && !canVerify(&change, p.health) {
		return false // the remaining log may have lost its tail, and must first be compared with a removed one
	}

	p.countPrimary(configuration, primary)
	if failed == "" {
		change.Reason = "the partition had no primary"
		p.withoutPrimary = append(p.withoutPrimary, change)
	} else {
		p.addChange(failed, change)
	}
	return true
}

// canLeadAfterFailover reports whether a failover may leave a node with this health as a partition's primary.
func canLeadAfterFailover(h Health, id partition.ID) bool {
	if h.State != Live && h.State != Leaving {
		return false
	}
	if !h.hasRecentHeartbeat {
		// The nodes may all have failed together. If they all stay in sync, any two can serve after a restart.
		return false
	}

	// With a diverged primary, the partition serves nothing either way, and needs another replica to take over.
	return h.Mark(id) != partition.Diverged
}

// givesUpCopy reports whether a change removes a replica from which the partition cannot be recovered later. A
// removed replica stays eligible for promotion only if fewer than min-in-sync remain (rule C5).
func givesUpCopy(c *partition.Configuration, change *partition.Change) bool {
	return len(change.Replicas) < len(c.Replicas) && len(change.Replicas) >= c.MinInSync
}

// canVerify reports whether the running replicas that a change keeps include a verified log, or two logs to compare.
// Otherwise the log of a removed replica may still be needed (rule T4).
func canVerify(change *partition.Change, health map[partition.NodeID]Health) bool {
	logs := 0
	for _, r := range change.Replicas {
		h := health[r.Node]
		if !h.hasRecentHeartbeat || h.Mark(change.Partition) == partition.Diverged {
			continue
		}
		if !h.IsUnverified(change.Partition) {
			return true
		}
		logs++
	}
	return logs >= 2
}

// countPrimary updates the primary counts after choosePrimary's choice is accepted.
func (p *failoverPlanner) countPrimary(c *partition.Configuration, primary partition.NodeID) {
	if primary != c.Primary {
		p.primaryCounts[c.Primary]--
		p.primaryCounts[primary]++
	}
}

// removalRank orders the in-sync replicas of a partition. Those of a lower rank are removed first.
type removalRank int

const (
	rankFailed removalRank = iota
	rankStalledPrimary
	rankStalled
	rankLeaving
	rankHealthy // never removed
)

func (p *failoverPlanner) rankOf(c *partition.Configuration, node partition.NodeID) removalRank {
	switch h := p.health[node]; {
	case h.State == Leaving:
		return rankLeaving
	case h.State != Suspected:
		return rankHealthy
	case !h.isStalled:
		return rankFailed
	case node == c.Primary:
		return rankStalledPrimary
	default:
		return rankStalled
	}
}

// removedReplicas returns the in-sync replicas to remove. Failed replicas are always removed, but stalled and leaving
// ones only while min-in-sync others remain: a leaving replica still acknowledges writes, and a stalled one, which is
// waiting for a slow fsync, may recover sooner than it could get back in sync.
func (p *failoverPlanner) removedReplicas(c *partition.Configuration) (removed map[partition.NodeID]bool) {
	if !slices.ContainsFunc(c.Replicas, func(r partition.Replica) bool { return p.rankOf(c, r.Node) != rankHealthy }) {
		return nil
	}

	removed = map[partition.NodeID]bool{}
	for rank := rankFailed; rank < rankHealthy; rank++ {
		for _, r := range c.Replicas {
			canSpareOne := len(c.Replicas)-len(removed) > c.MinInSync
			if p.rankOf(c, r.Node) == rank && (rank == rankFailed || canSpareOne) {
				removed[r.Node] = true
			}
		}
	}
	return removed
}

// failedNode returns the node to whose failure a change is attributed: the primary if it is removed,
// otherwise the first removed replica. It returns "" if no replica is removed.
func failedNode(c *partition.Configuration, removed map[partition.NodeID]bool) partition.NodeID {
	if removed[c.Primary] {
		return c.Primary
	}
	for _, r := range c.Replicas {
		if removed[r.Node] {
			return r.Node
		}
	}
	return ""
}

// addChange adds a change to the command for a node's failure.
func (p *failoverPlanner) addChange(failed partition.NodeID, change partition.Change) {
	f := p.failures[failed]
	if f == nil {
		f = &state.FailNode{Node: failed}
		if n, known := p.m.Node(failed); known {
			f.IncarnationNumber = n.IncarnationNumber
			f.Suspicion = p.health[failed].Suspicion(n)
			f.Silence = p.health[failed].failedFor
		}
		p.failures[failed] = f
	}

	change.Reason = fmt.Sprintf("%s is %s: %s", failed, p.health[failed].State, p.health[failed].Reason)
	f.Changes = append(f.Changes, change)
}

// successor returns the next primary: a live replica, or a leaving one that is not removed. The
// second case occurs when the whole cluster shuts down.
func (p *failoverPlanner) successor(c *partition.Configuration, removed map[partition.NodeID]bool) partition.NodeID {
	if live := p.choosePrimary(c.ID, c.Replicas); live != "" {
		return live
	}
	for _, r := range c.Replicas {
		if p.health[r.Node].State == Leaving && !removed[r.Node] {
			return r.Node
		}
	}
	return ""
}

// choosePrimary returns the live replica that should become primary, or "". It prefers nodes that
// are ready to lead, and have a recent heartbeat, free disk space and an intact replica. Among these it
// avoids slow nodes, and takes the one with the fewest primaries in the whole map. A diverged replica is never chosen.
func (p *failoverPlanner) choosePrimary(id partition.ID, replicas []partition.Replica) partition.NodeID {
	if p.primaryCounts == nil {
		p.primaryCounts = p.m.PrimaryCounts()
	}

	best := partition.NodeID("")
	bestReady := false
	for _, r := range replicas {
		h := p.health[r.Node]
		mark := h.Mark(id)
		if h.State != Live || mark == partition.Diverged {
			continue
		}

		isHealthy := mark == partition.Unmarked && !h.DiskFull && h.hasRecentHeartbeat
		ready := isHealthy && p.isReadyToLead(r.Node)
		isReadier := ready && !bestReady
		if best == "" || isReadier || (ready == bestReady && p.isQuickerOrLessLoaded(r.Node, best)) {
			best = r.Node
			bestReady = ready
		}
	}
	return best
}

// isQuickerOrLessLoaded compares two candidates for a primary role. Speed comes first, because a slow node has the
// fewest primaries once they have moved away.
func (p *failoverPlanner) isQuickerOrLessLoaded(node, than partition.NodeID) bool {
	isQuick := func(id partition.NodeID) bool { return len(p.health[id].ReportedSlowBy) == 0 }
	if isQuick(node) != isQuick(than) {
		return isQuick(node)
	}
	return p.primaryCounts[node] < p.primaryCounts[than]
}

// EvaluateAccusation checks a change that a node proposes against the heartbeats, and returns the
// change to commit (rule C4).
//
// A primary accuses the replicas that its change removes. If the change leaves fewer than
// min-in-sync replicas although an accused node is alive, the primary's own connections are
// probably broken. Then the result is the opposite: one of the accused becomes primary, and the
// accuser is removed. All other changes are returned unchanged.
//
// decided is false while it is too early to tell: an accused node is not suspected yet,
// but has sent no heartbeat since the accuser lost it. The caller then commits nothing, and the
// primary proposes again. Without this wait, two nodes that fail together would count as alive for
// a second. It is also too early while an accused node is waiting for its disk (for at most
// diskFailedAfter), and while the log of an accused node may still be needed (rule T4).
func (d *Detector) EvaluateAccusation(
	now time.Duration, m *partition.Map, c partition.Change,
) (change partition.Change, decided bool) {
	current, placed := m.Partition(c.Partition)
	if !placed || c.Epoch != current.Epoch {
		return c, true // the state machine checks the epoch
	}
	proposerStaysPrimary := c.Proposer != "" && c.Proposer == current.Primary && c.Proposer == c.Primary
	if !proposerStaysPrimary {
		return c, true
	}

	if givesUpCopy(current, &c) && !d.proposerCanVerify(now, m, &c) {
		return partition.Change{}, false
	}
	if len(c.Replicas) >= current.MinInSync {
		return c, true
	}
	return d.judgeAccused(now, m, current, c)
}
