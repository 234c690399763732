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
	// partTimeout is how long the reply to a part, which is one request of a transfer, may take. The receiver writes
	// and syncs the whole partition before it replies to the last part.
	partTimeout = time.Minute
	// partsPerCheck is the number of parts, of about 64 KiB, after which the sender checks whether the
	// snapshot is still wanted.
	partsPerCheck = 16
	// maxBreaks is how often the connection may break at one part. If only small messages get through,
	// the transfer would never end, and the primary would keep the log for it.
	maxBreaks = 3
	// maxStops is how often the sending of one part may fail for any reason, including a broken connection.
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

	mu      sync.Mutex  // mu guards the fields below
	waiting []*transfer // interrupted transfers come before new transfers
	workers int         // how many workers are running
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
	s.maybeStartWorker()
}

// Wait waits until all goroutines of the sender have exited. The sender's context must have been cancelled before.
func (s *Sender) Wait() { s.goroutines.Wait() }

// maxWorkers returns how many workers there may be for the next transfer. The caller holds mu.
func (s *Sender) maxWorkers() int {
	if len(s.waiting) > 0 && s.waiting[0].hasBegun() {
		return maxSenders + maxResumed
	}
	return maxSenders
}

// maybeStartWorker starts another worker if the limit allows it. The caller holds mu.
func (s *Sender) maybeStartWorker() {
	if s.workers < s.maxWorkers() && s.ctx.Err() == nil {
		s.workers++
		s.goroutines.Go(s.work)
	}
}

// work sends snapshots until the queue is empty.
func (s *Sender) work() {
	for t := s.dequeue(); t != nil; t = s.dequeue() {
		if err := s.sendParts(t); err != nil {
			s.resumeOrFail(t, err)
			continue
		}
		s.succeed(t)
	}
}

// dequeue returns a worker's next transfer. If it returns nil, the worker is no longer counted, and must exit.
func (s *Sender) dequeue() *transfer {
	s.mu.Lock()
	defer s.mu.Unlock()

	isClosing := s.ctx.Err() != nil // storage then closes the snapshots that are open
	isSurplus := s.workers > s.maxWorkers()
	if len(s.waiting) == 0 || isClosing || isSurplus {
		s.workers--
		return nil
	}

	t := s.waiting[0]
	s.waiting = s.waiting[1:]
	return t
}

// resumeOrFail handles a transfer that err has stopped.
func (s *Sender) resumeOrFail(t *transfer, err error) {
	t.countStop(err)
	if !t.mayResume(err) {
		s.fail(t, err)
		return
	}
	s.goroutines.Go(func() { s.resume(t) }) // the worker sends other snapshots in the meantime
}

// sendParts sends the remaining parts of a transfer, one at a time. It opens the snapshot if the transfer is new.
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
		if err := s.deliverPart(link, t); err != nil {
			return err
		}
		if t.isFinal {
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

// deliverPart sends the transfer's latest part, and returns nil once the receiver has accepted it.
func (s *Sender) deliverPart(link transport.Link, t *transfer) error {
	if t.delivered { // the transfer has resumed, and only the reply to this part was lost
		return nil
	}
	reply, err := s.call(link, t.part)
	if err != nil {
		return err
	}
	return decodeReply(reply)
}

// resume finds out where an interrupted transfer must continue, and queues it again.
func (s *Sender) resume(t *transfer) {
	received, err := s.awaitReceived(t)
	if err != nil {
		s.fail(t, err)
		return
	}
	if err := t.resumeAt(received); err != nil {
		s.fail(t, err)
		return
	}
	if t.isComplete() { // only the reply to the final part was lost
		s.succeed(t)
		return
	}

	s.Counter.CountSnapshot("out", "resumed")
	s.requeue(t)
}

// requeue queues a transfer after those that resumed earlier, and before those that have not begun.
func (s *Sender) requeue(t *transfer) {
	s.mu.Lock()
	defer s.mu.Unlock()

	at := slices.IndexFunc(s.waiting, func(other *transfer) bool { return !other.hasBegun() })
	if at < 0 {
		at = len(s.waiting)
	}
	s.waiting = slices.Insert(s.waiting, at, t)
	s.maybeStartWorker()
}

// awaitReceived retries queryReceived until the connection is back, for at most resumeTimeout.
func (s *Sender) awaitReceived(t *transfer) (uint64, error) {
	query := func() (uint64, error) {
		received, err := s.queryReceived(t)
		if err != nil && !isConnectionError(err) {
			return 0, backoff.Permanent(err)
		}
		return received, err
	}
	return backoff.Retry(s.ctx, query,
		backoff.WithBackOff(newResumeBackOff()), backoff.WithMaxElapsedTime(resumeTimeout))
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

	if len(body) > largeChunk { // the connection shares a large part instead of copying it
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

func (s *Sender) succeed(t *transfer) {
	t.close()
	s.reportEnd(t, nil)
}

// fail ends a transfer, and asks the receiver to delete the parts that it has.
func (s *Sender) fail(t *transfer, cause error) {
	t.close()
	if link := s.Links.Get(t.request.To, peer.Bulk); link != nil && t.hasBegun() {
		ignoreReply := func([]byte, error) {} // if the abort is lost, the receiver cleans up after a timeout
		link.Call(appendPartHeader(nil, partAbort, t.id()), partTimeout, ignoreReply)
	}

	err := fmt.Errorf("snapshot of %v: %w", t.request.Partition, cause)
	s.logFailure(t.request, err)
	s.reportEnd(t, err)
}

func (s *Sender) reportEnd(t *transfer, err error) {
	s.Counter.CountSnapshot("out", outcomeOf(err))
	s.Primaries.FinishSnapshotSend(t.request, err)
}

// logFailure logs a broken connection only at debug level, because such breaks are normal. The same holds for a
// lack of space, which the status reports.
func (s *Sender) logFailure(r replica.SnapshotRequest, err error) {
	level := slog.LevelWarn
	switch {
	case errors.Is(err, errUnwanted), errors.Is(err, context.Canceled):
		return
	case isConnectionError(err), errors.Is(err, errNoSpace):
		level = slog.LevelDebug
	}
	s.Logger.Log(s.ctx, level, "snapshot not sent; the primary will probe the learner again",
		slog.String("partition", r.Partition.String()), slog.String("node", string(r.To)), slog.Any("err", err))
}
