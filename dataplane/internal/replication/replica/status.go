package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// This file defines what an executor group reports about its replicas. Reading a status changes nothing.
//
// Most fields are for operators and metrics, but heartbeats carry some, and the coordinators act on those:
//
//   - Mark says that the replica is corrupt. It is reported only when it is on disk, so that a restart cannot bring
//     the removed replica back as healthy (C9).
//   - Unverified keeps the coordinators from removing the only complete log (T4).
//   - LogEnd is set only when the whole log is on disk, because a new lineage may begin there (T5).
//
// The state machine does no I/O, so it hands noteworthy events to its host instead of logging them. Observations only
// inform operators: the protocol remains correct if the host drops them.

// Status describes a replica for operators, metrics and invariants.
type Status struct {
	Partition partition.ID
	Epoch     partition.Epoch
	Lineage   uint32
	Role      Role
	Serving   bool // the primary serves reads and writes
	// NotServingSince is the start of a takeover that is still unfinished although enough replicas are in sync. It is
	// NoTime otherwise.
	NotServingSince Time

	Mark       partition.Mark   // the mark on disk (C9)
	MarkEpoch  partition.Epoch  // the epoch in which the coordinators may remove the copy, or zero once they did
	Unverified bool             // the log may have lost its end, and was not compared with another one yet (T4)
	WaitedFor  time.Duration    // how long an unverified log has found no other log to compare with, or 0 (T5)
	LogEnd     partition.LogEnd // the end of that waiting log

	FirstSequence  uint64 // entries up to this one are not in memory
	Last           uint64 // the end of the log
	Durable        uint64 // entries up to this one are on disk
	Committed      uint64
	KnownCommitted uint64 // the primary has committed up to here; a learner may lack these entries
	Applied        uint64
	CommitWait     CommitWait // what a primary waits for before it commits more; NoWait in other roles
	LogBytes       int        // the size of the log in memory

	QueuedOperations  int // operations that the primary cannot handle yet
	PendingOperations int // operations waiting for an entry to commit, or for the lease
	Transactions      TransactionStatus
	Learners          []LearnerStatus
}

// LearnerStatus describes the progress of a learner, as its primary sees it.
type LearnerStatus struct {
	Node             partition.NodeID
	Acked            uint64 // entries up to this one are on the learner's disk
	Last             uint64 // the end of the primary's log
	SnapshotInFlight bool   // a snapshot is requested or under way
	Promoting        bool   // the learner's addition is proposed, and commits need the learner
	RetainedBytes    int    // the size of the log that stays in memory only for this learner
	PausedUntil      Time   // the end of the learner's pause for being slower than the writes, or NoTime
}

// Status returns the status of one replica, or false if the replica does not exist or is not configured yet.
func (g *ExecutorGroup) Status(id partition.ID) (Status, bool) {
	r := g.replicas[id]
	if r == nil || r.conf == nil {
		return Status{}, false
	}
	return r.status(), true
}

// Statuses calls yield for every replica that has a configuration or a copy, in the order of partitions.
func (g *ExecutorGroup) Statuses(yield func(Status)) {
	for _, r := range g.sorted {
		if r.hasStatus() {
			yield(r.status())
		}
	}
}

// Copies calls yield for each copy on this node, in the order of partitions. Only Partition,
// Lineage, Adopted, Configuration, Mark and Verified are set.
func (g *ExecutorGroup) Copies(yield func(Copy)) {
	for _, r := range g.sorted {
		if r.hasCopy() {
			yield(Copy{
				Partition:     r.id,
				Lineage:       r.lineage,
				Adopted:       r.adopted,
				Configuration: r.adoptedConf,
				Mark:          r.markDurable,
				Verified:      !r.unverified,
			})
		}
	}
}

func (r *replica) hasStatus() bool { return r.conf != nil || r.hasCopy() }

func (r *replica) status() Status {
	s := Status{
		Partition:         r.id,
		Epoch:             r.epoch(),
		Lineage:           r.lineage,
		Role:              r.role,
		Serving:           r.role == Serving,
		Mark:              min(r.mark, r.markDurable),
		Unverified:        r.unverified,
		FirstSequence:     r.log.base.Sequence,
		Last:              r.log.last().Sequence,
		Durable:           r.durable,
		Committed:         r.committed,
		KnownCommitted:    max(r.committed, r.primaryCommit),
		Applied:           r.applied,
		LogBytes:          r.logBytes(),
		Transactions:      r.transactions.status(r.loggedNow()),
		QueuedOperations:  len(r.queue) + len(r.lockQueue.operations),
		PendingOperations: len(r.waiters) + len(r.leaseWaiters),
	}

	if r.lacksLogToCompare() {
		s.WaitedFor = r.group.now.Sub(r.group.cfg.StartedAt)
		s.LogEnd = r.logEnd()
	}
	if !r.isObsolete() {
		s.MarkEpoch = s.Epoch
	}

	isTakingOver := r.role >= Waiting && r.role < Serving
	if isTakingOver && !r.isBelowMinInSync() && !r.isDiverged() {
		s.NotServingSince = r.takeover.startedAt
	}
	if r.role >= Waiting {
		_, s.CommitWait = r.commitLimit()
	}
	if r.role.isActingPrimary() {
		for _, pr := range r.progress {
			if pr.inSync {
				continue
			}
			s.Learners = append(s.Learners, LearnerStatus{
				Node:             pr.node,
				Acked:            pr.match,
				Last:             r.log.last().Sequence,
				SnapshotInFlight: pr.state == stateSnapshot,
				Promoting:        r.mustWaitFor(pr),
				RetainedBytes:    r.bytesKeptFor(pr, r.group.now, r.group.retention()),
				PausedUntil:      pr.pace.pausedUntil,
			})
		}
	}
	return s
}

// ObservationKind identifies the subject of an Observation.
type ObservationKind uint8

const (
	// HashesEqual means that all replicas that replied to a hash check have the same hash.
	HashesEqual ObservationKind = iota + 1
	// HashesDiffer means that the hashes of these replicas differ. If CorruptNode is empty, there is no
	// majority: an operator must compare the replicas.
	HashesDiffer
	// CorruptReplica means that this node's replica has been marked as corrupt (C9).
	CorruptReplica
	// InvalidEntries means that Sender sent entries with a gap or out of order. No entry was written.
	InvalidEntries
	// LearnerPaused means that Learner was slower than the writes. The primary retries after Pause.
	LearnerPaused
	// SlowNode means that the node Slow delays writes. Partition is not set.
	SlowNode
	// HoldEnded means that a backup suspended a primary's commits for the duration Pause (B1).
	HoldEnded
	// TTLsPaused means that a new primary serves although it could not count an outage against its values' TTLs (Q6).
	TTLsPaused
)

// Observation is something that a replica or its executor group has noticed. The host counts and logs it.
type Observation struct {
	Kind        ObservationKind
	Partition   partition.ID
	Sequence    uint64
	HashCount   int              // HashesEqual, HashesDiffer: how many replicas replied
	CorruptNode partition.NodeID // HashesDiffer: the replica to be replaced, if any
	Reason      string           // CorruptReplica, LearnerPaused, TTLsPaused
	Sender      partition.NodeID // InvalidEntries
	Learner     partition.NodeID // LearnerPaused
	Pause       time.Duration    // LearnerPaused, HoldEnded
	Slow        partition.NodeID // SlowNode
	AckTime     time.Duration    // SlowNode: how long the node takes to write entries to disk
}

func (g *ExecutorGroup) report(o Observation) {
	g.out.Observations = append(g.out.Observations, o)
}
