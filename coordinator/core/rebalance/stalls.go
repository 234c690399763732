package rebalance

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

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
	position movePosition
	since    time.Duration
}

// movePosition is how far a move has come. Any change of it counts as progress.
type movePosition struct {
	epoch   partition.Epoch
	entries uint64
	bytes   int64
}

// positionOf returns a move's position, according to its partition's configuration and the heartbeat of its target.
func positionOf(c *partition.Configuration, move *partition.Move, health NodeHealth) movePosition {
	position := movePosition{epoch: c.Epoch}
	for _, l := range health[move.To].Learners {
		if l.Partition == move.Partition {
			position.entries = l.DurableSequence
			position.bytes = l.CopiedBytes
		}
	}
	return position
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
		move := &m.Moves[i]
		c, placed := m.Partition(move.Partition)
		if !placed {
			continue
		}

		id := moveID{move.Partition, move.StartVersion}
		position := positionOf(c, move, health)
		progress, known := s.moves[id]
		switch {
		case !known || position != progress.position:
			progress = moveProgress{position: position, since: s.watchedTime}
			s.lastReceived[move.To] = s.watchedTime
			s.lastSent[c.Primary] = s.watchedTime
		case move.To != "" && health[move.To].State != liveness.Live:
			progress.since += s.elapsed // this tick does not count against the copy
		}
		moves[id] = progress
	}
	s.moves = moves
}

// targetStalledFor returns how long neither the move nor another copy to its target has made progress.
func (s *stalls) targetStalledFor(move *partition.Move) time.Duration {
	p, known := s.moves[moveID{move.Partition, move.StartVersion}]
	if !known {
		return 0
	}
	return s.watchedTime - max(p.since, s.lastReceived[move.To])
}

// bothEndsStalledFor is like targetStalledFor, but copies from the partition's primary to other nodes
// count as progress too.
func (s *stalls) bothEndsStalledFor(c *partition.Configuration, move *partition.Move) time.Duration {
	return min(s.targetStalledFor(move), s.watchedTime-s.lastSent[c.Primary])
}

// isStuck reports whether a move has made no progress for stuckAfter, or its target's disk
// is full.
func (r *Rebalancer) isStuck(move *partition.Move, health NodeHealth) bool {
	return health[move.To].DiskFull || r.stalls.targetStalledFor(move) >= stuckAfter
}

// StuckMoves returns the reason for each stuck move, by partition; nil if there is none.
func (r *Rebalancer) StuckMoves(m *partition.Map, health NodeHealth) map[partition.ID]string {
	var stuck map[partition.ID]string
	for i := range m.Moves {
		move := &m.Moves[i]
		if !r.isStuck(move, health) {
			continue
		}

		if stuck == nil {
			stuck = map[partition.ID]string{}
		}
		if health[move.To].DiskFull {
			stuck[move.Partition] = fmt.Sprintf("the disk of %s is full", move.To)
		} else {
			stalledFor := r.stalls.targetStalledFor(move)
			stuck[move.Partition] = fmt.Sprintf("no progress for %v", stalledFor.Round(time.Second))
		}
	}
	return stuck
}

// whyStopWaiting returns the reason to cancel a move that could still be completed, or "" to keep waiting.
func (r *Rebalancer) whyStopWaiting(
	m *partition.Map, c *partition.Configuration, move *partition.Move, health NodeHealth,
) string {
	switch {
	case isCopying(c, move) && health[move.To].DiskFull:
		return fmt.Sprintf("the disk of %s is full", move.To)
	case isCopying(c, move) && health[move.To].HasNoSpaceFor(c.ID):
		return fmt.Sprintf("the copy does not fit on the disk of %s", move.To)
	case r.stalls.bothEndsStalledFor(c, move) >= cancelAfter:
		return fmt.Sprintf("no progress for %v", cancelAfter)
	case isHandover(move) && len(c.Replicas) < c.MinInSync && r.stalls.targetStalledFor(move) >= cancelHandoverAfter:
		// A primary hands over only after its own takeover, which requires a commit.
		return "the partition rejects writes, and its primary does not hand over"
	case !r.isStuck(move, health):
		return ""
	case !isHandover(move) && health[c.Primary].DiskFull:
		return fmt.Sprintf("it is stuck, and the disk of %s is full: another replica must become primary first",
			c.Primary)
	case lacksOtherReplica(m, c, move, health):
		return "it is stuck, and the partition lacks another replica, which must be added first"
	}
	return ""
}

// lacksOtherReplica reports whether a partition will still be short of replicas after the move of an
// in-sync replica. That move blocks the repair, because a partition allows only one move at a time.
func lacksOtherReplica(m *partition.Map, c *partition.Configuration, move *partition.Move, health NodeHealth) bool {
	if move.To == "" || !c.InSync(move.From) {
		return false // the move is itself the repair
	}

	replicas := countActiveReplicas(m, c, health)
	if isActive(m, move.From) {
		replicas--
	}
	return replicas < m.Settings.ReplicationFactor
}
