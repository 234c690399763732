package backup

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// withoutPartition3 is a cluster whose partition 3 fails during each capture.
type withoutPartition3 struct{ *fakeCluster }

func (c withoutPartition3) Capture(ctx context.Context, o capture.Options, write func(capture.Piece) error) (*capture.Result, error) {
	result, err := c.fakeCluster.Capture(ctx, o, write)
	if err != nil || !o.IsPartial {
		return nil, capture.ErrRejected
	}
	result.Points[3] = capture.Point{}
	result.Skipped = []partition.ID{3}
	return result, nil
}

func TestPartialBackupReplacesNoWholeOne(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r Repository, b *memoryBucket, c *fakeCluster) {
		s := newScheduler(b, &fakeNode{fakeCluster: c})
		if err := s.makeOnly(t.Context(), "whole"); err != nil {
			t.Fatal(err)
		}

		wait.Sleep(t.Context(), time.Hour)
		if _, err := r.Create(t.Context(), withoutPartition3{c}, Options{Name: "partial", IsPartial: true}); err != nil {
			t.Fatal(err)
		}
		m, err := r.Open(t.Context(), "partial")
		noError(t, err)
		if m.CheckWhole() == nil {
			t.Fatal("CheckWhole accepts a backup that lacks partition 3")
		}
		if err := r.Read(t.Context(), m, 3, Visitor{}); err != nil {
			t.Fatalf("read the missing partition: got %v, want no error", err)
		}

		if s.makeOnly(t.Context(), "partial") == nil {
			t.Error("the schedule counts a partial backup as its own")
		}
		if _, err := r.Prune(t.Context(), c.cluster.ID, "partial", Retention{Last: 1}, time.Now()); err != nil || check(t, r, "whole") != nil {
			t.Errorf("after pruning: %v, %v", err, check(t, r, "whole"))
		}

		if err := s.makeOnly(t.Context(), "next"); err != nil {
			t.Fatalf("make the next backup: %v", err)
		}
		if err := check(t, r, "next"); err != nil {
			t.Errorf("read the next backup: %v", err)
		}
		if !slices.Equal(c.copied, m.Missing) {
			t.Errorf("the next backup has copied the partitions %v, want %v", c.copied, m.Missing)
		}
	})
}
