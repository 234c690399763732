package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/transport"
)

// transfer is the sender's side of one snapshot, which is sent as a series of requests, called parts. open encodes the
// first part, and next replaces it after each reply. If the connection breaks, the latest part is kept, and resumeAt
// decides whether to send it again. One goroutine at a time uses a transfer.
type transfer struct {
	request  replica.SnapshotRequest
	snapshot *storage.Snapshot // set by open
	meta     replica.SnapshotMeta

	part      []byte // the latest part
	parts     uint64 // the number of encoded parts, the latest included
	isFinal   bool   // the latest part is partEnd
	delivered bool   // the latest part arrived, although its reply was lost

	// These fields count the failures since the latest part was encoded.
	breaks int // the connection broke
	stops  int // the transfer stopped for any reason
}

func (t *transfer) id() transferID {
	return transferID{partition: t.request.Partition, number: t.request.ID}
}

func (t *transfer) hasBegun() bool { return t.parts > 0 }

// open opens the snapshot, and encodes the first part.
func (t *transfer) open(source Source) (err error) {
	if t.snapshot, err = source.Snapshot(t.request.Partition); err != nil {
		return err
	}

	t.meta = replica.SnapshotMeta{
		Partition:      t.request.Partition,
		Epoch:          t.request.Epoch,
		ID:             t.request.ID,
		Lineage:        t.snapshot.Lineage,
		Applied:        t.snapshot.Applied,
		EstimatedBytes: t.snapshot.EstimatedBytes,
	}
	t.part = t.metaPart(partBegin)
	t.parts = 1
	return nil
}

// metaPart encodes a part with the metadata: partBegin or partResume.
func (t *transfer) metaPart(kind partKind) []byte {
	return appendMeta(appendPartHeader(nil, kind, t.id()), &t.meta)
}

// next encodes the next part: a chunk, or the end. The throttle counts a chunk before its compression,
// because the throttle also protects the receiver's disk.
func (t *transfer) next(ctx context.Context, c *Compressor, throttle *Throttle) error {
	if cap(t.part) > largeChunk {
		t.part = nil // a connection may still share the buffer
	}

	chunk, err := t.snapshot.Next()
	switch {
	case errors.Is(err, io.EOF):
		t.part = appendPartHeader(t.part[:0], partEnd, t.id())
		t.isFinal = true
	case err != nil:
		return fmt.Errorf("read: %w", err)
	default:
		if err := throttle.wait(ctx, len(chunk)); err != nil {
			return err
		}
		header := appendPartHeader(t.part[:0], partChunk, t.id())
		t.part = c.compress(header, chunk)
	}

	t.parts++
	t.breaks = 0
	t.stops = 0
	t.delivered = false
	return nil
}

// countStop counts a failure to send the latest part.
func (t *transfer) countStop(err error) {
	if errors.Is(err, transport.ErrBroken) || errors.Is(err, transport.ErrBacklog) {
		t.breaks++
	}
	t.stops++
}

// mayResume reports whether the transfer may continue after err has stopped it.
func (t *transfer) mayResume(err error) bool {
	isAccepted := t.parts > 1 // the receiver has acknowledged partBegin
	isTransient := isConnectionError(err) || errors.Is(err, errNoTransfer)
	hasTriesLeft := t.breaks <= maxBreaks && t.stops <= maxStops
	return isAccepted && hasTriesLeft && isTransient
}

// isConnectionError reports whether a part failed only because the connection is down or congested.
func isConnectionError(err error) bool {
	isDown := errors.Is(err, errNoLink) || errors.Is(err, transport.ErrDown) || errors.Is(err, transport.ErrBroken)
	return isDown || errors.Is(err, transport.ErrBacklog)
}

// resumeAt prepares the transfer to continue after the given number of received parts. That number covers all parts if
// only a reply was lost, and otherwise all but the latest.
func (t *transfer) resumeAt(received uint64) error {
	switch received {
	case t.parts:
		t.delivered = true
	case t.parts - 1:
		t.delivered = false
	default:
		return fmt.Errorf("%w: the receiver has %d parts, want %d or %d", errMalformed, received, t.parts-1, t.parts)
	}
	return nil
}

// isComplete reports whether the last part was delivered.
func (t *transfer) isComplete() bool { return t.isFinal && t.delivered }

// close closes the snapshot. It may be called more than once.
func (t *transfer) close() {
	if t.snapshot != nil {
		_ = t.snapshot.Close() // the snapshot was only read
	}
}
