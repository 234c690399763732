package streams

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

const (
	// maxDeltas limits the deltas that are kept for followers that were disconnected for a moment. Beyond
	// the limit, the older half is dropped. A follower that is further behind receives a snapshot.
	maxDeltas = 256
	// slowFollowerRetry is the pause after a follower's connection was full.
	slowFollowerRetry = 100 * time.Millisecond
	// unchangedKeepaliveInterval is the time between identical keepalives to a node that follows another
	// coordinator. They tell the node nothing new, and each one wakes an idle process.
	unchangedKeepaliveInterval = time.Second
	// maxMessageSize is the largest message to a follower, in bytes. Larger ones are sent in chunks, so
	// that heartbeats and hints on the same connection do not wait long.
	maxMessageSize = 1 << 20
)

// mapSource connects a mapStream to its coordinator.
type mapSource struct {
	current   func() *partition.Map
	keepalive func(*partition.Map) protocol.Keepalive
	// compareStamp tells whether a stamp, which is a map's version and history, belongs to this coordinator's past.
	compareStamp func(partition.Stamp) state.StampRelation
	// onUnknownMap is called with the stamp of a follower's map that compareStamp does not know.
	onUnknownMap func(from transport.Conn, have partition.Stamp)
	// mayBeStale reports whether followers may hold newer maps than current. While it returns true, the map
	// is sent only to followers that have none.
	mayBeStale func() bool
}

// mapStream sends the newest map to all followers. One goroutine sends, and encodes each change once.
//
// A follower first reports the stamp of its map. Once that stamp is found in this coordinator's history, the follower
// receives the deltas that it lacks, or a snapshot. Sending never blocks: a follower whose connection is full is
// skipped for slowFollowerRetry.
type mapStream struct {
	source       mapSource
	wake         chan struct{}
	messageLimit int // maxMessageSize, except in tests

	mu struct {
		sync.Mutex
		followers map[transport.Conn]*follower
	}

	// The fields below belong to the sending goroutine.
	last               *partition.Map // the map that update took last; its ClusterID is "" until the cluster exists
	deltas             []encodedDelta // each delta continues the previous one
	snapshot           []byte         // the encoded map with snapshotStamp
	snapshotStamp      partition.Stamp
	frozen             bool      // the last keepalive reported that the map awaits its recovery
	keepalive          []byte    // the last keepalive, encoded
	keepaliveChangedAt time.Time // when keepalive last changed
	lastTranslation    translation
}

// translation is a message together with its encoding at an older cluster version.
type translation struct {
	original, translated []byte
}

// encodedDelta is the message that turns the map with one stamp into the map with another.
type encodedDelta struct {
	from, to partition.Stamp
	body     []byte
}

// follower is a connection that receives the map, or only keepalives. mapStream.mu guards its fields.
type follower struct {
	conn transport.Conn
	// keepaliveOnly is set for a node that follows another coordinator. Keepalives show the node whether its
	// own coordinator is behind.
	keepaliveOnly   bool
	keepaliveSentAt time.Time // when the last keepalive was sent

	have      partition.Stamp // the stamp of the follower's map
	clusterID string          // the cluster of the follower's map, or "" if the follower has no map
	verified  bool            // compareStamp has found the follower's map in this history
	// foreign means that the follower's map belongs to another history, so it is sent no maps. It is sent keepalives
	// only while the map is frozen, because a normal keepalive would suggest that its map is current.
	foreign       bool
	wantsSnapshot bool

	// retryAt is when sending resumes after the connection was full, and otherwise zero.
	retryAt time.Time
	partial partialMessage
}

// partialMessage is a large message that is being sent in chunks.
type partialMessage struct {
	body  []byte          // nil if no message is under way
	sent  int             // the number of bytes sent so far
	stamp partition.Stamp // the follower's map once the message is complete
}

// isBacklogged reports whether the last attempt to send found the follower's connection full.
func (f *follower) isBacklogged() bool { return !f.retryAt.IsZero() }

// hasPartialMessage reports whether the follower is waiting for the remaining chunks of a message.
func (f *follower) hasPartialMessage() bool { return f.partial.body != nil }

var errOtherCluster = errors.New("the follower belongs to another cluster")

func newMapStream(source mapSource) *mapStream {
	s := &mapStream{source: source, wake: make(chan struct{}, 1), messageLimit: maxMessageSize}
	s.mu.followers = make(map[transport.Conn]*follower)
	return s
}

// follow starts to send the map to a connection, or restarts it from another version.
func (s *mapStream) follow(conn transport.Conn, m protocol.Follow) {
	s.mu.Lock()
	s.mu.followers[conn] = &follower{conn: conn, have: m.Stamp, clusterID: m.ClusterID, wantsSnapshot: m.WantSnapshot}
	s.mu.Unlock()
	s.wakeUp()
}

// addKeepaliveOnly starts to send keepalives to a connection that does not follow the map. It does not
// block: if the lock is taken, the node's next heartbeat retries.
func (s *mapStream) addKeepaliveOnly(conn transport.Conn) {
	if !s.mu.TryLock() {
		return
	}
	defer s.mu.Unlock()
	if s.mu.followers[conn] == nil {
		s.mu.followers[conn] = &follower{conn: conn, keepaliveOnly: true}
	}
}

// unfollow stops sending to a connection.
func (s *mapStream) unfollow(conn transport.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.followers, conn)
}

// count returns the number of followers that receive the map.
func (s *mapStream) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()

	n := 0
	for _, f := range s.mu.followers {
		if !f.keepaliveOnly {
			n++
		}
	}
	return n
}

func (s *mapStream) wakeUp() { signal(s.wake) }

// run sends each change as soon as changed is signalled, and a keepalive at every interval, until ctx is done.
func (s *mapStream) run(ctx context.Context, changed <-chan struct{}, interval time.Duration) {
	s.last = s.source.current()
	keepalives := time.NewTicker(interval)
	defer keepalives.Stop()

	var retry <-chan time.Time
	for {
		isKeepaliveDue := false
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-s.wake:
		case <-retry:
		case <-keepalives.C:
			isKeepaliveDue = true
		}

		s.update()
		if isKeepaliveDue {
			s.updateKeepalive()
			retry = s.sendAll(s.keepalive)
		} else {
			retry = s.sendAll(nil /* keepalive */)
		}
	}
}

// updateKeepalive encodes the current keepalive, and notes the time if it has changed.
func (s *mapStream) updateKeepalive() {
	keepalive := s.source.keepalive(s.last)
	s.frozen = keepalive.FrozenSince != 0
	if encoded := protocol.Encode(keepalive); !bytes.Equal(encoded, s.keepalive) {
		s.keepalive = encoded
		s.keepaliveChangedAt = time.Now()
	}
}

// update takes the newest map, and encodes the delta from the last one.
func (s *mapStream) update() {
	m := s.source.current()
	if m == s.last {
		return
	}

	if m.Version <= s.last.Version || s.last.ClusterID == "" {
		s.deltas = nil // no delta leads to a restored map, or to the cluster's first one
		s.resetVerified()
	} else {
		d := protocol.EncodeAt(m.ClusterVersion, protocol.MapDelta{Delta: partition.NewDelta(s.last, m)})
		if len(s.deltas) == maxDeltas {
			s.deltas = slices.Clone(s.deltas[maxDeltas/2:]) // copying frees the older half
		}
		s.deltas = append(s.deltas, encodedDelta{from: s.last.Stamp(), to: m.Stamp(), body: d})
	}
	s.last = m
}

// resetVerified forces a new comparison of every follower's map.
func (s *mapStream) resetVerified() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.mu.followers {
		f.verified = false
	}
}

// sendAll brings every follower up to date, and then sends it the keepalive unless that is nil. If a follower reads
// too slowly, sendAll returns a channel that fires when it is time to retry, and otherwise nil.
func (s *mapStream) sendAll(keepalive []byte) (retry <-chan time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	mayBeStale := s.source.mayBeStale()
	for _, f := range s.mu.followers {
		if f.isBacklogged() && now.Before(f.retryAt) {
			continue
		}

		err := s.catchUp(f, mayBeStale)
		if err == nil && keepalive != nil {
			err = s.sendKeepalive(f, keepalive, now)
		}
		s.noteSendResult(f, err, now)
	}

	for _, f := range s.mu.followers {
		if f.isBacklogged() {
			return time.After(slowFollowerRetry)
		}
	}
	return nil
}

// noteSendResult schedules a retry if a follower's connection was full, and drops the follower after any other error.
// The caller holds mu.
func (s *mapStream) noteSendResult(f *follower, err error, now time.Time) {
	switch {
	case err == nil:
		f.retryAt = time.Time{}
	case errors.Is(err, transport.ErrBacklog):
		f.retryAt = now.Add(slowFollowerRetry)
	default:
		// The connection is broken or must not continue. The follower will report its map again when it reconnects.
		delete(s.mu.followers, f.conn)
		_ = f.conn.Close()
	}
}

// sendKeepalive sends a keepalive to a follower that needs it. The caller holds mu.
func (s *mapStream) sendKeepalive(f *follower, keepalive []byte, now time.Time) error {
	if !s.needsKeepalive(f, now) {
		return nil
	}
	if err := f.conn.Send(keepalive); err != nil {
		return err
	}
	f.keepaliveSentAt = now
	return nil
}

// needsKeepalive reports whether the current keepalive should be sent to a follower. The caller holds mu.
func (s *mapStream) needsKeepalive(f *follower, now time.Time) bool {
	if f.keepaliveOnly {
		hasChanged := f.keepaliveSentAt.Before(s.keepaliveChangedAt)
		return hasChanged || now.Sub(f.keepaliveSentAt) >= unchangedKeepaliveInterval
	}
	return !f.foreign || s.frozen
}

// catchUp sends a follower what it lacks. The caller holds mu.
func (s *mapStream) catchUp(f *follower, mayBeStale bool) error {
	newest := s.last.Stamp()
	if s.last.ClusterID == "" || f.keepaliveOnly {
		return nil
	}
	if f.clusterID != "" && f.clusterID != s.last.ClusterID {
		// The follower connected before this cluster was created, and its map is unrelated to this one. Its
		// next handshake will be rejected with an explanation.
		return errOtherCluster
	}

	if f.hasPartialMessage() {
		if err := s.sendChunks(f); err != nil {
			return err
		}
		f.retryAt = time.Time{} // later changes can follow as deltas
	}

	if f.have == newest && !f.wantsSnapshot {
		return nil
	}
	if !f.verified {
		s.verify(f)
		if !f.verified {
			return nil // the follower's map is newer, or from another history
		}
	}
	if mayBeStale && f.have.Version > 0 {
		return nil // the follower holds a map, which may be newer than this coordinator's
	}
	return s.sendChanges(f)
}

// sendChanges brings a follower with a verified map up to date. It prefers deltas, but sends a snapshot if the follower
// reads too slowly, has asked for one, or holds a map that no delta continues. The caller holds mu.
func (s *mapStream) sendChanges(f *follower) error {
	newest := s.last.Stamp()
	if !f.isBacklogged() && !f.wantsSnapshot {
		for i := s.deltaIndex(f.have); i < len(s.deltas); i++ {
			if err := s.send(f, s.deltas[i].body, s.deltas[i].to); err != nil {
				return err
			}
		}
		if f.have == newest {
			return nil
		}
	}
	return s.sendSnapshot(f)
}

// sendSnapshot sends a follower the whole map, which is encoded only once for all followers. The caller holds mu.
func (s *mapStream) sendSnapshot(f *follower) error {
	newest := s.last.Stamp()
	if s.snapshot == nil || s.snapshotStamp != newest {
		s.snapshot = protocol.EncodeAt(s.last.ClusterVersion, protocol.MapSnapshot{Map: s.last})
		s.snapshotStamp = newest
	}

	err := s.send(f, s.snapshot, newest)
	if err == nil || f.hasPartialMessage() { // a partly sent snapshot is completed later
		f.wantsSnapshot = false
	}
	return err
}

// verify compares the follower's map with this history, and records the result in f. The caller holds mu.
func (s *mapStream) verify(f *follower) {
	switch s.source.compareStamp(f.have) {
	case state.KnownStamp:
		f.verified = true
		f.foreign = false
	case state.NewerStamp:
		s.source.onUnknownMap(f.conn, f.have)
	case state.ForeignStamp:
		f.foreign = true
		s.source.onUnknownMap(f.conn, f.have)
	}
}

// deltaIndex returns the index of the delta that continues a map, or len(s.deltas) if there is none.
func (s *mapStream) deltaIndex(have partition.Stamp) int {
	for i := len(s.deltas) - 1; i >= 0; i-- {
		if s.deltas[i].from == have {
			return i
		}
	}
	return len(s.deltas)
}

// send sends a snapshot or a delta, after which the follower holds the map with this stamp. A large
// message is sent in chunks, and continued later if the connection is full. If the message restarted each time,
// a map larger than the connection's buffer would never arrive. The caller holds mu.
func (s *mapStream) send(f *follower, body []byte, stamp partition.Stamp) error {
	body, err := s.translate(body, f.conn)
	if err != nil {
		return err
	}

	if len(body) > s.messageLimit {
		f.partial = partialMessage{body: body, stamp: stamp}
		return s.sendChunks(f)
	}

	if err := f.conn.Send(body); err != nil {
		return err
	}
	f.have = stamp
	return nil
}

// translate re-encodes a snapshot or a delta for a process that only follows the map and does not know its cluster
// version. A node that is too old receives the message unchanged, and stops.
func (s *mapStream) translate(body []byte, to transport.Conn) ([]byte, error) {
	clusterVersion := partition.ClusterVersion(body[0]) // every encoding begins with its cluster version
	if clusterVersion == partition.FirstClusterVersion {
		return body, nil // every process knows this cluster version
	}

	h, _ := to.Identity().(protocol.Handshake)
	if h.Role != protocol.RoleFollower || clusterVersion <= h.ClusterVersions.Highest {
		return body, nil
	}

	cache := &s.lastTranslation
	isCached := bytes.Equal(cache.original, body) &&
		partition.ClusterVersion(cache.translated[0]) == h.ClusterVersions.Highest
	if !isCached {
		m, err := protocol.Decode(body)
		if err != nil {
			return nil, err
		}
		*cache = translation{original: body, translated: protocol.EncodeAt(h.ClusterVersions.Highest, m)}
	}
	return cache.translated, nil
}

// sendChunks sends the rest of a follower's partial message. The caller holds mu.
func (s *mapStream) sendChunks(f *follower) error {
	m := &f.partial
	for m.sent < len(m.body) {
		end := min(m.sent+s.messageLimit, len(m.body))
		chunk := protocol.Chunk{Offset: uint64(m.sent), Size: uint64(len(m.body)), Body: m.body[m.sent:end]}
		if err := f.conn.Send(protocol.Encode(chunk)); err != nil {
			if m.sent == 0 {
				f.partial = partialMessage{} // nothing was sent, so a newer map can replace the message
			}
			return err
		}
		m.sent = end
	}

	f.have = m.stamp
	f.partial = partialMessage{}
	return nil
}
