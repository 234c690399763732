package cluster

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// The takeover hook runs before the first write, once in each leadership, and again after
// an error.
func TestTakeoverPrecedesFirstWrite(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	var takeovers []uint64
	var err error
	c.Protocol().OnTakeover(func(_ context.Context, w *Write) error {
		takeovers = append(takeovers, w.Sequence)
		if len(w.Targets()) != 1 || w.Targets()[0].ID != "n2" {
			t.Errorf("got targets %v, want only n2", w.Targets())
		}
		return err
	})

	c.leaderships.handleRequest(n3, copyRequested(5, 0))
	if len(takeovers) != 0 {
		t.Error("a learner's request caused a takeover")
	}

	err = errors.New("takeover failed")
	got := c.Protocol().Write(t.Context(), partitionZero(t, c), func(context.Context, *Write) error { return nil })
	if !errors.Is(got, err) || errors.Is(got, ErrOutcomeUnknown) {
		t.Errorf("got %v, want the error of the hook and no unknown outcome", got)
	}

	err = nil
	for range 2 {
		if w := write(t, c); len(takeovers) != 2 || w.Sequence <= takeovers[1] {
			t.Errorf("got write %d after takeovers %v, want 2 takeovers before it", w.Sequence, takeovers)
		}
	}

	c.publish(mapAtEpoch(6, nil)) // the same primary
	write(t, c)
	if len(takeovers) != 2 {
		t.Errorf("got %d takeovers in the next epoch, want 2", len(takeovers))
	}

	c.publish(mapAtEpoch(7, func(conf *partition.Configuration) { conf.Primary = "n2" }))
	c.publish(mapAtEpoch(8, nil))
	write(t, c)
	if len(takeovers) != 3 {
		t.Errorf("got %d takeovers after another primary, want 3", len(takeovers))
	}
}

// Concurrent first writes wait for one takeover.
func TestWritesWaitForTakeover(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	started := make(chan bool)
	proceed := make(chan bool)
	c.Protocol().OnTakeover(func(context.Context, *Write) error {
		close(started) // close panics if the hook runs twice
		<-proceed
		return nil
	})

	done := make(chan uint64, 3)
	for range 3 {
		go func() { done <- write(t, c).Sequence }()
	}
	<-started

	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	got := c.Protocol().Write(ctx, partitionZero(t, c), func(context.Context, *Write) error { return nil })
	if !errors.Is(got, context.DeadlineExceeded) || errors.Is(got, ErrOutcomeUnknown) {
		t.Errorf("got %v, want DeadlineExceeded and no unknown outcome", got)
	}
	if len(done) > 0 {
		t.Error("a write ended before the takeover")
	}

	close(proceed)
	for range 3 {
		<-done
	}
}

// A learner may finish its copy while the hook runs. Then the new replica needs this primary's state too.
func TestTakeoverIncludesPromotedLearner(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	var targets []int
	c.Protocol().OnTakeover(func(_ context.Context, w *Write) error {
		targets = append(targets, len(w.Targets()))
		c.publish(mapAtEpoch(6, allInSync))
		return nil
	})
	write(t, c)
	if !slices.Equal(targets, []int{1, 2}) {
		t.Errorf("got takeovers with %v targets, want 1 and then 2", targets)
	}
}
