package protocol

import (
	"github.com/holdfast-io/holdfast/coordinator/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

// NodeIncarnation is one incarnation of a node.
type NodeIncarnation = liveness.NodeIncarnation

// IncarnationOf returns the incarnation that the map has for a node.
func IncarnationOf(n *partition.Node) NodeIncarnation { return liveness.IncarnationOf(n) }

// CopyHints are messages between a learner and its primary about copying partitions to
// the learner. Any coordinator forwards them to the incarnation that they are for, if
// that is connected to it. So they may be lost, late or repeated. The learner repeats its
// own until the map shows the outcome.
type CopyHints struct {
	From, To NodeIncarnation
	List     []CopyHint
}

// CopyHintKind is what a hint says.
type CopyHintKind uint8

const (
	// CopyRequested comes from a learner that waits until it may copy the partition.
	// Sequence names the copy that it is making, if any.
	CopyRequested CopyHintKind = iota + 1
	// CopyOpened comes from the primary. It sends its writes to the learner from Sequence
	// on, and every earlier write has ended.
	CopyOpened
	// CopyFinished comes from a learner that has finished the copy that Sequence names.
	CopyFinished
)

// CopyHint is a hint about one partition.
type CopyHint struct {
	Kind      CopyHintKind
	Partition partition.ID
	Epoch     partition.Epoch // in the sender's map
	Sequence  uint64          // names the copy; 0 for none
}
