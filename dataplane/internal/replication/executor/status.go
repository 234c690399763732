package executor

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Status describes the replicas of an executor, for heartbeats and metrics. It is immutable, and
// replaced within 100 ms of a change.
type Status struct {
	// These fields count the replicas in each role. NotServing counts primaries in a takeover.
	Serving, NotServing, Secondaries, Learners int

	LogBytes         int64  // the size of the replicas' logs in memory
	LearnerBytes     int    // the largest amount of log that a primary retains only for a learner
	Uncommitted      uint64 // the largest number of uncommitted entries in one partition
	PendingTakeovers []PendingTakeover
	CatchingUp       []mapclient.Learner // this node's learners, without the progress of their snapshots
	Corrupt          []mapclient.CorruptReplica
	Unverified       []partition.ID
	WaitingLogs      []mapclient.WaitingLog
	SlowNodes        []partition.NodeID // the nodes that delay writes, possibly with duplicates
	Transactions     []Transactions     // only primaries with locks or commit records
}

// Transactions describes the unfinished transactions of a partition.
type Transactions struct {
	Partition partition.ID
	replica.TransactionStatus
}

// PendingTakeover is a partition that this node should serve as primary, and does not serve yet.
type PendingTakeover struct {
	Partition partition.ID
	Epoch     partition.Epoch
	Since     replica.Time
}

// ticksPerStatus is the number of ticks between two updates of the status, while a replica has work. A
// heartbeat comes every 250 ms.
const ticksPerStatus = 4

// Status returns the latest status.
func (e *Executor) Status() *Status { return e.status.Load() }

// Completed returns how many operations the executor has completed.
func (e *Executor) Completed() uint64 { return e.completed.Load() }

// HeldBytes returns the memory of operations that are accepted and not completed.
func (e *Executor) HeldBytes() int64 { return e.held.Load() }

// PublishStatus updates the status. It must be called before Run, or on the executor's goroutine.
func (e *Executor) PublishStatus() {
	var s Status
	for _, group := range e.groups {
		// Quiescent replicas, which have nothing to do, are reported as totals rather than one by one.
		quiescent := group.AwakeStatuses(func(r replica.Status) { s.add(&r) })
		s.Serving += quiescent.Serving
		s.Secondaries += quiescent.Secondaries
		s.LogBytes += quiescent.LogBytes
		s.SlowNodes = append(s.SlowNodes, group.SlowNodes()...)
	}
	e.status.Store(&s)
}

// add includes one replica in the status.
func (s *Status) add(r *replica.Status) {
	s.addRole(r)
	s.addBacklog(r)
	s.addProblems(r)
}

func (s *Status) addRole(r *replica.Status) {
	switch {
	case r.Role == replica.Serving:
		s.Serving++
	case r.Role >= replica.Waiting: // any stage of a takeover
		s.NotServing++
	case r.Role == replica.Secondary:
		s.Secondaries++
	case r.Role == replica.Learner:
		s.Learners++
		s.CatchingUp = append(s.CatchingUp, mapclient.Learner{
			Partition:         r.Partition,
			Epoch:             r.Epoch,
			DurableSequence:   r.Durable,
			CommittedSequence: r.KnownCommitted,
		})
	}
}

// addBacklog includes the replica's log and its unfinished transactions.
func (s *Status) addBacklog(r *replica.Status) {
	s.LogBytes += int64(r.LogBytes)
	for i := range r.Learners {
		s.LearnerBytes = max(s.LearnerBytes, r.Learners[i].RetainedBytes)
	}

	isCommittingPrimary := r.Role >= replica.Committing
	if isCommittingPrimary && r.Last > r.Committed {
		s.Uncommitted = max(s.Uncommitted, r.Last-r.Committed)
	}
	// A new primary below min-in-sync cannot complete its takeover, but its locks already block reads.
	if isCommittingPrimary && r.Transactions.Locks+r.Transactions.CommitRecords > 0 {
		s.Transactions = append(s.Transactions, Transactions{Partition: r.Partition, TransactionStatus: r.Transactions})
	}
}

// addProblems includes what keeps the replica from serving, or casts doubt on its data.
func (s *Status) addProblems(r *replica.Status) {
	if r.NotServingSince != replica.NoTime {
		takeover := PendingTakeover{Partition: r.Partition, Epoch: r.Epoch, Since: r.NotServingSince}
		s.PendingTakeovers = append(s.PendingTakeovers, takeover)
	}

	if r.Mark != partition.Unmarked {
		corrupt := mapclient.CorruptReplica{Partition: r.Partition, Epoch: r.MarkEpoch, Mark: r.Mark}
		s.Corrupt = append(s.Corrupt, corrupt)
	}
	if r.Unverified {
		s.Unverified = append(s.Unverified, r.Partition)
	}
	if r.WaitedFor > 0 {
		waiting := mapclient.WaitingLog{Partition: r.Partition, Epoch: r.Epoch, End: r.LogEnd, For: r.WaitedFor}
		s.WaitingLogs = append(s.WaitingLogs, waiting)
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

// Corrupt returns the corrupt replicas, sorted by partition.
func (s Set) Corrupt() (corrupt []mapclient.CorruptReplica) {
	for _, e := range s {
		corrupt = append(corrupt, e.Status().Corrupt...)
	}
	slices.SortFunc(corrupt, func(a, b mapclient.CorruptReplica) int { return cmp.Compare(a.Partition, b.Partition) })
	return corrupt
}

// LogBytes returns how many bytes the logs of all replicas take in memory.
func (s Set) LogBytes() int64 {
	return Sum(s, func(status *Status) int64 { return status.LogBytes })
}

// TransactionTotals sums the locks and commit records of the primaries, and finds the age of the oldest lock.
func (s Set) TransactionTotals() (all replica.TransactionStatus) {
	for _, e := range s {
		for _, t := range e.Status().Transactions {
			all.Locks += t.Locks
			all.CommitRecords += t.CommitRecords
			all.OldestLock = max(all.OldestLock, t.OldestLock)
		}
	}
	return all
}
