package replica

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// FindingKind says what a Finding is about.
type FindingKind uint8

const (
	// HashesEqual means that all replicas that answered a hash check have the same hash.
	HashesEqual FindingKind = iota + 1
	// HashesDiffer means that they do not. If CorruptNode is empty, there is no majority, or too
	// few replicas would be left: an operator must compare them.
	HashesDiffer
	// CorruptReplica means that this node's copy is corrupt. A snapshot replaces it, if enough
	// other replicas are in sync (C9).
	CorruptReplica
	// InvalidEntries means that Sender sent entries with a gap or out of order. None was written.
	InvalidEntries
	// LearnerPaused means that Learner was slower than the writes. It is retried after Pause.
	LearnerPaused
	// SlowNode means that the node Slow delays writes. It is about no partition.
	SlowNode
)

// Finding is an observation that the driver counts and logs.
type Finding struct {
	Kind        FindingKind
	Partition   partition.ID
	Sequence    uint64
	HashCount   int              // HashesEqual, HashesDiffer: how many replicas answered
	CorruptNode partition.NodeID // HashesDiffer: the replica to be replaced; "": none
	Reason      string           // CorruptReplica, LearnerPaused
	Sender      partition.NodeID // InvalidEntries
	Learner     partition.NodeID // LearnerPaused
	Pause       time.Duration    // LearnerPaused
	Slow        partition.NodeID // SlowNode
	AckTime     time.Duration    // SlowNode: how long the node takes to write entries to disk
}

func (r *replica) report(f Finding) { r.g.out.Findings = append(r.g.out.Findings, f) }

func (r *replica) reportInvalidEntries(from Peer, m *Message) {
	r.report(Finding{Kind: InvalidEntries, Partition: r.id, Sequence: m.Previous.Sequence, Sender: from.Node})
}
