package capture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// If every list began its own hold, enough of them could stop the writes to their keys for good. All lists of the same
// partitions therefore queue at one node, the primary of the first partition. That node runs one attempt for all lists
// that wait, and then rests, so the writers keep their share of the time however many clients list (S6). Nothing else depends
// on that node, so it does not matter if two nodes disagree about it for a moment.

const (
	// restFactor is the length of the rest after an attempt, as a multiple of the attempt's duration.
	restFactor = 4
	// maxRest shortens the rest between distant nodes, where a list would time out, but not below half of the duration.
	// The writers are not paused for all of that duration, so they keep about half of the time.
	maxRest = 250 * time.Millisecond
	// maxSharedRanges limits the ranges of one attempt, and with them the size of its requests.
	maxSharedRanges = 512
)

// ListCut holds the writes to some keys, and returns the offsets and the committed transactions of a moment after the
// call began. partitions must be sorted, and must not be empty.
func (s *Server) ListCut(ctx context.Context, keys keyrange.Set, partitions []partition.ID) (*listing.Cut, error) {
	m := s.node.Map()
	if m == nil || !m.Placed() {
		return nil, errNotReady
	}

	q := &request{
		kind: kindListCut,
		to:   m.Partitions[partitions[0]].Primary,
		hold: hold.Request{Partitions: partitions, Scope: &replica.HoldScope{Keys: keys}},
	}
	r, err := decodeReply(s.ask(ctx, q, q.kind.timeout()))
	if err != nil {
		return nil, err
	}
	if len(r.holds) != len(partitions) {
		return nil, fmt.Errorf("got %d offsets for %d partitions", len(r.holds), len(partitions))
	}
	return hold.ListCut(partitions, r.holds), nil
}

// listQueue contains the lists that wait for an attempt on the same partitions. It exists as long as its goroutine runs.
type listQueue struct {
	partitions []partition.ID
	batches    []*listBatch // the oldest is first; none of them has begun
}

// listBatch is one attempt, and the lists that share it.
type listBatch struct {
	ranges []keyrange.Range

	done    chan struct{} // this channel is closed when the fields below are set
	replies []hold.Reply
	err     error
}

// awaitListHold adds a list to the next attempt on its partitions, and returns the result.
func (s *Server) awaitListHold(q *hold.Request) ([]hold.Reply, error) {
	batch := s.enqueue(q.Partitions, q.Scope.Keys)
	if batch == nil {
		return nil, errClosed
	}

	select {
	case <-batch.done:
		return batch.replies, batch.err
	case <-s.closed:
		return nil, errClosed
	case <-time.After(kindListCut.timeout()):
		return nil, errors.New("too many lists wait for a hold")
	}
}

// enqueue returns the batch that a list has joined, or nil if the server is closed.
func (s *Server) enqueue(partitions []partition.ID, keys keyrange.Set) *listBatch {
	name := fmt.Sprint(partitions)

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isClosed {
		return nil
	}

	queue := s.queues[name]
	if queue == nil {
		queue = &listQueue{partitions: partitions}
		s.queues[name] = queue
		s.handling.Go(func() { s.runQueue(name, queue) })
	}
	if n := len(queue.batches); n == 0 || len(queue.batches[n-1].ranges) >= maxSharedRanges {
		queue.batches = append(queue.batches, &listBatch{done: make(chan struct{})})
	}

	batch := queue.batches[len(queue.batches)-1]
	batch.ranges = keyrange.Union(append(batch.ranges, keys...)...)
	return batch
}

// runQueue runs the attempts of a queue, until no list has joined it during a rest.
func (s *Server) runQueue(name string, queue *listQueue) {
	for {
		s.mu.Lock()
		if len(queue.batches) == 0 || s.isClosed {
			delete(s.queues, name)
			s.mu.Unlock()
			return
		}
		batch := queue.batches[0]
		queue.batches = queue.batches[1:]
		s.mu.Unlock()

		began := time.Now()
		batch.replies, batch.err = s.holdRanges(queue.partitions, batch.ranges)
		took := time.Since(began)
		close(batch.done)
		s.node.ObserveListHold(took)

		select {
		case <-time.After(min(restFactor*took, max(maxRest, took/2))):
		case <-s.closed:
		}
	}
}

// holdRanges makes one attempt, and returns a reply for each partition.
func (s *Server) holdRanges(partitions []partition.ID, keys keyrange.Set) ([]hold.Reply, error) {
	m := s.node.Map()
	if m == nil {
		return nil, errNotReady
	}

	attempt, requests := hold.BeginRange(rand.Uint64(), m, partitions, keys)
	s.runAttempt(context.Background(), attempt, requests) // each request has a timeout
	return attempt.RangeResult(partitions)
}
