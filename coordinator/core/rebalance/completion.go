package rebalance

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// finishedMoves returns the moves to end: those that are done, and those to cancel. It also
// returns the nodes to which a copy failed.
func (r *Rebalancer) finishedMoves(
	now time.Duration, m *partition.Map, health NodeHealth,
) (out []state.MoveEnd, failed []partition.NodeID) {
	removableSince := make(map[moveID]time.Duration, len(r.removableSince))
	for i := range m.Moves {
		v := &m.Moves[i]
		c, placed := m.Partition(v.Partition)
		if !placed {
			continue
		}

		id := moveID{v.Partition, v.StartVersion}
		end := state.MoveEnd{Partition: v.Partition, StartVersion: v.StartVersion, Reason: "done"}
		switch {
		case removesNeededReplica(c, v, health):
			end.Cancel = true
			end.Reason = fmt.Sprintf("the partition needs the replica on %s, because another one is corrupt", v.From)
			out = append(out, end)
		case !isDone(c, v):
			end.Cancel = true
			end.Reason = cancelReason(m, c, v, health)
			if end.Reason == "" {
				end.Reason = r.stuckReason(m, c, v, health)
				if end.Reason != "" && isCopying(c, v) {
					failed = append(failed, v.To)
				}
			}
			if end.Reason != "" {
				out = append(out, end)
			}
		case c.InSync(v.From) && !canSpareReplica(c, health[c.Primary]):
			// Wait, because the outgoing replica may be the only running one with all acknowledged writes (rule T4).
		case c.InSync(v.From):
			// Give the primary time to remove the outgoing replica itself. It does so once that replica's read
			// grant has expired, so that no commit is blocked.
			since, seen := r.removableSince[id]
			if !seen {
				since = now
			}
			removableSince[id] = since
			if now-since >= removeOutgoingAfter {
				out = append(out, end)
			}
		default:
			out = append(out, end)
		}
	}

	r.removableSince = removableSince
	return out, failed
}

// canSpareReplica reports whether the primary is live and verified, and also intact if it would be the last copy.
func canSpareReplica(c *partition.Configuration, primary liveness.Health) bool {
	if len(c.Replicas) == 2 {
		return primary.CanBeLastCopy(c.ID)
	}
	return primary.State == liveness.Live && !primary.IsUnverified(c.ID)
}

// isCopying reports whether the incoming replica of a move is not in sync yet.
func isCopying(c *partition.Configuration, v *partition.Move) bool {
	return v.To != "" && !c.InSync(v.To)
}

// isDone reports whether a move is ready to be completed: the incoming replica is in sync, and
// the outgoing one is neither primary nor needed.
func isDone(c *partition.Configuration, v *partition.Move) bool {
	if v.Primary != "" {
		return c.Primary == v.Primary
	}

	isOutgoingPrimary := v.From != "" && c.Primary == v.From
	if isCopying(c, v) || isOutgoingPrimary || c.IsEligible(v.From) {
		return false
	}
	return !c.InSync(v.From) || len(c.Replicas)-1 >= c.MinInSync
}

// removesNeededReplica reports whether a move would remove an intact replica when corruption leaves fewer than
// min-in-sync other intact ones, and no replacement is being copied. That replica may be the only copy of some keys.
func removesNeededReplica(c *partition.Configuration, v *partition.Move, health NodeHealth) bool {
	isComplete := c.InSync(v.From) || c.IsEligible(v.From)
	if !isComplete || isCopying(c, v) || health[v.From].IsCorrupt(c.ID) {
		return false
	}

	intact := 0
	hasCorrupt := false
	for _, r := range c.Replicas {
		if health[r.Node].IsCorrupt(c.ID) {
			hasCorrupt = true
		} else if r.Node != v.From {
			intact++
		}
	}
	return hasCorrupt && intact < c.MinInSync
}

// cancelReason returns the reason why a move cannot be completed, or "" if it can.
func cancelReason(m *partition.Map, c *partition.Configuration, v *partition.Move, health NodeHealth) string {
	switch {
	case v.Primary != "":
		return cancelReasonOfHandover(m, c, v.Primary, health)
	case isCopying(c, v):
		return cancelReasonOfCopy(m, c, v.To, health)
	case c.IsEligible(v.From) && health[v.From].State == liveness.Suspected:
		// An eligible replica must stay until the partition accepts writes. That may require another copy,
		// which this move would block.
		return "the partition needs more replicas in sync first"
	case v.To == "":
		return cancelReasonOfRemoval(m, c, v.From, health)
	}

	// The incoming replica is in sync, but the outgoing one must stay while too few others are.
	if !c.InSync(v.From) || len(c.Replicas)-1 >= c.MinInSync {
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

// cancelReasonOfHandover is cancelReason for a move of the primary role.
func cancelReasonOfHandover(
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
	return ineligibleReason(m, to)
}

// cancelReasonOfCopy is cancelReason for a move whose incoming replica is not in sync yet.
func cancelReasonOfCopy(m *partition.Map, c *partition.Configuration, to partition.NodeID, health NodeHealth) string {
	switch {
	case !c.IsLearner(to):
		return fmt.Sprintf("%s is no longer a learner", to)
	case health[to].State == liveness.Suspected:
		return fmt.Sprintf("%s is suspected: %s", to, health[to].Reason)
	}
	return ineligibleReason(m, to)
}

// cancelReasonOfRemoval is cancelReason for a move that only removes a replica.
func cancelReasonOfRemoval(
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

// ineligibleReason returns the reason why a node should be given neither a replica nor a primary role, or "".
func ineligibleReason(m *partition.Map, id partition.NodeID) string {
	n, known := m.Node(id)
	if !known {
		return fmt.Sprintf("%s was removed", id)
	}
	if n.Membership != partition.Active {
		return fmt.Sprintf("%s is %v", id, n.Membership)
	}
	return ""
}

// countOtherReplicas is like countActiveReplicas, but excludes the replica on the given node.
func countOtherReplicas(m *partition.Map, c *partition.Configuration, node partition.NodeID, health NodeHealth) int {
	count := countActiveReplicas(m, c, health)
	isUsable := c.InSync(node) || (c.IsLearner(node) && !health[node].HasNoSpaceFor(c.ID))
	if isUsable && ineligibleReason(m, node) == "" {
		count--
	}
	return count
}

// countActiveReplicas counts a partition's replicas on active nodes: those in sync, and learners
// on disks with free space.
func countActiveReplicas(m *partition.Map, c *partition.Configuration, health NodeHealth) (count int) {
	for _, r := range c.Replicas {
		if ineligibleReason(m, r.Node) == "" {
			count++
		}
	}
	for _, r := range c.Learners {
		if ineligibleReason(m, r.Node) == "" && !health[r.Node].HasNoSpaceFor(c.ID) {
			count++
		}
	}
	return count
}

// isStuck reports whether a move has made no progress for stuckAfter, or its target's disk
// is full.
func (r *Rebalancer) isStuck(v *partition.Move, health NodeHealth) bool {
	return health[v.To].DiskFull || r.stalls.withoutProgress(v) >= stuckAfter
}

// StuckMoves returns the reason for each stuck move, by partition; nil if there is none.
func (r *Rebalancer) StuckMoves(m *partition.Map, health NodeHealth) map[partition.ID]string {
	var stuck map[partition.ID]string
	for i := range m.Moves {
		v := &m.Moves[i]
		if !r.isStuck(v, health) {
			continue
		}

		if stuck == nil {
			stuck = map[partition.ID]string{}
		}
		stuck[v.Partition] = fmt.Sprintf("no progress for %v", r.stalls.withoutProgress(v).Round(time.Second))
		if health[v.To].DiskFull {
			stuck[v.Partition] = fmt.Sprintf("the disk of %s is full", v.To)
		}
	}
	return stuck
}

// stuckReason returns the reason to cancel a move that could in principle still be completed, or "".
func (r *Rebalancer) stuckReason(
	m *partition.Map, c *partition.Configuration, v *partition.Move, health NodeHealth,
) string {
	switch {
	case isCopying(c, v) && health[v.To].DiskFull:
		return fmt.Sprintf("the disk of %s is full", v.To)
	case isCopying(c, v) && health[v.To].HasNoSpaceFor(c.ID):
		return fmt.Sprintf("the copy does not fit on the disk of %s", v.To)
	case r.stalls.withoutAnyProgress(c, v) >= cancelAfter:
		return fmt.Sprintf("no progress for %v", cancelAfter)
	case !r.isStuck(v, health):
		return ""
	case v.Primary == "" && health[c.Primary].DiskFull:
		return fmt.Sprintf("it is stuck, and the disk of %s is full: another replica must become primary first",
			c.Primary)
	case lacksOtherReplica(m, c, v, health):
		return "it is stuck, and the partition lacks another replica, which must be added first"
	}
	return ""
}

// lacksOtherReplica reports whether a partition will still be short of replicas after the move of an
// in-sync replica. That move blocks the repair, because a partition allows only one move at a time.
func lacksOtherReplica(m *partition.Map, c *partition.Configuration, v *partition.Move, health NodeHealth) bool {
	if v.To == "" || !c.InSync(v.From) {
		return false // the move is itself the repair
	}

	replicas := countActiveReplicas(m, c, health)
	if ineligibleReason(m, v.From) == "" {
		replicas--
	}
	return replicas < m.Settings.ReplicationFactor
}

// maxTickTime caps the time that is counted between two ticks. Ticks are at most 100 ms apart, so
// a longer gap means that the process was paused.
const maxTickTime = time.Second

// stalls measures how long each move has made no progress. A node receives its copies one
// after the other, so a move is not stuck while another copy on the same node makes progress.
type stalls struct {
	// watchedTime is the time for which moves were watched. It does not advance while the
	// process is paused, because other processes may have been paused too.
	watchedTime time.Duration
	lastTick    time.Duration // the clock's reading at the last tick
	elapsed     time.Duration // what the last tick added to watchedTime

	// The times below are values of watchedTime.
	moves        map[moveID]moveProgress
	lastReceived map[partition.NodeID]time.Duration // the last progress of a copy to the node
	lastSent     map[partition.NodeID]time.Duration // the last progress of a copy from the node
}

func newStalls() stalls {
	return stalls{lastReceived: map[partition.NodeID]time.Duration{}, lastSent: map[partition.NodeID]time.Duration{}}
}

// moveProgress records how far a move has come, and when it got there.
type moveProgress struct {
	epoch   partition.Epoch
	entries uint64
	bytes   int64
	since   time.Duration
}

// advance adds the time since the last tick to watchedTime.
func (s *stalls) advance(now time.Duration) {
	s.elapsed = min(now-s.lastTick, maxTickTime)
	s.watchedTime += s.elapsed
	s.lastTick = now
}

// observe records the progress of all moves. Time counts against a copy only while its node is
// live. A coordinator that was cut off from the nodes does not know their progress, and must not
// cancel their copies when it becomes the leader.
func (s *stalls) observe(m *partition.Map, health NodeHealth) {
	moves := make(map[moveID]moveProgress, len(m.Moves))
	for i := range m.Moves {
		v := &m.Moves[i]
		c, placed := m.Partition(v.Partition)
		if !placed {
			continue
		}

		current := moveProgress{epoch: c.Epoch}
		for _, l := range health[v.To].Learners {
			if l.Partition == v.Partition {
				current.entries = l.DurableSequence
				current.bytes = l.CopiedBytes
			}
		}

		id := moveID{v.Partition, v.StartVersion}
		previous, known := s.moves[id]
		current.since = previous.since
		switch {
		case !known || current != previous:
			current.since = s.watchedTime
			s.lastReceived[v.To] = s.watchedTime
			s.lastSent[c.Primary] = s.watchedTime
		case v.To != "" && health[v.To].State != liveness.Live:
			current.since += s.elapsed
		}
		moves[id] = current
	}
	s.moves = moves
}

// withoutProgress returns how long neither the move nor another copy to its target has made
// progress.
func (s *stalls) withoutProgress(v *partition.Move) time.Duration {
	p, known := s.moves[moveID{v.Partition, v.StartVersion}]
	if !known {
		return 0
	}
	return s.watchedTime - max(p.since, s.lastReceived[v.To])
}

// withoutAnyProgress is withoutProgress, but copies from the partition's primary to other nodes
// count as progress too.
func (s *stalls) withoutAnyProgress(c *partition.Configuration, v *partition.Move) time.Duration {
	return min(s.withoutProgress(v), s.watchedTime-s.lastSent[c.Primary])
}
