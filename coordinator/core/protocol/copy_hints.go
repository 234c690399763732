package protocol

import (
	"github.com/holdfast-io/holdfast/partition"
)

// CopyHints are messages between a learner and its primary about copying partitions to
// the learner. Any coordinator forwards them, but only if it is connected to the recipient.
// Because hints may be lost, late or duplicated, the learner resends its hints until the map
// shows the outcome.
type CopyHints struct {
	From, To NodeIncarnation
	List     []CopyHint
}

// CopyHintKind is the step of a copy that a hint announces.
type CopyHintKind uint8

const (
	// CopyRequested comes from a learner that is waiting for permission to copy the partition.
	// Sequence names the copy that it is making, if any.
	CopyRequested CopyHintKind = iota + 1
	// CopyOpened comes from the primary. It promises that all writes from Sequence on are sent to
	// the learner, and that every earlier write has finished.
	CopyOpened
	// CopyFinished comes from a learner that has finished the copy that Sequence names.
	CopyFinished
)

// CopyHint is a hint about one partition.
type CopyHint struct {
	Kind      CopyHintKind
	Partition partition.ID
	Epoch     partition.Epoch // the epoch in the sender's map
	Sequence  uint64          // the number that names the copy, or 0 for none
}
