package mapclient

import (
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/transport"
)

const (
	// silenceTimeout is how long the followed coordinator may send nothing, or have no
	// leader, before the client switches to another. Keepalives come every 250 ms.
	silenceTimeout = time.Second
	// lagTimeout is how long the followed coordinator may have an older map than the
	// client.
	lagTimeout = 2 * time.Second
	// newerMapTimeout is how long another coordinator may have a newer map than the
	// followed one has sent. Changes normally reach all coordinators within milliseconds.
	// If a change takes longer, the log of the followed coordinator has stalled.
	newerMapTimeout = 500 * time.Millisecond
)

// mapStream is the stream of map changes from one coordinator, the followed one.
type mapStream struct {
	check chan struct{} // a signal wakes supervise
	mu    struct {
		sync.Mutex
		connections     map[*coordinator]transport.Conn // each connected coordinator has an entry
		coordinator     *coordinator
		conn            transport.Conn // the stream's connection; nil while the stream is down
		streamCount     uint64         // the number of streams started
		freeze          freeze         // the freeze that the stream currently reports
		recovered       freeze         // the freeze that a new map has ended
		lastMessage     time.Time      // when the stream last delivered anything
		leaderWaitStart time.Time      // like leaderAt, but also reset by a new stream and by each chunk of a map
		leaderAt        time.Time      // when a keepalive last named a leader
		lastCurrent     time.Time      // when a keepalive last had a map at least as new as the client's
		newer           newerMap
	}
}

// newerMap is a coordinator that has a newer map than the followed one has sent.
type newerMap struct {
	from    *coordinator
	version uint64
	since   time.Time
}

// freeze describes a report that the coordinators went back to an old map. The same
// backup can be restored twice with the same id. The number of the stream tells the two
// restores apart, because each restore ends the stream.
type freeze struct {
	stream  uint64
	id      uint64 // the value of Keepalive.FrozenSince
	version uint64 // the version of the coordinators' map
}

// noFreeze means that the coordinators' map is not frozen.
var noFreeze = freeze{}

// freeze returns the last report of the followed stream.
func (s *mapStream) freeze() freeze {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.freeze
}

// coordinator returns the followed coordinator, or the last one that was followed. It returns
// nil before the first stream.
func (s *mapStream) coordinator() *coordinator {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.coordinator
}

// chooseOther returns a coordinator to switch to if the stream is unhealthy. It prefers a
// coordinator whose map is newer than the client's own version, and otherwise takes the next connected one in
// the configured order, which may be the followed coordinator again. It returns false if the
// stream is healthy or no coordinator is connected.
func (s *mapStream) chooseOther(
	links []*coordinator, now time.Time, ownVersion uint64,
) (*coordinator, transport.Conn, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	newer := s.mu.newer
	isOverdue := newer.version > ownVersion && now.Sub(newer.since) >= newerMapTimeout
	isOvertaken := isOverdue && newer.from != s.mu.coordinator
	if conn := s.mu.connections[newer.from]; isOvertaken && conn != nil {
		return newer.from, conn, true
	}

	isActive := s.mu.conn != nil && now.Sub(s.mu.lastMessage) < silenceTimeout
	hasLeader := now.Sub(s.mu.leaderWaitStart) < silenceTimeout
	isCurrent := now.Sub(s.mu.lastCurrent) < lagTimeout
	if isActive && hasLeader && isCurrent {
		return nil, nil, false
	}

	followed := slices.Index(links, s.mu.coordinator)
	for i := range links {
		candidate := links[(followed+1+i)%len(links)]
		if conn := s.mu.connections[candidate]; conn != nil {
			return candidate, conn, true
		}
	}
	return nil, nil, false
}

// leaderAt returns when the followed coordinator last reported that there is a leader.
func (s *mapStream) leaderAt() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.leaderAt
}

// recordNewerMap records that a coordinator has a newer map than this client. It ignores
// coordinators that went back to an old map, and those without a leader.
func (s *mapStream) recordNewerMap(from *coordinator, m *protocol.Keepalive, ownVersion uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	isNewer := m.Version > ownVersion && m.Leader != "" && m.FrozenSince == 0
	if !isNewer || from == s.mu.coordinator {
		return
	}

	switch newer := &s.mu.newer; {
	case newer.version <= ownVersion: // the client has caught up with the previous record
		*newer = newerMap{from: from, version: m.Version, since: time.Now()}
		signal(s.check)
	case s.mu.connections[newer.from] == nil: // replace a disconnected source without restarting the timeout
		newer.from = from
	}
}

// recordFreeze records what a keepalive reports about an old map. It returns false if
// nothing has changed.
func (s *mapStream) recordFreeze(m *protocol.Keepalive) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	reported := noFreeze
	isRecovered := m.FrozenSince == s.mu.recovered.id && s.mu.streamCount == s.mu.recovered.stream
	if m.FrozenSince != 0 && !isRecovered {
		reported = freeze{stream: s.mu.streamCount, id: m.FrozenSince, version: m.Version}
	}

	changed := reported != s.mu.freeze
	s.mu.freeze = reported
	return changed
}

// endFreeze is called before a new map becomes current. A frozen map changes only when an operator recovers it, so
// a higher version ends the freeze. The node must not report its replicas after that, because they would then wait
// for yet another map and serve nothing.
func (s *mapStream) endFreeze(version uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.freeze != noFreeze && version > s.mu.freeze.version {
		s.mu.recovered = s.mu.freeze
		s.mu.freeze = noFreeze
	}
}

// nextCheck returns the time until chooseOther could first find a problem, unless an event wakes supervise.
// Messages of the followed coordinator only postpone its limits.
func (s *mapStream) nextCheck(now time.Time, ownVersion uint64) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()

	next := now.Add(superviseMax)
	checkBy := func(limit time.Time) {
		if limit.Before(next) {
			next = limit
		}
	}

	if s.mu.conn != nil {
		checkBy(s.mu.lastMessage.Add(silenceTimeout))
		checkBy(s.mu.leaderWaitStart.Add(silenceTimeout))
		checkBy(s.mu.lastCurrent.Add(lagTimeout))
	}
	if s.mu.newer.version > ownVersion {
		checkBy(s.mu.newer.since.Add(newerMapTimeout))
	}
	return max(next.Sub(now), superviseMin)
}

// recordActivity records a message of the followed stream. It returns false if conn is not
// the followed connection.
func (c *Client) recordActivity(conn transport.Conn, m protocol.Message) bool {
	now := time.Now()
	c.stream.mu.Lock()
	defer c.stream.mu.Unlock()
	if c.stream.mu.conn != conn {
		return false
	}

	c.stream.mu.lastMessage = now
	switch m := m.(type) {
	case protocol.Chunk:
		// No keepalives arrive while a map is being sent, so a chunk stands in for them.
		c.stream.mu.leaderWaitStart = now
		c.stream.mu.lastCurrent = now
		c.stream.mu.newer.since = now // this chunk may belong to the newer map
	case protocol.Keepalive:
		if m.Leader != "" {
			c.stream.mu.leaderWaitStart = now
			c.stream.mu.leaderAt = now
		}
		// A frozen map is expected to be older than the client's, so it does not count as lag.
		if m.Version >= c.Map().Version || m.FrozenSince != 0 {
			c.stream.mu.lastCurrent = now
		}
	}
	return true
}

// startStream requests the stream on a connection and stops the previous one.
func (c *Client) startStream(from *coordinator, conn transport.Conn) {
	now := time.Now()
	c.stream.mu.Lock()
	old := c.stream.mu.conn
	c.stream.mu.coordinator = from
	c.stream.mu.conn = conn
	c.stream.mu.streamCount++
	c.stream.mu.lastMessage = now
	c.stream.mu.leaderWaitStart = now
	c.stream.mu.lastCurrent = now
	c.stream.mu.newer.since = now
	if c.stream.mu.newer.from == from {
		c.stream.mu.newer = newerMap{}
	}
	c.stream.mu.Unlock()

	// If a message is lost, the new stream stays silent and supervise replaces it; the old one is ignored.
	if old != nil && old != conn {
		_ = old.Send(protocol.Encode(protocol.Follow{Stop: true}))
	}
	_ = conn.Send(protocol.Encode(protocol.Follow{Stamp: c.Map().Stamp(), ClusterID: c.ClusterID()}))
}

const (
	// superviseMin is the shortest time between two checks of the stream that no event caused.
	superviseMin = 50 * time.Millisecond
	// superviseMax is the longest time. Everything that may need an earlier check wakes
	// supervise.
	superviseMax = 10 * time.Second
)

// supervise switches to another coordinator when the followed one is silent, has no leader,
// or does not advance. supervise runs when a connection or the list of coordinators changes, and when a
// limit of the stream may have passed: about once a second, because an idle process should
// rarely wake.
func (c *Client) supervise() {
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.stream.check:
		case <-timer.C:
		}

		now := time.Now()
		c.updateCoordinators()
		c.reportUnreachable(now)
		next, conn, shouldSwitch := c.stream.chooseOther(c.coordinators(), now, c.Map().Version)
		if shouldSwitch {
			c.startStream(next, conn)
		}
		c.checkHandshakeRejections()

		timer.Reset(c.stream.nextCheck(time.Now(), c.Map().Version))
	}
}
