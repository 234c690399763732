package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
)

// The error of a write must say whether the write may have happened.
func TestWriteErrors(t *testing.T) {
	t.Parallel()
	never := func(context.Context, *Write) error { return errors.New("the function was called") }
	few := func(c *partition.Configuration) { c.Replicas = c.Replicas[:1] }
	other := func(c *partition.Configuration) { c.Primary = "n2" }
	broken := errors.New("broken")

	for name, test := range map[string]struct {
		do   func(t *testing.T, c *Client) error
		want error
		not  bool // the write did not happen
	}{
		"other primary": {func(t *testing.T, c *Client) error {
			c.publish(mapAtEpoch(6, other))
			return c.Protocol().Write(t.Context(), partitionZero(t, c), never)
		}, ErrNotPrimary, true},
		"looked up in an earlier leadership": {func(t *testing.T, c *Client) error {
			p := partitionZero(t, c)
			c.publish(mapAtEpoch(6, other))
			c.publish(mapAtEpoch(7, nil))
			return c.Protocol().Write(t.Context(), p, never)
		}, ErrStaleEpoch, true},
		"fenced": {func(t *testing.T, c *Client) error {
			p := partitionZero(t, c)
			c.maps.Fence(&RejectedError{Node: "n1", Reason: "removed"})
			return c.Protocol().Write(t.Context(), p, never)
		}, ErrFenced, true},
		"fenced during the write": {func(t *testing.T, c *Client) error {
			return c.Protocol().Write(t.Context(), partitionZero(t, c), func(ctx context.Context, _ *Write) error {
				c.maps.Fence(&RejectedError{Node: "n1", Reason: "removed"})
				<-ctx.Done()
				return nil
			})
		}, ErrNotPrimary, false},
		"too few in sync": {func(t *testing.T, c *Client) error {
			c.publish(mapAtEpoch(6, few))
			return c.Protocol().Write(t.Context(), partitionZero(t, c), never)
		}, ErrTooFewInSync, true},
		"canceled context": {func(t *testing.T, c *Client) error {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			return c.Protocol().Write(ctx, partitionZero(t, c), never)
		}, context.Canceled, true},
		"function fails": {func(t *testing.T, c *Client) error {
			return c.Protocol().Write(t.Context(), partitionZero(t, c), func(context.Context, *Write) error { return broken })
		}, broken, false},
		"other primary during the write": {func(t *testing.T, c *Client) error {
			return c.Protocol().Write(t.Context(), partitionZero(t, c), func(ctx context.Context, _ *Write) error {
				c.publish(mapAtEpoch(6, other))
				<-ctx.Done() // the context must be cancelled
				return nil
			})
		}, ErrNotPrimary, false},
		"too few in sync after the write": {func(t *testing.T, c *Client) error {
			return c.Protocol().Write(t.Context(), partitionZero(t, c), func(context.Context, *Write) error {
				c.publish(mapAtEpoch(6, few))
				return nil
			})
		}, ErrTooFewInSync, false},
		"replica restarts during the write": {func(t *testing.T, c *Client) error {
			return c.Protocol().Write(t.Context(), partitionZero(t, c), func(context.Context, *Write) error {
				m := mapAtEpoch(6, nil)
				m.Nodes[1].IncarnationNumber++
				c.publish(m)
				return nil
			})
		}, nil, false},
		"context is done during the write": {func(t *testing.T, c *Client) error {
			ctx, cancel := context.WithCancel(t.Context())
			return c.Protocol().Write(ctx, partitionZero(t, c), func(_ context.Context, w *Write) error {
				w.MarkFailed(w.Targets()[0])
				cancel()
				return nil
			})
		}, context.Canceled, false},
		"client closed during the write": {func(t *testing.T, c *Client) error {
			return c.Protocol().Write(t.Context(), partitionZero(t, c), func(_ context.Context, w *Write) error {
				w.MarkFailed(w.Targets()[0])
				c.cancel()
				return nil
			})
		}, errClosed, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			err := test.do(t, newPrimary(t))
			if err == nil {
				t.Fatal("the write succeeded, want an error")
			}
			if test.want != nil && !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
			if got, want := errors.Is(err, ErrOutcomeUnknown), !test.not; got != want {
				t.Errorf("errors.Is(%q, ErrOutcomeUnknown) = %t, want %t", err, got, want)
			}
		})
	}
}

// For a moment after each change, targets may know a later epoch than the primary. Write retries the
// write then, with a higher sequence. It gives up after a second.
func TestRejectedWriteIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPrimary(t)
		p := partitionZero(t, c)
		for name, rejection := range map[string]error{"a later epoch": ErrStaleEpoch, "no replica yet": ErrNotReplica} {
			var sequences []uint64
			err := c.Protocol().Write(t.Context(), p, func(_ context.Context, w *Write) error {
				if sequences = append(sequences, w.Sequence); len(sequences) < 3 {
					return fmt.Errorf("n2: %w", rejection)
				}
				return nil
			})
			if err != nil {
				t.Errorf("%s: got %v, want success", name, err)
			}
			if len(sequences) != 3 {
				t.Fatalf("%s: got %d attempts, want 3", name, len(sequences))
			}
			if !slices.IsSorted(sequences) || sequences[0] == sequences[2] {
				t.Errorf("%s: got sequences %v, want rising ones", name, sequences)
			}
		}

		err := c.Protocol().Write(t.Context(), p, func(context.Context, *Write) error { return ErrStaleEpoch })
		if !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, ErrStaleEpoch) {
			t.Errorf("got %v from a write that is always rejected, want an unknown outcome", err)
		}
	})
}
