package streams

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// reader is a follower's connection. It applies the maps that it gets, and can be slow.
type reader struct {
	transport.Conn
	t          *testing.T
	mu         sync.Mutex
	slow       bool // Send returns ErrBacklog
	m          *partition.Map
	snapshots  int
	deltas     int
	keepalives int
	closed     bool
	limit      int // size of the largest message; 0: no limit
	capacity   int // messages until slow becomes true; 0: no limit
	chunks     protocol.ChunkAssembler
	changed    chan struct{} // changed is signalled after a message
}

func newReader(t *testing.T) *reader {
	return &reader{t: t, m: &partition.Map{}, changed: make(chan struct{}, 1)}
}

func (r *reader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	r.notify()
	return nil
}

func (r *reader) Send(body []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.slow {
		return transport.ErrBacklog
	}
	if r.limit > 0 && len(body) > r.limit {
		return transport.ErrTooLarge
	}
	if r.capacity > 0 {
		r.capacity--
		r.slow = r.capacity == 0
	}

	m, err := protocol.Decode(body)
	if chunk, is := m.(protocol.Chunk); is {
		m, err = r.chunks.Add(chunk)
	}
	if err != nil {
		r.t.Error(err)
	}

	switch m := m.(type) {
	case protocol.MapSnapshot:
		r.snapshots++
		r.m = m.Map
	case protocol.MapDelta:
		r.deltas++
		next, err := r.m.Apply(m.Delta)
		if err != nil {
			r.t.Error(err)
			return nil
		}
		r.m = next
	case protocol.Keepalive:
		r.keepalives++
	}
	r.notify()
	return nil
}

func (r *reader) notify() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

func (r *reader) setSlow(slow bool) {
	r.mu.Lock()
	r.slow = slow
	r.mu.Unlock()
}

// waitFor waits until a condition holds.
func (r *reader) waitFor(what string, condition func(r *reader) bool) {
	r.t.Helper()
	timeout := time.After(10 * time.Second)
	for {
		r.mu.Lock()
		ok := condition(r)
		version := r.m.Version
		r.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-r.changed:
		case <-timeout:
			r.t.Fatalf("timed out waiting for %s; the reader has map version %d", what, version)
		}
	}
}

// waitForVersion waits until the reader has a version of the map.
func (r *reader) waitForVersion(version uint64) {
	r.t.Helper()
	r.waitFor(fmt.Sprint("map version ", version), func(r *reader) bool { return r.m.Version == version })
}

// wantReceived waits for some keepalives, and checks how many maps the reader has received.
func (r *reader) wantReceived(snapshots, deltas int) {
	r.t.Helper()
	seen := -1
	r.waitFor("keepalives", func(r *reader) bool {
		if seen < 0 {
			seen = r.keepalives
		}
		return r.keepalives > seen+2
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.snapshots != snapshots {
		r.t.Errorf("got %d snapshots, want %d", r.snapshots, snapshots)
	}
	if r.deltas != deltas {
		r.t.Errorf("got %d deltas, want %d", r.deltas, deltas)
	}
	if r.closed {
		r.t.Error("the connection is closed, want it open")
	}
}

// wantSilence checks that the reader has received nothing.
func (r *reader) wantSilence() {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.snapshots+r.deltas+r.keepalives > 0 {
		r.t.Errorf("got %d snapshots, %d deltas and %d keepalives, want nothing", r.snapshots, r.deltas, r.keepalives)
	}
}

// testSource is a coordinator's map, which the test changes. Its first version is 100.
type testSource struct {
	current    atomic.Pointer[partition.Map]
	mayBeStale atomic.Bool
	changed    chan struct{}
}

// change raises the epoch of some partitions, and returns the map's new version.
func (s *testSource) change(partitions ...partition.ID) uint64 {
	next := *s.current.Load()
	next.Version += 10
	next.Partitions = slices.Clone(next.Partitions)
	for _, id := range partitions {
		next.Partitions[id].Epoch++
	}
	s.current.Store(&next)
	select {
	case s.changed <- struct{}{}:
	default:
	}
	return next.Version
}

// compareStamp knows all maps without a history, up to the current version.
func (s *testSource) compareStamp(have partition.Stamp) state.StampRelation {
	switch {
	case have.Version > s.current.Load().Version:
		return state.NewerStamp
	case have.History != 0:
		return state.ForeignStamp
	}
	return state.KnownStamp
}

// runStream runs a map stream until the end of the test. If onUnknownMap is nil, no follower may have
// an unknown map.
func runStream(t *testing.T, onUnknownMap func(have partition.Stamp)) (*mapStream, *testSource) {
	if onUnknownMap == nil {
		onUnknownMap = func(have partition.Stamp) { t.Errorf("got unknown map %v", have) }
	}
	source := &testSource{changed: make(chan struct{}, 1)}
	source.current.Store(&partition.Map{Version: 100, ClusterID: "c", Partitions: make([]partition.Configuration, 64)})
	s := newMapStream(mapSource{
		current:      source.current.Load,
		keepalive:    func(m *partition.Map) protocol.Keepalive { return protocol.Keepalive{Version: m.Version} },
		compareStamp: source.compareStamp, mayBeStale: source.mayBeStale.Load,
		onUnknownMap: func(_ transport.Conn, have partition.Stamp) { onUnknownMap(have) },
	})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { s.run(ctx, source.changed, 20*time.Millisecond) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	return s, source
}
