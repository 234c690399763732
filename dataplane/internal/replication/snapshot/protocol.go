// Package snapshot sends the state of a partition to learners on other nodes, and receives it
// there. Package dataplane creates one Sender and one Receiver for each node. Both reach replicas,
// storage and connections only through the interfaces in their configurations.
//
// The package decides neither when a learner needs a snapshot, nor whether the learner may use the
// snapshot: package replica does. DESIGN.md describes the protocol between sender and receiver.
package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// partKind is the kind of a part. Each part is one request from the sender to the receiver.
type partKind uint8

const (
	partBegin partKind = iota + 1 // the metadata
	partChunk
	partEnd
	partResume // the sender asks how many parts have arrived
	partAbort  // the sender has stopped, and does not wait for a reply
)

// resumeTimeout is how long both sides keep a transfer without a connection. Meanwhile the primary
// keeps the log entries after the snapshot.
const resumeTimeout = 10 * time.Second

// idleTimeout is how long a receiver waits for the next part while the connection lasts, in case
// the sender stopped without an abort. At the lowest throttle, 1 KiB/s, a value of 8 MiB takes 2.3
// hours, and the sender may serve other learners first.
const idleTimeout = 6 * time.Hour

// The first byte of a reply is one of these codes. replyFailed is followed by an error text, and replyResumeAt by the
// number of parts received.
const (
	replyOK         = 1
	replyUnwanted   = 2 // the learner cannot use the snapshot
	replyFailed     = 3
	replyResumeAt   = 4
	replyNoTransfer = 5 // the receiver has no such transfer on this connection
	replyNoSpace    = 6
)

var (
	errUnwanted   = errors.New("the learner does not need the snapshot")
	errIdle       = errors.New("the sender stopped sending")
	errAborted    = errors.New("the sender aborted the transfer")
	errRejected   = errors.New("the receiver rejected a part")
	errMalformed  = errors.New("malformed")
	errNoTransfer = errors.New("the receiver has no such transfer")
	errEnded      = errors.New("the receiver ended the transfer: " +
		"a newer one began, its connection did not come back, or the node is closing")
	errTooMany = errors.New("the node is already receiving too many snapshots")
	errNoSpace = errors.New("the snapshot does not fit on the disk")
	errNoLink  = errors.New("no connection")
	errClosing = errors.New("the node is closing")
)

// transferID identifies a transfer among the transfers of one incarnation of a sender.
type transferID struct {
	partition partition.ID
	number    uint64 // replica.SnapshotRequest.ID
}

// appendPartHeader appends the header of a part.
func appendPartHeader(b []byte, kind partKind, id transferID) []byte {
	w := codec.Walker{Out: b}
	walkPartHeader(&w, &kind, &id)
	return w.Out
}

// decodePart decodes the header of a part, and returns its body.
func decodePart(b []byte) (kind partKind, id transferID, body []byte, err error) {
	var w codec.Walker
	w.Decode("snapshot part", errMalformed, b)
	walkPartHeader(&w, &kind, &id)
	return kind, id, w.Rest(), w.Err()
}

func walkPartHeader(w *codec.Walker, kind *partKind, id *transferID) {
	codec.Uint(w, kind, "kind")
	w.Check(*kind >= partBegin && *kind <= partAbort, "kind")
	codec.Fixed32(w, &id.partition, "partition")
	codec.Fixed64(w, &id.number, "number")
}

func appendMeta(b []byte, m *replica.SnapshotMeta) []byte {
	w := codec.Walker{Out: b}
	walkMeta(&w, m)
	return w.Out
}

func decodeMeta(id transferID, b []byte) (replica.SnapshotMeta, error) {
	var w codec.Walker
	w.Decode("snapshot metadata", errMalformed, b)
	m := replica.SnapshotMeta{Partition: id.partition, ID: id.number}
	walkMeta(&w, &m)
	return m, w.End()
}

func walkMeta(w *codec.Walker, m *replica.SnapshotMeta) {
	codec.Uint(w, &m.Epoch, "epoch")
	codec.Fixed32(w, &m.Lineage, "lineage")
	codec.Uint(w, &m.Applied.Sequence, "sequence")
	codec.Uint(w, &m.Applied.Epoch, "epoch")
	codec.Int(w, &m.EstimatedBytes, "size")
}

// encodeReply encodes the result of a part.
func encodeReply(err error) []byte {
	switch {
	case err == nil:
		return []byte{replyOK}
	case errors.Is(err, errUnwanted):
		return []byte{replyUnwanted}
	case errors.Is(err, errNoTransfer):
		return []byte{replyNoTransfer}
	case errors.Is(err, errNoSpace):
		return []byte{replyNoSpace}
	}
	return append([]byte{replyFailed}, err.Error()...)
}

func decodeReply(b []byte) error {
	if len(b) > 0 && b[0] == replyFailed {
		return fmt.Errorf("%w: %s", errRejected, b[1:])
	}

	if len(b) == 1 {
		switch b[0] {
		case replyOK:
			return nil
		case replyUnwanted:
			return errUnwanted
		case replyNoTransfer:
			return errNoTransfer
		case replyNoSpace:
			return errNoSpace
		}
	}
	return fmt.Errorf("snapshot reply: %w", errMalformed)
}

// encodeResumeReply encodes the reply to a partResume.
func encodeResumeReply(received uint64) []byte {
	return binary.LittleEndian.AppendUint64([]byte{replyResumeAt}, received)
}

func decodeResumeReply(b []byte) (received uint64, err error) {
	const size = 1 + 8 // the code and a uint64
	if len(b) == size && b[0] == replyResumeAt {
		return binary.LittleEndian.Uint64(b[1:]), nil
	}
	if err := decodeReply(b); err != nil {
		return 0, err
	}
	return 0, fmt.Errorf("snapshot reply: %w", errMalformed) // replyOK does not answer a partResume
}

// Counter counts the transfers of a node.
type Counter interface {
	// CountSnapshot counts a transfer that has ended, or whose outcome is "resumed". The direction is "in" or "out".
	CountSnapshot(direction, outcome string)
}

// outcomeOf returns the metrics label for the end of a transfer.
func outcomeOf(err error) string {
	switch {
	case err == nil:
		return "done"
	case errors.Is(err, errUnwanted):
		return "unwanted"
	}
	return "failed"
}
