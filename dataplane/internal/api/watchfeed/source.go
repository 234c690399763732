package watchfeed

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// PollInterval is how often a node without new changes replies to a poll. All polls end at
	// multiples of the interval, so that the next poll can combine their partitions.
	PollInterval = 500 * time.Millisecond
	// maxPollBytes is roughly the largest reply to a poll.
	maxPollBytes = 4 << 20
	// pollCheckInterval is the shortest time between two checks for changes that a poll waits for. Under
	// load most changes are those of other partitions.
	pollCheckInterval = 2 * time.Millisecond
)

// A Source provides the changes of this node's replicas, both to its own Feed and to the polls of other nodes.
type Source struct {
	History   *history.Log
	Published executor.Published
	Now       func() replica.Time // the clock of leases
}

// Read is the watch.ReadFunc for this node's replicas.
func (s *Source) Read(f watch.Followed, q history.Query) (watch.Batch, bool) {
	return s.Published.Changes(f, q, s.Now)
}

// Await returns the reply to another node's poll. It waits for a change that the poll asks for, until the poll is
// hurried, its time is over or ctx is done.
func (s *Source) Await(ctx context.Context, p *watch.Poll) *watch.PollResult {
	if p.Kind == watch.Locks {
		return s.locks(p)
	}

	ctx, cancel := context.WithTimeout(ctx, min(p.Wait, PollInterval))
	defer cancel()

	isOver := ctx.Err() != nil
	for isFirst := true; ; isFirst = false {
		changed := s.History.Changed() // this precedes the check, so that no change is missed

		// Building a result is costly, so after the first attempt it is done only for new changes or the final reply.
		if isFirst || isOver || s.hasChanges(p) {
			if r, isDue := p.Read(s.Read, maxPollBytes); isDue || isOver {
				return r
			}
		}

		wait.Sleep(ctx, pollCheckInterval) // if ctx is done, the next iteration returns the final reply
		select {
		case <-changed:
		case <-p.Hurried():
			isOver = true
		case <-ctx.Done():
			isOver = true
		}
	}
}

// locks returns the reply to a Locks poll, which covers the partitions that this node serves as primary.
func (s *Source) locks(p *watch.Poll) *watch.PollResult {
	r := &watch.PollResult{}
	for _, f := range p.Partitions {
		if b, ok := s.Published.Locks(f.Partition, s.Now); ok {
			r.Batches = append(r.Batches, b)
		} else {
			r.Others = append(r.Others, f.Partition)
		}
	}
	return r
}

func (s *Source) hasChanges(p *watch.Poll) bool {
	for i := range p.Partitions {
		if f := p.Unread(i); s.Published.HasChanges(&f) {
			return true
		}
	}
	return false
}
