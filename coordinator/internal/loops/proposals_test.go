package loops

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
)

// Changes that wait are committed together, and equal ones once.
func TestProposalsAreBatched(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var batches [][]partition.Change
	release := make(chan struct{})
	p := newProposals(func(changes []partition.Change) error {
		<-release
		mu.Lock()
		defer mu.Unlock()
		batches = append(batches, changes)
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running, proposing sync.WaitGroup
	running.Go(func() { p.run(ctx) })

	for i := range 40 {
		proposing.Go(func() {
			c := partition.Change{Partition: partition.ID(i % 4), Epoch: 1, Primary: "n1"}
			if err := p.commit(ctx, []partition.Change{c}); err != nil {
				t.Error(err)
			}
		})
	}
	close(release)
	proposing.Wait()
	cancel()
	running.Wait()

	for _, b := range batches {
		if len(b) > 4 {
			t.Errorf("got a batch of %d changes, want at most 4 different ones", len(b))
		}
	}

	if err := p.commit(ctx, nil); !errors.Is(err, raftgroup.ErrOutcomeUnknown) {
		t.Errorf("after the end: got %v, want raftgroup.ErrOutcomeUnknown", err)
	}
}
