package loops

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
)

// Changes that wait are committed together, and equal ones once.
func TestProposalsAreBatched(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var sizes []int
		release := make(chan struct{})
		p := newProposals(func(changes []partition.Change) error {
			<-release
			sizes = append(sizes, len(changes))
			return nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		var running, proposing sync.WaitGroup
		running.Go(func() { p.run(ctx) })

		// While the first change is being committed, the others wait. Only four of them differ.
		for i := range 40 {
			proposing.Go(func() {
				c := partition.Change{Partition: partition.ID(i % 4), Epoch: 1, Primary: "n1"}
				if err := p.commit(ctx, []partition.Change{c}); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}

		close(release)
		proposing.Wait()
		cancel()
		running.Wait()
		if want := []int{1, 4}; !slices.Equal(sizes, want) {
			t.Errorf("got batches of %v changes, want %v", sizes, want)
		}

		if err := p.commit(ctx, nil); !errors.Is(err, raftgroup.ErrOutcomeUnknown) {
			t.Errorf("after the end: got %v, want raftgroup.ErrOutcomeUnknown", err)
		}
	})
}
