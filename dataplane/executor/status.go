package executor

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Status describes the replicas of an executor, for heartbeats and metrics. It is immutable, and
// replaced every 100 ms.
type Status struct {
	// These fields count the replicas in each role. NotServing counts primaries in a takeover.
	Serving, NotServing, Secondaries, Learners int

	LogBytes         int64  // the size of the replicas' logs in memory
	LearnerBytes     int    // the most bytes of log that a primary keeps for one learner alone
	Uncommitted      uint64 // the most uncommitted entries that one partition has
	PendingTakeovers []PendingTakeover
	CatchingUp       []CatchUp
	Corrupt          []mapclient.CorruptReplica
	SlowNodes        []partition.NodeID // these nodes delay writes; the list may have duplicates
}

// PendingTakeover is a partition that this node should serve as primary, and does not serve yet.
type PendingTakeover struct {
	Partition partition.ID
	Epoch     partition.Epoch
	Since     replica.Time
}

// CatchUp is the progress of a learner on this node.
type CatchUp struct {
	Partition partition.ID
	Epoch     partition.Epoch
	Durable   uint64 // the last sequence on disk
	Committed uint64 // the last sequence known to be committed
}

// ticksPerStatus is the number of ticks between two updates of the status. A heartbeat comes every
// 250 ms.
const ticksPerStatus = 4

// Status returns the latest status.
func (e *Executor) Status() *Status { return e.status.Load() }

// Answered returns how many operations the executor has answered.
func (e *Executor) Answered() uint64 { return e.answered.Load() }

// HeldBytes returns the memory of operations that are accepted and not answered.
func (e *Executor) HeldBytes() int64 { return e.held.Load() }

func (e *Executor) publishStatus() {
	var s Status
	for _, shard := range e.shards {
		if shard == nil {
			continue
		}
		shard.Statuses(func(r replica.Status) { s.add(&r) })
		s.SlowNodes = append(s.SlowNodes, shard.SlowNodes()...)
	}
	e.status.Store(&s)
}

func (s *Status) add(r *replica.Status) {
	s.LogBytes += int64(r.LogBytes)
	switch {
	case r.Role == replica.Serving:
		s.Serving++
	case r.Role >= replica.Waiting:
		s.NotServing++
	case r.Role == replica.Secondary:
		s.Secondaries++
	case r.Role == replica.Learner:
		s.Learners++
		s.CatchingUp = append(s.CatchingUp, CatchUp{Partition: r.Partition, Epoch: r.Epoch, Durable: r.Durable, Committed: r.Committed})
	}
	if r.Role >= replica.Committing && r.Last > r.Committed {
		s.Uncommitted = max(s.Uncommitted, r.Last-r.Committed)
	}
	if r.NotServingSince != replica.NoTime {
		s.PendingTakeovers = append(s.PendingTakeovers, PendingTakeover{Partition: r.Partition, Epoch: r.Epoch, Since: r.NotServingSince})
	}
	if r.CorruptReason != "" {
		s.Corrupt = append(s.Corrupt, mapclient.CorruptReplica{Partition: r.Partition, Unusable: r.Invalid})
	}
	for i := range r.Learners {
		s.LearnerBytes = max(s.LearnerBytes, r.Learners[i].RetainedBytes)
	}
}

// Sum returns the sum of a value over the latest status of each executor.
func Sum[N int | int64](s Set, value func(*Status) N) (sum N) {
	for _, e := range s {
		sum += value(e.Status())
	}
	return sum
}

// Max returns the largest value over the latest status of each executor.
func Max[N int | uint64](s Set, value func(*Status) N) (largest N) {
	for _, e := range s {
		largest = max(largest, value(e.Status()))
	}
	return largest
}

// SlowNodes returns the nodes that this node's primaries measure as slow, sorted.
func (s Set) SlowNodes() (nodes []partition.NodeID) {
	for _, e := range s {
		nodes = append(nodes, e.Status().SlowNodes...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
