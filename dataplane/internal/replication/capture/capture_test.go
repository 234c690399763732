package capture

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"io"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/hold"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// The tests of Run with real nodes are in package dataplane.

// fakeNode has one partition, whose snapshots have three chunks that are not valid.
type fakeNode struct {
	Node
	clusterVersion partition.ClusterVersion
	padding        int // each chunk has this many more bytes
	open           atomic.Int32
	stall          chan struct{} // if this is set, a snapshot begins when the channel is closed
}

func (*fakeNode) IsIsolated(*partition.Map) bool { return false }

func (*fakeNode) Self() partition.NodeID { return "n1" }

func (n *fakeNode) Map() *partition.Map {
	return &partition.Map{
		ClusterID:      "one",
		ClusterVersion: n.clusterVersion,
		Nodes:          []partition.Node{{ID: "n1"}},
		Partitions:     []partition.Configuration{{Primary: "n1"}},
	}
}

func (n *fakeNode) Snapshot(partition.ID) (Snapshot, error) {
	if n.stall != nil {
		<-n.stall
	}
	n.open.Add(1)
	return &fakeSnapshot{node: n}, nil
}

type fakeSnapshot struct {
	node *fakeNode
	read byte
}

func (s *fakeSnapshot) Next() ([]byte, error) {
	s.read++
	if s.read > 3 {
		return nil, io.EOF
	}
	return append(make([]byte, s.node.padding), s.read), nil
}

func (s *fakeSnapshot) IsComplete() bool { return s.read >= 3 }

func (s *fakeSnapshot) Close() error {
	s.node.open.Add(-1)
	return nil
}

func TestSnapshotResendsLastPieceAndEndsWithIt(t *testing.T) {
	t.Parallel()
	n := &fakeNode{}
	s := NewServer(n)
	defer s.Close()
	for _, index := range []byte{0, 0, 1, 1, 2} {
		if got := s.handle(&request{kind: kindPiece, index: uint64(index)}); !bytes.Equal(got.data, []byte{1, index + 1}) {
			t.Errorf("piece %d: got %+v", index, got)
		}
	}
	if got := s.handle(&request{kind: kindPiece, index: 3}); got.failure == "" || n.open.Load() != 0 {
		t.Errorf("after the end: got %+v and %d open snapshots, want a failure and none", got, n.open.Load())
	}
}

func TestRunStopsWhenClusterVersionIsRaisedAboveItsOwn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(&fakeNode{})
		defer s.Close()
		later := NewServer(&fakeNode{clusterVersion: partition.HighestClusterVersion() + 1})
		defer later.Close()
		var hasBegun atomic.Bool
		_, err := Run(t.Context(), func(ctx context.Context, request []byte) ([]byte, error) {
			if hasBegun.Swap(true) {
				return later.Call(ctx, request)
			}
			return s.Call(ctx, request)
		}, Options{}, func(Piece) error { return nil })
		if _, ok := errors.AsType[*partition.ClusterVersionError](err); !ok {
			t.Errorf("got %v, want an error that names the cluster version", err)
		}
	})
}

func TestOpenSnapshotsAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{}
		s := NewServer(n)
		for id := range uint64(maxSessions + 1) {
			if got := s.handle(&request{kind: kindPiece, session: id}); (got.failure != "") != (id == maxSessions) {
				t.Errorf("snapshot %d: got %+v", id, got)
			}
			<-time.After(time.Millisecond) // the timeouts expire one after the other
		}

		<-time.After(sessionTimeout / 2)
		s.sessions.keepAlive([]uint64{3})
		<-time.After(sessionTimeout * 3 / 4)
		s.sessions.mu.Lock()
		if len(s.sessions.open) != 1 || s.sessions.open[3] == nil {
			t.Errorf("got %v, want only the snapshot that was named", s.sessions.open)
		}
		s.sessions.mu.Unlock()
		s.Close()
	})
}

func TestStalledDiskIsFailureOfNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{stall: make(chan struct{})}
		s := NewServer(n)
		b, _ := s.Call(t.Context(), (&request{kind: kindPiece}).encode())
		if _, err := decodeReply(b); !isNodeError(err) {
			t.Errorf("got %v, want an error after which Run asks another replica", err)
		}
		close(n.stall)
		s.Close()
		if n.open.Load() != 0 {
			t.Errorf("%d snapshots are open after Close", n.open.Load())
		}
	})
}

func TestWrongRequestIsRejected(t *testing.T) {
	t.Parallel()
	newer := []byte("\x82\x09\x030.9\x01\x00\x00")
	requests := [][]byte{nil, newer, (&request{kind: kindLayout, cluster: "two"}).encode()}
	for _, k := range []kind{kindHold, kindListCut, kindRangeHold} {
		requests = append(requests, (&request{kind: k, hold: hold.Request{Scope: exampleScope}}).encode())
	}

	for _, q := range requests {
		if _, err := NewServer(&fakeNode{}).Call(t.Context(), q); !errors.Is(err, ErrRejected) {
			t.Errorf("request %x: got %v, want %v", q, err, ErrRejected)
		}
	}
}

func TestRunGivesUp(t *testing.T) {
	t.Parallel()
	broken := errors.New("broken")
	layoutOnly := func(ctx context.Context, b []byte) ([]byte, error) {
		if q, _ := decodeRequest(b); q.kind != kindLayout {
			return nil, broken
		}
		return NewServer(&fakeNode{}).Call(ctx, b)
	}

	for _, test := range []struct {
		call  Call
		want  error
		after time.Duration
	}{
		{func(context.Context, []byte) ([]byte, error) { return nil, ErrRejected }, ErrRejected, 0},
		{func(context.Context, []byte) ([]byte, error) { return nil, broken }, broken, startTimeout},
		{layoutOnly, broken, partitionTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, err := Run(t.Context(), test.call, Options{}, nil)
			if took := time.Since(began).Truncate(time.Second); !errors.Is(err, test.want) || took != test.after {
				t.Errorf("got %v after %v, want %v after %v", err, took, test.want, test.after)
			}
		})
	}
}

func TestSecondariesAreReadBeforePrimary(t *testing.T) {
	t.Parallel()
	m := &partition.Map{Nodes: []partition.Node{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}}}
	for range 3 {
		m.Partitions = append(m.Partitions, partition.Configuration{Primary: "n1", Replicas: []partition.Replica{{Node: "n1"}, {Node: "n2"}, {Node: "n3"}}})
	}
	if got, want := layoutOf(m).replicas, [][]uint32{{1, 2, 0}, {1, 2, 0}, {2, 1, 0}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

var exampleScope = &replica.HoldScope{
	Keys:    keyrange.Set{{Start: []byte("a"), End: []byte("b")}, {Start: []byte("c")}},
	Decides: []entry.TransactionID{{Origin: 1, Incarnation: 2, IncarnationID: 3, Counter: 4}},
}

func FuzzDecode(f *testing.F) {
	for k := kindLayout; k <= kindRangeHold; k++ {
		held := hold.Request{Partitions: []partition.ID{1}, Scope: exampleScope}
		f.Add((&request{kind: k, cluster: "one", to: "n1", sessions: []uint64{1}, hold: held}).encode())
	}
	f.Add((&reply{
		layout: layoutOf((&fakeNode{}).Map()),
		data:   []byte{1},
		holds:  []hold.Reply{{Result: replica.Held, Decisions: []entry.Decision{{Branch: entry.Then}}, Locks: []entry.Step{{Home: 1}}}},
	}).encode())
	f.Add((&entry.Entry{Position: entry.Position{Sequence: 1, Epoch: 1}, Kind: entry.Put, Key: []byte("k")}).AppendTo(beginEntries(1)))

	f.Fuzz(func(t *testing.T, b []byte) {
		if q, err := decodeRequest(b); err == nil {
			if again, err := decodeRequest(q.encode()); err != nil || !reflect.DeepEqual(q, again) {
				t.Errorf("got %+v and %v, want %+v", again, err, q)
			}
		}

		if r, err := decodeReply(b); err == nil {
			if again, err := decodeReply(r.encode()); err != nil || !reflect.DeepEqual(r, again) {
				t.Errorf("got %+v and %v, want %+v", again, err, r)
			}
		}

		piece := func(yield func([]byte, error) bool) { yield(b, nil) }
		for _, entries := range []func(func([]byte, error) bool){piece, func(func([]byte, error) bool) {}} {
			if err := Decode(0, Point{Hash: 1}, nil, piece, entries, Visitor{}); !errors.Is(err, ErrCorrupt) {
				t.Errorf("got %v, want %v", err, ErrCorrupt)
			}
		}
	})
}

// Binaries of different releases exchange these bytes. Another format needs a new cluster version.
func TestEncodingIsFixed(t *testing.T) {
	t.Parallel()
	encode := func(k kind) []byte {
		return (&request{
			kind: k, cluster: "one", to: "n1", highest: 7, acceptsIsolated: true, skipped: []partition.ID{16},
			session: 8, partition: 9, index: 10, maxBytes: 11,
			poll: []byte{12}, sessions: []uint64{13},
			hold: hold.Request{ID: 14, IsResume: true, Partitions: []partition.ID{15}, Scope: exampleScope},
		}).encode()
	}

	handle := hold.Reply{Result: replica.Held, Point: Point{Lineage: 6, Position: entry.Position{Sequence: 7, Epoch: 8}, Hash: 9, Now: 10}}
	handle.Decisions = []entry.Decision{{ID: entry.TransactionID{Origin: 1, Incarnation: 2, IncarnationID: 3, Counter: 4}, Branch: entry.Else}}
	full := reply{
		failure: "no",
		layout:  layout{cluster: "one", nodes: []partition.NodeID{"n1", "n2"}, replicas: [][]uint32{{1, 0}}},
		data:    []byte{5},
		holds:   []hold.Reply{handle},
	}

	for i, test := range []struct {
		got  []byte
		want string
	}{
		{encode(kindLayout), "820201036f6e65026e310701"},
		{encode(kindPiece), "820202036f6e65026e3107010800000000000000090a0b"},
		{encode(kindRelease), "820203036f6e65026e3107010800000000000000090a0b"},
		{encode(kindPoll), "820204036f6e65026e310701010c010d00000000000000"},
		{encode(kindPointInTime), "820205036f6e65026e3107010110"},
		{encode(kindHold), "820206036f6e65026e3107010e0000000000000001010f"},
		{encode(kindListCut), "820207036f6e65026e3107010e0000000000000001010f02016101016201630001010000000000000002030000000000000004"},
		{encode(kindRangeHold), "820208036f6e65026e3107010e0000000000000001010f02016101016201630001010000000000000002030000000000000004"},
		{
			(&reply{holds: []hold.Reply{{Locks: []entry.Step{{Home: 5}}}}}).encode(),
			"0000000000010000000000000000000000000000000000010000000000000000000000000000000000000500000000",
		},
		{full.encode(), "026e6f036f6e6502026e31026e32010201000105010406000000070809000000000000000a0101000000000000000203000000000000000402"},
	} {
		if got := hex.EncodeToString(test.got); got != test.want {
			t.Errorf("encoding %d: got %s, want %s", i, got, test.want)
		}
	}
}
