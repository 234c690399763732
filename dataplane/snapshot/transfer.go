package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/transport"
)

// transfer is the sender's side of one snapshot. One goroutine at a time uses it.
type transfer struct {
	request  replica.SnapshotRequest
	snapshot *storage.Snapshot // nil before open
	meta     replica.SnapshotMeta

	part      []byte // the latest
	parts     uint64 // encoded so far, the latest included
	isLast    bool   // the latest part is partEnd
	delivered bool   // the receiver has the latest part, although its answer was lost

	// Failures since the latest part was encoded.
	breaks int // of the connection
	stops  int // of any kind
}

func (t *transfer) id() transferID {
	return transferID{partition: t.request.Partition, number: t.request.ID}
}

// open opens the snapshot, and encodes the first part.
func (t *transfer) open(source Source) (err error) {
	if t.snapshot, err = source.Snapshot(t.request.Partition); err != nil {
		return err
	}
	t.meta = replica.SnapshotMeta{
		Partition: t.request.Partition, Epoch: t.request.Epoch, ID: t.request.ID,
		Lineage: t.snapshot.Lineage, Applied: t.snapshot.Applied, EstimatedBytes: t.snapshot.EstimatedBytes,
	}
	t.part, t.parts = t.metaPart(partBegin), 1
	return nil
}

// metaPart encodes a part with the metadata: partBegin or partResume.
func (t *transfer) metaPart(kind partKind) []byte {
	return appendMeta(appendPart(nil, kind, t.id()), &t.meta)
}

// next encodes the next part: a chunk, or the end. The throttle counts a chunk before its compression,
// because the throttle also protects the receiver's disk.
func (t *transfer) next(ctx context.Context, c *Compressor, throttle *Throttle) error {
	chunk, err := t.snapshot.Next()
	switch {
	case errors.Is(err, io.EOF):
		t.part, t.isLast = appendPart(t.part[:0], partEnd, t.id()), true
	case err != nil:
		return fmt.Errorf("read: %w", err)
	default:
		if err := throttle.wait(ctx, len(chunk)); err != nil {
			return err
		}
		t.part = c.compress(appendPart(t.part[:0], partChunk, t.id()), chunk)
	}
	t.parts++
	t.breaks, t.stops, t.delivered = 0, 0, false
	return nil
}

// countStop counts a failure to send the latest part, and reports whether the transfer may resume.
func (t *transfer) countStop(err error) (mayResume bool) {
	if errors.Is(err, transport.ErrBroken) || errors.Is(err, transport.ErrBacklog) {
		t.breaks++
	}
	t.stops++
	return t.parts > 1 && t.breaks <= maxBreaks && t.stops <= maxStops && (isConnectionError(err) || errors.Is(err, errUnknown))
}

// isConnectionError reports whether a part failed only because of the connection: it is down, or
// too many bytes wait for it.
func isConnectionError(err error) bool {
	return errors.Is(err, errNoLink) || errors.Is(err, transport.ErrDown) || errors.Is(err, transport.ErrBroken) || errors.Is(err, transport.ErrBacklog)
}

// resumeAt prepares the transfer for a receiver that has the given number of parts. That is all
// parts, if only an answer was lost, or all but the latest.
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

// isComplete reports whether the receiver has the last part.
func (t *transfer) isComplete() bool { return t.isLast && t.delivered }

// close closes the snapshot. It may be called more than once.
func (t *transfer) close() {
	if t.snapshot != nil {
		_ = t.snapshot.Close() // it was only read
	}
}
