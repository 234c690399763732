package snapshot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

const (
	// maxSenders is how many snapshots a node sends at the same time. Other requests wait.
	maxSenders = 2
	// maxResumed is how many more it may send if they resume after a break, so that they need not wait
	// for transfers that began in the meantime.
	maxResumed = 2
	// partTimeout is how long the answer to a part may take. Before it answers the last part, the
	// receiver writes and syncs the whole partition.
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

// SenderConfig has the parts of a node that a Sender uses.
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
	// Get returns nil if the map does not have the node.
	Get(node partition.NodeID, c peer.Class) transport.Link
}

// Sender sends snapshots to learners, as their primaries request them. Up to maxSenders workers
// send one snapshot each. Methods are safe for concurrent use.
type Sender struct {
	SenderConfig
	ctx        context.Context
	goroutines sync.WaitGroup

	mu      sync.Mutex
	waiting []*transfer // interrupted ones before new ones
	workers int
}

// NewSender returns a sender that works until ctx ends.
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

// Wait waits until all goroutines of the sender have ended. Its context must have ended before.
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

// work sends snapshots until none waits.
func (s *Sender) work() {
	for {
		s.mu.Lock()
		if len(s.waiting) == 0 || s.ctx.Err() != nil || s.workers > s.maxWorkers() {
			s.workers--
			s.mu.Unlock()
			return // if ctx has ended, storage closes the snapshots that are open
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
			if err == nil {
				err = decodeAnswer(reply)
			}
			if err != nil {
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

// resume waits for another connection, and asks the receiver how many parts it has. Then it queues
// the transfer: after those that resumed earlier, and before those that have not begun.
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
	return &backoff.ExponentialBackOff{InitialInterval: 50 * time.Millisecond, RandomizationFactor: 0.5, Multiplier: 1.5, MaxInterval: time.Second}
}

// queryReceived asks the receiver how many parts of a transfer it has.
func (s *Sender) queryReceived(t *transfer) (uint64, error) {
	link := s.Links.Get(t.request.To, peer.Bulk)
	if link == nil {
		return 0, errNoLink
	}
	reply, err := s.call(link, t.metaPart(partResume))
	if err != nil {
		return 0, err
	}
	return decodeResumeAnswer(reply)
}

// call sends one part, and waits for its answer.
func (s *Sender) call(link transport.Link, body []byte) ([]byte, error) {
	type answer struct {
		reply []byte
		err   error
	}
	answered := make(chan answer, 1)
	link.Call(body, partTimeout, func(reply []byte, err error) {
		answered <- answer{bytes.Clone(reply), err} // reply is valid only during this call
	})
	select {
	case a := <-answered:
		return a.reply, a.err
	case <-s.ctx.Done():
		return nil, fmt.Errorf("%w: %w", errClosing, s.ctx.Err())
	}
}

// finish ends a transfer. If it failed, finish asks the receiver to delete the received parts.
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

// logFailure logs a broken connection only at debug level, because it is normal.
func (s *Sender) logFailure(r replica.SnapshotRequest, err error) {
	level := slog.LevelWarn
	switch {
	case err == nil, errors.Is(err, errUnwanted), errors.Is(err, context.Canceled):
		return
	case isConnectionError(err):
		level = slog.LevelDebug
	}
	s.Logger.Log(s.ctx, level, "snapshot not sent; the primary asks the learner again what it needs",
		slog.String("partition", r.Partition.String()), slog.String("node", string(r.To)), slog.Any("err", err))
}
