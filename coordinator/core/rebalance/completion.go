package rebalance

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// reviewMoves returns the moves to end: those that are done, and those to cancel. It also returns the nodes to which
// a copy failed, and records in removableSince which outgoing replicas are waiting for their removal.
//
// A move either hands over the primary role, or adds the incoming replica on To and removes the outgoing one on From.
func (r *Rebalancer) reviewMoves(
	m *partition.Map, health NodeHealth,
) (ends []state.MoveEnd, failedTargets []partition.NodeID) {
	removableSince := make(map[moveID]time.Duration, len(r.removableSince))
	for i := range m.Moves {
		move := &m.Moves[i]
		c, placed := m.Partition(move.Partition)
		if !placed {
			continue
		}

		// Corruption is checked first, because it cancels even a move that is otherwise done.
		switch {
		case removesNeededReplica(c, move, health):
			reason := fmt.Sprintf("the partition needs the replica on %s, because another one is corrupt", move.From)
			ends = append(ends, cancellationOf(move, reason))
		case !isDone(c, move):
			reason, hasCopyFailed := r.reasonToCancel(m, c, move, health)
			if reason != "" {
				ends = append(ends, cancellationOf(move, reason))
			}
			if hasCopyFailed {
				failedTargets = append(failedTargets, move.To)
			}
		case !c.InSync(move.From):
			ends = append(ends, completionOf(move)) // no outgoing replica is left to remove
		case !canSpareReplica(c, health[c.Primary]):
			// Wait, because the outgoing replica may be the only running one with all acknowledged writes (rule T4).
		default:
			// Give the primary time to remove the outgoing replica itself. It does so once that replica's read
			// grant has expired, so that no commit is blocked.
			id := moveID{move.Partition, move.StartVersion}
			removableSince[id] = r.firstRemovableAt(id)
			if r.stalls.watchedTime-removableSince[id] >= removeOutgoingAfter {
				ends = append(ends, completionOf(move))
			}
		}
	}

	r.removableSince = removableSince
	return ends, failedTargets
}

// firstRemovableAt returns since when a move's outgoing replica has been removable, given that it is removable now.
func (r *Rebalancer) firstRemovableAt(id moveID) time.Duration {
	if since, seen := r.removableSince[id]; seen {
		return since
	}
	return r.stalls.watchedTime
}

func completionOf(move *partition.Move) state.MoveEnd {
	return state.MoveEnd{Partition: move.Partition, StartVersion: move.StartVersion, Reason: "done"}
}

func cancellationOf(move *partition.Move, reason string) state.MoveEnd {
	return state.MoveEnd{Partition: move.Partition, StartVersion: move.StartVersion, Cancel: true, Reason: reason}
}

// reasonToCancel returns why an unfinished move should be cancelled, or "" if it may continue. hasCopyFailed means
// that the copy was possible but did not succeed, so the next plan would repeat it unless the target is avoided.
func (r *Rebalancer) reasonToCancel(
	m *partition.Map, c *partition.Configuration, move *partition.Move, health NodeHealth,
) (reason string, hasCopyFailed bool) {
	if impossible := whyImpossible(m, c, move, health); impossible != "" {
		return impossible, false
	}
	reason = r.whyStopWaiting(m, c, move, health)
	return reason, reason != "" && isCopying(c, move)
}

// canSpareReplica reports whether a partition can do without one of its in-sync replicas. Its primary must be live and
// verified, and also intact if it would be the last copy.
func canSpareReplica(c *partition.Configuration, primary liveness.Health) bool {
	if len(c.Replicas) == 2 { // only the primary would remain
		return primary.CanBeLastCopy(c.ID)
	}
	return primary.State == liveness.Live && !primary.IsUnverified(c.ID)
}

// isHandover reports whether a move transfers the primary role rather than a replica.
func isHandover(move *partition.Move) bool { return move.Primary != "" }

// isRemoval reports whether a move only removes a replica, without adding another one.
func isRemoval(move *partition.Move) bool { return !isHandover(move) && move.To == "" }

// isCopying reports whether the incoming replica of a move is not in sync yet.
func isCopying(c *partition.Configuration, move *partition.Move) bool {
	return move.To != "" && !c.InSync(move.To)
}

// isDone reports whether a move is ready to be completed: the incoming replica is in sync, and
// the outgoing one is neither primary nor needed.
func isDone(c *partition.Configuration, move *partition.Move) bool {
	if isHandover(move) {
		return c.Primary == move.Primary
	}

	isOutgoingPrimary := move.From != "" && c.Primary == move.From
	if isCopying(c, move) || isOutgoingPrimary || c.IsEligible(move.From) {
		return false
	}
	return !isNeededForMinInSync(c, move.From)
}

// isNeededForMinInSync reports whether the node is in sync, and fewer than min-in-sync others are.
func isNeededForMinInSync(c *partition.Configuration, node partition.NodeID) bool {
	return c.InSync(node) && len(c.Replicas)-1 < c.MinInSync
}

// removesNeededReplica reports whether a move would remove an intact replica when corruption leaves fewer than
// min-in-sync other intact ones, and no replacement is being copied. That replica may be the only copy of some keys.
func removesNeededReplica(c *partition.Configuration, move *partition.Move, health NodeHealth) bool {
	holdsAllWrites := c.InSync(move.From) || c.IsEligible(move.From)
	if !holdsAllWrites || isCopying(c, move) || health[move.From].IsCorrupt(c.ID) {
		return false
	}

	intact := 0
	hasCorrupt := false
	for _, r := range c.Replicas {
		if health[r.Node].IsCorrupt(c.ID) {
			hasCorrupt = true
		} else if r.Node != move.From {
			intact++
		}
	}
	return hasCorrupt && intact < c.MinInSync
}

// whyImpossible returns the reason why a move cannot be completed, or "" if it can.
func whyImpossible(m *partition.Map, c *partition.Configuration, move *partition.Move, health NodeHealth) string {
	switch {
	case isHandover(move):
		return whyHandoverImpossible(m, c, move.Primary, health)
	case isCopying(c, move):
		return whyCopyImpossible(m, c, move.To, health)
	case c.IsEligible(move.From) && health[move.From].State == liveness.Suspected:
		// An eligible replica must stay until the partition accepts writes. That may require another copy,
		// which this move would block.
		return "the partition needs more replicas in sync first"
	case isRemoval(move):
		return whyRemovalImpossible(m, c, move.From, health)
	}

	// The incoming replica is in sync, but the outgoing one must stay while too few others are.
	if !isNeededForMinInSync(c, move.From) {
		return ""
	}
	if held := countActiveReplicas(m, c, health); held < m.Settings.ReplicationFactor {
		// Some of the others will not return, so the partition needs another move first.
		return fmt.Sprintf("only %d replicas of the partition are on active nodes", held)
	}
	if len(c.Learners) == 0 && len(c.Replicas) <= m.Settings.ReplicationFactor {
		// The replication factor has changed since the move began.
		return "the partition needs the outgoing replica too"
	}
	return ""
}

// whyHandoverImpossible is whyImpossible for a move of the primary role.
func whyHandoverImpossible(
	m *partition.Map, c *partition.Configuration, to partition.NodeID, health NodeHealth,
) string {
	switch {
	case !c.InSync(to):
		return fmt.Sprintf("%s is no longer in sync", to)
	case health[to].State == liveness.Suspected:
		return fmt.Sprintf("%s is suspected: %s", to, health[to].Reason)
	case health[to].IsCorrupt(c.ID):
		return fmt.Sprintf("the copy is corrupt on %s", to)
	}
	return inactiveReason(m, to)
}

// whyCopyImpossible is whyImpossible for a move whose incoming replica is not in sync yet.
func whyCopyImpossible(m *partition.Map, c *partition.Configuration, to partition.NodeID, health NodeHealth) string {
	switch {
	case !c.IsLearner(to):
		return fmt.Sprintf("%s is no longer a learner", to)
	case health[to].State == liveness.Suspected:
		return fmt.Sprintf("%s is suspected: %s", to, health[to].Reason)
	}
	return inactiveReason(m, to)
}

// whyRemovalImpossible is whyImpossible for a move that only removes a replica.
func whyRemovalImpossible(
	m *partition.Map, c *partition.Configuration, from partition.NodeID, health NodeHealth,
) string {
	if from != "" && !c.InSync(from) && !c.IsLearner(from) {
		return fmt.Sprintf("%s has no replica any more", from)
	}
	if others := countOtherReplicas(m, c, from, health); others < min(m.Settings.ReplicationFactor, m.ActiveNodes()) {
		return fmt.Sprintf("the partition has only %d other replicas now", others)
	}
	return ""
}

// inactiveReason returns the reason why a node should be given neither a replica nor a primary role, or "".
func inactiveReason(m *partition.Map, id partition.NodeID) string {
	n, known := m.Node(id)
	if !known {
		return fmt.Sprintf("%s was removed", id)
	}
	if n.Membership != partition.Active {
		return fmt.Sprintf("%s is %v", id, n.Membership)
	}
	return ""
}

// isActive reports whether a node is in the map, and may be given replicas.
func isActive(m *partition.Map, id partition.NodeID) bool {
	n, known := m.Node(id)
	return known && n.Membership == partition.Active
}

// countOtherReplicas is like countActiveReplicas, but excludes the replica on the given node.
func countOtherReplicas(m *partition.Map, c *partition.Configuration, node partition.NodeID, health NodeHealth) int {
	count := countActiveReplicas(m, c, health)
	isUsable := c.InSync(node) || (c.IsLearner(node) && !health[node].HasNoSpaceFor(c.ID))
	if isUsable && isActive(m, node) {
		count--
	}
	return count
}

// countActiveReplicas counts a partition's replicas on active nodes: those in sync, and learners
// on disks with free space.
func countActiveReplicas(m *partition.Map, c *partition.Configuration, health NodeHealth) (count int) {
	for _, r := range c.Replicas {
		if isActive(m, r.Node) {
			count++
		}
	}
	for _, r := range c.Learners {
		if isActive(m, r.Node) && !health[r.Node].HasNoSpaceFor(c.ID) {
			count++
		}
	}
	return count
}
