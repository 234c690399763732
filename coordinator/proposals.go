package coordinator

import (
	"context"
	"fmt"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// proposals collects the changes that nodes propose while an entry is being committed, and commits
// them together as the next entry. When a node fails, many primaries propose at the same time.
type proposals struct {
	apply func([]partition.Change) error
	wake  chan struct{}

	mu struct {
		sync.Mutex
		batch *batch
	}
}

// batch is the changes of one future Raft entry.
type batch struct {
	changes []partition.Change
	encoded map[string]struct{} // to recognise repeated changes
	done    chan struct{}
	err     error // valid when done is closed
}

func newProposals(apply func([]partition.Change) error) *proposals {
	return &proposals{apply: apply, wake: make(chan struct{}, 1)}
}

// commit adds changes to the next batch. It returns when the batch is committed, or ctx ends.
func (p *proposals) commit(ctx context.Context, changes []partition.Change) error {
	p.mu.Lock()
	b := p.mu.batch
	if b == nil {
		b = &batch{encoded: make(map[string]struct{}), done: make(chan struct{})}
		p.mu.batch = b
	}
	for _, c := range changes {
		key := string(protocol.Encode(protocol.ProposeChanges{Changes: []partition.Change{c}}))
		if _, duplicate := b.encoded[key]; !duplicate {
			b.encoded[key] = struct{}{}
			b.changes = append(b.changes, c)
		}
	}
	p.mu.Unlock()
	select {
	case p.wake <- struct{}{}:
	default:
	}
	select {
	case <-b.done:
		return b.err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", raftgroup.ErrOutcomeUnknown, ctx.Err())
	}
}

// run commits one batch after the other until ctx ends.
func (p *proposals) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.wake:
		}
		p.mu.Lock()
		b := p.mu.batch
		p.mu.batch = nil
		p.mu.Unlock()
		if b == nil {
			continue
		}
		b.err = p.apply(b.changes)
		close(b.done)
	}
}
