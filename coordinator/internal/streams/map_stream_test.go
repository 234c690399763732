package streams

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

func TestFollowerGetsSnapshotThenDeltas(t *testing.T) {
	t.Parallel()
	s, source := runStream(t, nil)
	r := newReader(t)
	s.follow(r, protocol.Follow{})
	r.waitForVersion(100)
	for range 20 {
		r.waitForVersion(source.change(3))
	}
	r.wantReceived(1, 20)

	// A follower with a recent version gets deltas, one with an unknown version a snapshot.
	recent := newReader(t)
	recent.m = &partition.Map{Version: 150, Partitions: make([]partition.Configuration, 64)}
	s.follow(recent, protocol.Follow{Stamp: partition.Stamp{Version: 150}})
	recent.waitForVersion(300)
	recent.wantReceived(0, 15)

	unknown := newReader(t)
	s.follow(unknown, protocol.Follow{Stamp: partition.Stamp{Version: 155}})
	unknown.waitForVersion(300)
	unknown.wantReceived(1, 0)

	s.unfollow(r)
	s.unfollow(recent)
	if n := s.count(); n != 1 {
		t.Errorf("got %d followers, want 1", n)
	}
}

func TestRequestedSnapshotIsSentOnce(t *testing.T) {
	t.Parallel()
	s, source := runStream(t, nil)
	r := newReader(t)
	r.m = source.current.Load()
	s.follow(r, protocol.Follow{Stamp: source.current.Load().Stamp(), WantSnapshot: true})
	r.waitFor("the snapshot", func(r *reader) bool { return r.snapshots == 1 })
	for range 5 {
		r.waitForVersion(source.change(3))
	}
	r.wantReceived(1, 5)
}

// While this coordinator's map may be stale, followers keep theirs.
func TestStaleMapIsSentOnlyToFollowersWithoutMap(t *testing.T) {
	t.Parallel()
	s, source := runStream(t, nil)
	old := newReader(t)
	empty := newReader(t)
	s.follow(old, protocol.Follow{})
	old.waitForVersion(100)

	source.mayBeStale.Store(true)
	version := source.change(1)
	s.follow(empty, protocol.Follow{})
	empty.waitForVersion(version)
	old.wantReceived(1, 0)

	source.mayBeStale.Store(false)
	old.waitForVersion(version)
}

func TestSlowFollowerGetsSnapshot(t *testing.T) {
	t.Parallel()
	s, source := runStream(t, nil)
	slow := newReader(t)
	quick := newReader(t)
	s.follow(slow, protocol.Follow{})
	s.follow(quick, protocol.Follow{})
	slow.waitForVersion(100)

	slow.setSlow(true)
	var last uint64
	for range 5 {
		last = source.change(1)
		quick.waitForVersion(last)
	}

	slow.setSlow(false)
	slow.waitForVersion(last)
	slow.wantReceived(2, 0)
}

// Snapshots and deltas that are larger than a message arrive in chunks, even if the connection does not
// take all chunks at once.
func TestLargeMapIsSentInChunks(t *testing.T) {
	t.Parallel()
	s, source := runStream(t, nil)
	s.mu.Lock()
	s.messageLimit = 100
	s.mu.Unlock()
	quick := newReader(t)
	slow := newReader(t)
	quick.limit = 150
	slow.limit = 150
	slow.capacity = 1

	s.follow(quick, protocol.Follow{})
	s.follow(slow, protocol.Follow{})
	quick.waitForVersion(100)
	slow.waitFor("the first chunks", func(r *reader) bool { return r.slow })

	all := make([]partition.ID, 64)
	for i := range all {
		all[i] = partition.ID(i)
	}
	version := source.change(all...)
	quick.waitForVersion(version)
	quick.wantReceived(1, 1)

	slow.setSlow(false)
	slow.waitForVersion(version)
	slow.wantReceived(1, 1)
}

// A follower with a newer map keeps it. The coordinator reports the map until its own is newer.
func TestFollowerWithNewerMapKeepsIt(t *testing.T) {
	t.Parallel()
	var reported atomic.Int32
	s, source := runStream(t, func(have partition.Stamp) {
		if have.Version != 101 {
			t.Errorf("got unknown map %v, want version 101", have)
		}
		reported.Add(1)
	})

	r := newReader(t)
	r.m = &partition.Map{Version: 101, Partitions: make([]partition.Configuration, 64)}
	s.follow(r, protocol.Follow{Stamp: partition.Stamp{Version: 101}})
	r.waitFor("reports", func(*reader) bool { return reported.Load() > 2 })
	r.wantReceived(0, 0)

	r.waitForVersion(source.change(1))
}

// The map of another cluster must not freeze this one.
func TestFollowerOfAnotherClusterIsDisconnected(t *testing.T) {
	t.Parallel()
	s, source := runStream(t, nil)
	for _, version := range []uint64{0, 1, 100, 108} {
		r := newReader(t)
		s.follow(r, protocol.Follow{Stamp: partition.Stamp{Version: version}, ClusterID: "d"})
		r.waitFor("the connection to close", func(r *reader) bool { return r.closed })
		r.wantSilence()
	}
	own := newReader(t)
	s.follow(own, protocol.Follow{ClusterID: "c"})
	own.waitForVersion(source.change(1))
}

// A follower with a map of another history gets no maps, whatever its version is. It gets no keepalives
// either, because they would say that its map is current.
func TestFollowerOfAnotherHistoryGetsNothing(t *testing.T) {
	t.Parallel()
	var reported atomic.Int32
	s, source := runStream(t, func(have partition.Stamp) {
		if have.History != 7 {
			t.Errorf("got unknown map %v, want history 7", have)
		}
		reported.Add(1)
	})

	sameVersion := newReader(t)
	behind := newReader(t)
	known := newReader(t)
	s.follow(sameVersion, protocol.Follow{Stamp: partition.Stamp{Version: 100, History: 7}})
	s.follow(behind, protocol.Follow{Stamp: partition.Stamp{Version: 50, History: 7}, WantSnapshot: true})
	s.follow(known, protocol.Follow{})
	known.waitForVersion(100)

	known.waitForVersion(source.change(1))
	known.wantReceived(1, 1)
	if n := reported.Load(); n < 4 {
		t.Errorf("got %d reports, want at least 4", n)
	}
	sameVersion.wantSilence()
	behind.wantSilence()
}

func TestFollowerBeyondMaxDeltasGetsSnapshot(t *testing.T) {
	t.Parallel()
	s, source := runStream(t, nil)
	r := newReader(t)
	s.follow(r, protocol.Follow{})
	var last uint64
	for range maxDeltas + 50 {
		last = source.change(2)
		r.waitForVersion(last)
	}

	old := newReader(t)
	old.m = &partition.Map{Version: 110, Partitions: make([]partition.Configuration, 64)}
	s.follow(old, protocol.Follow{Stamp: partition.Stamp{Version: 110}})
	old.waitForVersion(last)
	old.wantReceived(1, 0)
}

// An idle process wakes for every keepalive. So a node that follows another coordinator gets an
// unchanged one only once a second, but a changed one at once.
func TestUnchangedKeepalivesAreRareForOtherNodes(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, test := range map[string]struct {
		last, changed time.Duration // before now
		want          bool
	}{
		"unchanged":              {300 * time.Millisecond, time.Minute, false},
		"unchanged for a second": {time.Second, time.Minute, true},
		"changed":                {300 * time.Millisecond, 0, true},
		"changed before":         {300 * time.Millisecond, 400 * time.Millisecond, false},
	} {
		s := newMapStream(mapSource{})
		s.keepaliveChangedAt = now.Add(-test.changed)
		f := &follower{keepaliveOnly: true, keepaliveSentAt: now.Add(-test.last)}
		if got := s.needsKeepalive(f, now); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
		if !s.needsKeepalive(&follower{keepaliveSentAt: f.keepaliveSentAt}, now) {
			t.Errorf("%s: a follower of this coordinator gets no keepalive", name)
		}
	}
}
