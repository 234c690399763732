package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// The state machine does no I/O, so it hands noteworthy events to its driver instead of logging them. Observations only
// inform operators: the protocol remains correct if the driver drops them.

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
)

// Observation is something that a replica or its executor group has noticed. The driver counts and logs it.
type Observation struct {
	Kind        ObservationKind
	Partition   partition.ID
	Sequence    uint64
	HashCount   int              // HashesEqual, HashesDiffer: how many replicas replied
	CorruptNode partition.NodeID // HashesDiffer: the replica to be replaced, if any
	Reason      string           // CorruptReplica, LearnerPaused
	Sender      partition.NodeID // InvalidEntries
	Learner     partition.NodeID // LearnerPaused
	Pause       time.Duration    // LearnerPaused, HoldEnded
	Slow        partition.NodeID // SlowNode
	AckTime     time.Duration    // SlowNode: how long the node takes to write entries to disk
}

func (r *replica) report(o Observation) {
	r.group.out.Observations = append(r.group.out.Observations, o)
}

func (r *replica) reportInvalidEntries(from Peer, m *Message) {
	r.report(Observation{Kind: InvalidEntries, Partition: r.id, Sequence: m.Previous.Sequence, Sender: from.Node})
}
