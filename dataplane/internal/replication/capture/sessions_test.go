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

func (slowSnapshot) IsComplete() bool { return false }

func TestNodeKeepsFewLargePieces(t *testing.T) {
	t.Parallel()
	s := NewServer(&fakeNode{padding: 3 * maxPieceBytes})
	defer s.Close()
	const sessions = maxLargePieces + 2
	for id := range uint64(sessions) {
		s.handle(&request{kind: kindPiece, session: id})
	}

	for id := uint64(1); id < sessions; id++ {
		if got := s.handle(&request{kind: kindPiece, session: id}); (got.failure != "") != (id == 1) {
			t.Errorf("retry in session %d: got failure %q, want one only for the dropped piece of session 1", id, got.failure)
		}
	}

	if got := s.handle(&request{kind: kindPiece, index: 1}); got.failure != "" {
		t.Errorf("the piece after a dropped one: %s", got.failure)
	}
}

func TestPieceOfSlowSnapshotArrivesInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := session{snapshot: slowSnapshot{}}
		began := time.Now()
		piece, _, err := s.read(0, maxPieceBytes)
		if err != nil {
			t.Fatal(err)
		}

		if len(piece) == 0 {
			t.Error("got an empty piece, want some bytes")
		}
		if took := time.Since(began); took >= kindPiece.timeout() {
			t.Errorf("got the piece after %v, want it within %v", took, kindPiece.timeout())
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

// stalledRun runs a capture whose snapshots hang. It returns how many it has planned, and how many it has asked for.
func stalledRun(t *testing.T, o Options) (planned, requested int32) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := &largeNode{fakeNode: fakeNode{stall: make(chan struct{})}}
		s := NewServer(n)
		defer s.Close()
		defer close(n.stall)
		ctx, cancel := context.WithTimeout(t.Context(), announceInterval+time.Second)
		defer cancel()
		_, _ = Run(ctx, func(ctx context.Context, request []byte) ([]byte, error) {
			if q, err := decodeRequest(request); err == nil && q.kind == kindPoll {
				planned = max(planned, int32(len(q.sessions)))
			}
			return s.Call(ctx, request)
		}, o, func(Piece) error { return nil })
		requested = n.begun.Load()
	})
	return planned, requested
}

func TestSnapshotsOfOneNodeAreLimited(t *testing.T) {
	t.Parallel()
	if got, _ := stalledRun(t, Options{}); got != maxTransfersPerNode {
		t.Errorf("got %d snapshots, want %d", got, maxTransfersPerNode)
	}
}

func TestPiecesInFlightAreLimited(t *testing.T) {
	t.Parallel()
	for buffer, want := range map[int]int32{MaxBufferBytes: maxLargePieces, MinBufferBytes: 1} {
		if _, got := stalledRun(t, Options{BufferBytes: buffer}); got != want {
			t.Errorf("buffer of %d bytes: got %d requests for pieces of unknown size, want %d", buffer, got, want)
		}
	}
}
