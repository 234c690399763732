package snapshot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

const (
	// maxSenders is how many snapshots a node sends at the same time. Other requests wait.
	maxSenders = 2
	// maxResumed is how many more snapshots a node may send after a reconnect, so that a resumed transfer does
	// not wait for transfers that began in the meantime.
	maxResumed = 2
	// partTimeout is how long the reply to a part may take. The receiver writes and syncs the whole
	// partition before it replies to the last part.
	partTimeout = time.Minute
	// partsPerCheck is the number of parts, of about 64 KiB, after which the sender checks whether the
	// snapshot is still wanted.
	partsPerCheck = 16
	// maxBreaks is how often the connection may break at one part. If only small messages get through,
	// the transfer would never end, and the primary would keep the log for it.
	maxBreaks = 3
	// maxStops is how often a transfer may stop at one part for any reason.
	maxStops = 20
)

// SenderConfig contains the parts of a node that a Sender uses.
type SenderConfig struct {
	Primaries  Primaries
	Source     Source
	Links      Links
	Counter    Counter
	Compressor *Compressor
	Throttle   *Throttle
	Logger     *slog.Logger
}

// Primaries are the replicas on this node that request snapshots.
type Primaries interface {
	// StartSnapshotSend reports whether a request is still valid. If so, the primary keeps the log for
	// the learner from now on.
	StartSnapshotSend(r replica.SnapshotRequest) bool
	// IsSnapshotSendActive reports whether a snapshot that is being sent is still wanted.
	IsSnapshotSendActive(r replica.SnapshotRequest) bool
	// FinishSnapshotSend is called once for each request. err is nil if the learner has installed the
	// snapshot.
	FinishSnapshotSend(r replica.SnapshotRequest, err error)
}

// Source is the storage that snapshots are read from.
type Source interface {
	Snapshot(id partition.ID) (*storage.Snapshot, error)
}

// Links are the connections to other nodes.
type Links interface {
	// Get returns nil if the node is not in the map.
	Get(node partition.NodeID, c peer.Class) transport.Link
}

// Sender sends snapshots to learners, at the request of the learners' primaries. Up to maxSenders workers
// send one snapshot each. Methods are safe for concurrent use.
type Sender struct {
	SenderConfig
	ctx        context.Context
	goroutines sync.WaitGroup

	mu      sync.Mutex
	waiting []*transfer // interrupted transfers come before new transfers
	workers int
}

// NewSender returns a sender that works until ctx is done.
func NewSender(ctx context.Context, c SenderConfig) *Sender {
	return &Sender{SenderConfig: c, ctx: ctx}
}

// Send queues a request. It does not block.
func (s *Sender) Send(r replica.SnapshotRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting = append(s.waiting, &transfer{request: r})
	s.startWorker()
}

// Wait waits until all goroutines of the sender have exited. The sender's context must have been cancelled before.
func (s *Sender) Wait() { s.goroutines.Wait() }

// maxWorkers returns how many workers there may be for the next transfer. The caller holds mu.
func (s *Sender) maxWorkers() int {
	if len(s.waiting) > 0 && s.waiting[0].parts > 0 {
		return maxSenders + maxResumed
	}
	return maxSenders
}

// startWorker starts another worker if the limit allows it. The caller holds mu.
func (s *Sender) startWorker() {
	if s.workers < s.maxWorkers() && s.ctx.Err() == nil {
		s.workers++
		s.goroutines.Go(s.work)
	}
}

// work sends snapshots until the queue is empty.
func (s *Sender) work() {
	for {
		s.mu.Lock()
		if len(s.waiting) == 0 || s.ctx.Err() != nil || s.workers > s.maxWorkers() {
			s.workers--
			s.mu.Unlock()
			return // if ctx is done, storage closes the snapshots that are open
		}
		t := s.waiting[0]
		s.waiting = s.waiting[1:]
		s.mu.Unlock()

		err := s.sendParts(t)
		if t.countStop(err) {
			s.goroutines.Go(func() { s.resume(t) }) // this worker sends others in the meantime
			continue
		}
		s.finish(t, err)
	}
}

// sendParts sends the parts of a transfer, from the latest one on.
func (s *Sender) sendParts(t *transfer) error {
	link := s.Links.Get(t.request.To, peer.Bulk)
	if link == nil {
		return errNoLink
	}

	if t.snapshot == nil {
		if !s.Primaries.StartSnapshotSend(t.request) {
			return errUnwanted
		}
		if err := t.open(s.Source); err != nil {
			return err
		}
	}

	for {
		if !t.delivered {
			reply, err := s.call(link, t.part)
			if err != nil {
				return err
			}
			if err := decodeReply(reply); err != nil {
				return err
			}
		}
		if t.isLast {
			return nil
		}

		if t.parts%partsPerCheck == 0 && !s.Primaries.IsSnapshotSendActive(t.request) {
			return errUnwanted
		}
		if err := t.next(s.ctx, s.Compressor, s.Throttle); err != nil {
			return err
		}
	}
}

// resume waits for another connection, and asks for the number of received parts. Then resume queues
// the transfer: after transfers that resumed earlier, and before transfers that have not begun.
func (s *Sender) resume(t *transfer) {
	received, err := backoff.Retry(s.ctx, func() (uint64, error) {
		received, err := s.queryReceived(t)
		if err != nil && !isConnectionError(err) {
			err = backoff.Permanent(err)
		}
		return received, err
	}, backoff.WithBackOff(newResumeBackOff()), backoff.WithMaxElapsedTime(resumeTimeout))
	if err == nil {
		err = t.resumeAt(received)
	}
	if err != nil || t.isComplete() {
		s.finish(t, err)
		return
	}

	s.Counter.CountSnapshot("out", "resumed")
	s.mu.Lock()
	defer s.mu.Unlock()
	at := slices.IndexFunc(s.waiting, func(other *transfer) bool { return other.parts == 0 })
	if at < 0 {
		at = len(s.waiting)
	}
	s.waiting = slices.Insert(s.waiting, at, t)
	s.startWorker()
}

func newResumeBackOff() backoff.BackOff {
	return &backoff.ExponentialBackOff{
		InitialInterval:     50 * time.Millisecond,
		RandomizationFactor: 0.5,
		Multiplier:          1.5,
		MaxInterval:         time.Second,
	}
}

// queryReceived asks the receiver how many parts of a transfer have arrived.
func (s *Sender) queryReceived(t *transfer) (uint64, error) {
	link := s.Links.Get(t.request.To, peer.Bulk)
	if link == nil {
		return 0, errNoLink
	}
	reply, err := s.call(link, t.metaPart(partResume))
	if err != nil {
		return 0, err
	}
	return decodeResumeReply(reply)
}

// call sends one part, and waits for its reply.
func (s *Sender) call(link transport.Link, body []byte) ([]byte, error) {
	type result struct {
		reply []byte
		err   error
	}
	replied := make(chan result, 1)
	done := func(reply []byte, err error) {
		replied <- result{bytes.Clone(reply), err} // reply is valid only during this call
	}

	if len(body) > largeChunk {
		link.CallShared(nil, []transport.Shared{{Bytes: body}}, partTimeout, done)
	} else {
		link.Call(body, partTimeout, done)
	}

	select {
	case r := <-replied:
		return r.reply, r.err
	case <-s.ctx.Done():
		return nil, fmt.Errorf("%w: %w", errClosing, s.ctx.Err())
	}
}

// finish ends a transfer. If the transfer failed, finish asks the receiver to delete the received parts.
func (s *Sender) finish(t *transfer, err error) {
	t.close()
	if link := s.Links.Get(t.request.To, peer.Bulk); err != nil && t.parts > 0 && link != nil {
		link.Call(appendPart(nil, partAbort, t.id()), partTimeout, func([]byte, error) {})
	}

	if err != nil {
		err = fmt.Errorf("snapshot of %v: %w", t.request.Partition, err)
	}
	s.logFailure(t.request, err)
	s.Counter.CountSnapshot("out", outcomeOf(err))
	s.Primaries.FinishSnapshotSend(t.request, err)
}

// logFailure logs a broken connection only at debug level, because such breaks are normal. The same holds for a
// lack of space, which the status reports.
func (s *Sender) logFailure(r replica.SnapshotRequest, err error) {
	level := slog.LevelWarn
	switch {
	case err == nil, errors.Is(err, errUnwanted), errors.Is(err, context.Canceled):
		return
	case isConnectionError(err), errors.Is(err, errNoSpace):
		level = slog.LevelDebug
	}
	s.Logger.Log(s.ctx, level, "snapshot not sent; the primary will probe the learner again",
		slog.String("partition", r.Partition.String()), slog.String("node", string(r.To)), slog.Any("err", err))
}

// transfer is the sender's side of one snapshot. One goroutine at a time uses it.
type transfer struct {
	request  replica.SnapshotRequest
	snapshot *storage.Snapshot // set by open
	meta     replica.SnapshotMeta

	part      []byte // the latest part
	parts     uint64 // the number of encoded parts, the latest included
	isLast    bool   // the latest part is partEnd
	delivered bool   // the latest part arrived, although its reply was lost

	// These fields count the failures since the latest part was encoded.
	breaks int // the connection broke
	stops  int // the transfer stopped for any reason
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
	return appendMeta(appendPart(nil, kind, t.id()), &t.meta)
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
		t.part = appendPart(t.part[:0], partEnd, t.id())
		t.isLast = true
	case err != nil:
		return fmt.Errorf("read: %w", err)
	default:
		if err := throttle.wait(ctx, len(chunk)); err != nil {
			return err
		}
		t.part = c.compress(appendPart(t.part[:0], partChunk, t.id()), chunk)
	}

	t.parts++
	t.breaks = 0
	t.stops = 0
	t.delivered = false
	return nil
}

// countStop counts a failure to send the latest part, and reports whether the transfer may resume.
func (t *transfer) countStop(err error) (mayResume bool) {
	if errors.Is(err, transport.ErrBroken) || errors.Is(err, transport.ErrBacklog) {
		t.breaks++
	}
	t.stops++

	isTransient := isConnectionError(err) || errors.Is(err, errUnknown)
	hasTriesLeft := t.breaks <= maxBreaks && t.stops <= maxStops
	return t.parts > 1 && hasTriesLeft && isTransient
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
func (t *transfer) isComplete() bool { return t.isLast && t.delivered }

// close closes the snapshot. It may be called more than once.
func (t *transfer) close() {
	if t.snapshot != nil {
		_ = t.snapshot.Close() // the snapshot was only read
	}
}
