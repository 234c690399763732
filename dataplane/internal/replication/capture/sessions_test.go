package capture

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/partition"
)

// slowSnapshot is the snapshot of a cold file on a busy disk.
type slowSnapshot struct{ Snapshot }

func (slowSnapshot) Next() ([]byte, error) {
	<-time.After(3 * time.Second)
	return make([]byte, 64<<10), nil
}

func TestPieceOfSlowSnapshotArrivesInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := session{snapshot: slowSnapshot{}}
		began := time.Now()
		piece, _, err := s.read(0, maxPieceBytes)
		if took := time.Since(began); err != nil || len(piece) == 0 || took >= kindPiece.timeout() {
			t.Errorf("got %d bytes after %v, %v; want a piece within %v", len(piece), took, err, kindPiece.timeout())
		}
	})
}

// largeNode is a fakeNode with 16 partitions. It counts the snapshots that have begun.
type largeNode struct {
	fakeNode
	begun atomic.Int32
}

func (n *largeNode) Map() *partition.Map {
	m := n.fakeNode.Map()
	m.Partitions = slices.Repeat(m.Partitions, 16)
	return m
}

func (*largeNode) Changes(*watch.Poll, int) *watch.PollResult { return &watch.PollResult{} }

func (n *largeNode) Snapshot(id partition.ID) (Snapshot, error) {
	n.begun.Add(1)
	return n.fakeNode.Snapshot(id)
}

func TestSnapshotsOfOneNodeAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &largeNode{fakeNode: fakeNode{stall: make(chan struct{})}}
		s := NewServer(n)
		defer s.Close()
		defer close(n.stall)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := Run(ctx, s.Call, Options{}, func(Piece) error { return nil })
		if got := n.begun.Load(); got != maxTransfersPerNode {
			t.Errorf("got %d snapshots, %v; want %d", got, err, maxTransfersPerNode)
		}
	})
}
