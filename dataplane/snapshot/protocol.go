// Package snapshot sends the state of a partition to learners on other nodes, and receives it
// there. Package dataplane creates one Sender and one Receiver for each node. They reach replicas,
// storage and connections only through the interfaces in their configurations.
//
// The package decides neither when a learner needs a snapshot, nor whether it may use one: package
// replica does. DESIGN.md describes the protocol between sender and receiver.
package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/codec"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// partKind is the kind of a part. Each part is one request from the sender to the receiver.
type partKind uint8

const (
	partBegin partKind = iota + 1 // the metadata
	partChunk
	partEnd
	partResume // asks how many parts the receiver has
	partAbort  // the sender has stopped, and does not wait for an answer
)

// resumeTimeout is how long both sides keep a transfer without a connection. Meanwhile the primary
// keeps the log entries after the snapshot.
const resumeTimeout = 10 * time.Second

// idleTimeout is how long a receiver waits for the next part while the connection lasts, in case
// the sender stopped without an abort. At the lowest throttle, 1 KiB/s, a value of 8 MiB takes 2.3
// hours, and the sender may serve other learners first.
const idleTimeout = 6 * time.Hour

// The first byte of an answer. After answerFailed comes an error text, after answerResumeAt the
// number of parts.
const (
	answerOK       = 1
	answerUnwanted = 2 // the learner cannot use the snapshot
	answerFailed   = 3
	answerResumeAt = 4
	answerUnknown  = 5 // no such transfer, or not on this connection
)

var (
	errUnwanted  = errors.New("the learner does not need the snapshot")
	errIdle      = errors.New("the sender stopped sending")
	errAborted   = errors.New("the sender aborted the transfer")
	errFailed    = errors.New("the receiver refused a part")
	errMalformed = errors.New("malformed")
	errUnknown   = errors.New("the receiver has no such transfer")
	errEnded     = errors.New("the receiver ended the transfer: a newer one began, its connection did not come back, or the node is closing")
	errTooMany   = errors.New("the node receives too many snapshots already")
	errDiskFull  = errors.New("the disk is nearly full; the node receives no snapshots")
	errNoLink    = errors.New("no connection")
	errClosing   = errors.New("the node is closing")
)

// transferID identifies a transfer among those of one sender's incarnation.
type transferID struct {
	partition partition.ID
	number    uint64 // replica.SnapshotRequest.ID
}

// appendPart appends the header of a part.
func appendPart(b []byte, kind partKind, id transferID) []byte {
	w := codec.Walker{Out: b}
	walkPart(&w, &kind, &id)
	return w.Out
}

// decodePart decodes the header of a part, and returns its body.
func decodePart(b []byte) (kind partKind, id transferID, body []byte, err error) {
	var w codec.Walker
	w.Decode("snapshot part", errMalformed, b)
	walkPart(&w, &kind, &id)
	return kind, id, w.Rest(), w.Err()
}

func walkPart(w *codec.Walker, kind *partKind, id *transferID) {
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

// encodeAnswer encodes the result of a part.
func encodeAnswer(err error) []byte {
	switch {
	case err == nil:
		return []byte{answerOK}
	case errors.Is(err, errUnwanted):
		return []byte{answerUnwanted}
	case errors.Is(err, errUnknown):
		return []byte{answerUnknown}
	}
	return append([]byte{answerFailed}, err.Error()...)
}

func decodeAnswer(b []byte) error {
	switch {
	case len(b) == 1 && b[0] == answerOK:
		return nil
	case len(b) == 1 && b[0] == answerUnwanted:
		return errUnwanted
	case len(b) == 1 && b[0] == answerUnknown:
		return errUnknown
	case len(b) > 0 && b[0] == answerFailed:
		return fmt.Errorf("%w: %s", errFailed, b[1:])
	}
	return fmt.Errorf("snapshot answer: %w", errMalformed)
}

// encodeResumeAnswer answers a partResume with the number of parts that the receiver has.
func encodeResumeAnswer(received uint64) []byte {
	return binary.LittleEndian.AppendUint64([]byte{answerResumeAt}, received)
}

func decodeResumeAnswer(b []byte) (received uint64, err error) {
	if len(b) == 1+8 && b[0] == answerResumeAt {
		return binary.LittleEndian.Uint64(b[1:]), nil
	}
	if err := decodeAnswer(b); err != nil {
		return 0, err
	}
	return 0, fmt.Errorf("snapshot answer: %w", errMalformed)
}

// Counter counts the transfers of a node.
type Counter interface {
	// CountSnapshot counts a transfer that has ended or "resumed". The direction is "in" or "out".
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
