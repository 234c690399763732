package cluster

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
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
	// If one takes longer, the log of the followed coordinator has stalled.
	newerMapTimeout = 500 * time.Millisecond
)

// mapStream is the stream of map changes from one coordinator, the followed one.
type mapStream struct {
	check chan struct{} // wakes supervise
	mu    struct {
		sync.Mutex
		connections map[*coordinator]transport.Conn // current connection of each coordinator
		coordinator *coordinator
		conn        transport.Conn // connection of the stream; nil if it is down
		streamCount uint64         // number of streams so far
		rollback    rollback       // last report that the coordinators went back to an old map
		recovered   rollback       // the last one that has ended with a new map
		lastMessage time.Time      // last message of the stream
		lastLeader  time.Time      // last keepalive with a leader, or start of the stream
		leaderAt    time.Time      // last keepalive with a leader
		lastCurrent time.Time      // last keepalive with a map at least as new as the client's
		newer       newerMap
	}
}

// newerMap is a coordinator that has a newer map than the followed one has sent.
type newerMap struct {
	from    *coordinator
	version uint64
	since   time.Time
}

// rollback describes a report that the coordinators went back to an old map. The same
// backup can be restored twice with the same id. The number of the stream tells the two
// restores apart, because each one ends the stream.
type rollback struct {
	stream  uint64
	id      uint64 // Keepalive.FrozenSince
	version uint64 // version of the coordinators' map
}

// rollback returns the last report of the followed stream.
func (s *mapStream) rollback() rollback {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.rollback
}

// coordinator returns the followed coordinator, or the last one that was followed. It is
// nil before the first.
func (s *mapStream) coordinator() *coordinator {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.coordinator
}

// chooseOther returns another coordinator to follow if the stream has a problem. It prefers
// a coordinator with a newer map than version have, then takes the next connected one in
// the order of the configuration. That may be the same coordinator again. It returns false
// if the stream is fine or no coordinator is connected.
func (s *mapStream) chooseOther(links []*coordinator, now time.Time, have uint64) (*coordinator, transport.Conn, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a := s.mu.newer; a.version > have && now.Sub(a.since) >= newerMapTimeout && a.from != s.mu.coordinator && s.mu.connections[a.from] != nil {
		return a.from, s.mu.connections[a.from], true
	}
	if s.mu.conn != nil && now.Sub(s.mu.lastMessage) < silenceTimeout && now.Sub(s.mu.lastLeader) < silenceTimeout && now.Sub(s.mu.lastCurrent) < lagTimeout {
		return nil, nil, false
	}
	at := slices.Index(links, s.mu.coordinator)
	for i := range links {
		l := links[(at+1+i)%len(links)]
		if conn := s.mu.connections[l]; conn != nil {
			return l, conn, true
		}
	}
	return nil, nil, false
}

// streamHandler receives the messages of one coordinator. It implements transport.Handler.
type streamHandler struct {
	c    *Client
	from *coordinator
}

// Up implements transport.Handler. It follows this coordinator if there is no stream, or if the
// stream used a connection that this one replaces.
func (h streamHandler) Up(conn transport.Conn) {
	if s, is := conn.Identity().(*session); is {
		h.from.name.Store(&s.theirs.Name)
	}
	h.c.stream.mu.Lock()
	if h.c.stream.mu.connections == nil {
		h.c.stream.mu.connections = make(map[*coordinator]transport.Conn)
	}
	idle := h.c.stream.mu.conn == nil || h.c.stream.mu.conn == h.c.stream.mu.connections[h.from]
	h.c.stream.mu.connections[h.from] = conn
	h.c.stream.mu.Unlock()
	if idle {
		h.c.startStream(h.from, conn)
	}
	signal(h.c.stream.check)
	h.c.reportAccessVersion(conn)
}

// Down implements transport.Handler.
func (h streamHandler) Down(conn transport.Conn, _ error) {
	defer signal(h.c.stream.check)
	h.c.stream.mu.Lock()
	defer h.c.stream.mu.Unlock()
	if h.c.stream.mu.connections[h.from] == conn { // else another connection has replaced it
		h.from.name.Store(nil) // another coordinator may get the address
		delete(h.c.stream.mu.connections, h.from)
	}
	if h.c.stream.mu.conn == conn {
		h.c.stream.mu.conn = nil
	}
}

// Message implements transport.Handler.
func (h streamHandler) Message(conn transport.Conn, body []byte) {
	m, err := protocol.Decode(body)
	if err != nil {
		h.c.log.Warn("coordinator sent an invalid message; reconnecting", "addr", h.from.addr, "err", err)
		_ = conn.Close()
		return
	}
	switch m := m.(type) {
	case protocol.CopyHints:
		h.c.handleHints(h.from, m)
		return
	case protocol.AccessTable:
		h.c.takeAccessTable(m.Table)
		return
	case protocol.AccessVersion:
		h.c.returnAccessTable(conn, m.Version)
		return
	}
	if b, is := m.(protocol.Keepalive); is {
		if last := h.c.announced.Swap(&b.Coordinators); last == nil || !slices.Equal(*last, b.Coordinators) {
			defer signal(h.c.stream.check)
		}
		h.c.stream.recordNewerMap(h.from, &b, h.c.Map().Version)
	}
	if h.c.recordActivity(conn, m) { // else the client follows another stream now
		h.handleStream(conn, m)
	}
}

// handleStream handles a message of the followed stream.
func (h streamHandler) handleStream(conn transport.Conn, m protocol.Message) {
	if chunk, is := m.(protocol.Chunk); is {
		s, is := conn.Identity().(*session)
		if !is {
			return
		}
		var err error
		if m, err = s.chunks.Add(chunk); err != nil {
			h.c.log.Warn("coordinator sent a malformed map; reconnecting", "addr", h.from.addr, "err", err)
			_ = conn.Close()
			return
		}
	}
	switch m := m.(type) {
	case protocol.MapSnapshot:
		if id := h.c.ClusterID(); id != "" && id != m.Map.ClusterID {
			h.c.log.Error("coordinator sent the map of another cluster; reconnecting", "addr", h.from.addr, "cluster", m.Map.ClusterID)
			_ = conn.Close()
			return
		}
		h.c.takeSnapshot(m)
	case protocol.MapDelta:
		h.c.takeDelta(conn, m.Delta)
	case protocol.Keepalive:
		h.c.takeKeepalive(&m)
	}
}

// takeKeepalive stores a keepalive of the followed coordinator.
func (c *Client) takeKeepalive(m *protocol.Keepalive) {
	last := c.keepalive.Swap(m)
	if c.stream.recordRollback(m) {
		c.notifier.notify() // the node must report its replicas, or need not wait any more
	}
	if last == nil || last.Leader != m.Leader || !slices.Equal(last.SuspectedNodes, m.SuspectedNodes) {
		c.notifier.redeliver() // the cluster's health may have changed
	}
}

// Request implements transport.Handler. Coordinators send no requests.
func (h streamHandler) Request(_ transport.Conn, _ []byte, reply func([]byte)) {
	reply(protocol.Encode(protocol.Reply{Code: protocol.Invalid, Text: "a client accepts no requests"}))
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
	if _, is := m.(protocol.Chunk); is {
		c.stream.mu.lastLeader, c.stream.mu.lastCurrent = now, now // keepalives follow after the map
		c.stream.mu.newer.since = now                              // this chunk may belong to the newer map
	}
	if b, is := m.(protocol.Keepalive); is {
		if b.Leader != "" {
			c.stream.mu.lastLeader, c.stream.mu.leaderAt = now, now
		}
		if b.Version >= c.Map().Version || b.FrozenSince != 0 {
			c.stream.mu.lastCurrent = now
		}
	}
	return true
}

// leaderAt returns when the followed coordinator last reported that there is a leader.
func (s *mapStream) leaderAt() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.leaderAt
}

// recordNewerMap records that a coordinator has a newer map than this client. It ignores
// coordinators that went back to an old map, and those without a leader.
func (s *mapStream) recordNewerMap(from *coordinator, b *protocol.Keepalive, have uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b.Version <= have || b.Leader == "" || b.FrozenSince != 0 || from == s.mu.coordinator {
		return
	}
	switch a := &s.mu.newer; {
	case a.version <= have:
		*a = newerMap{from: from, version: b.Version, since: time.Now()}
		signal(s.check)
	case s.mu.connections[a.from] == nil:
		a.from = from
	}
}

// recordRollback records what a keepalive reports about an old map. It returns false if
// nothing has changed.
func (s *mapStream) recordRollback(b *protocol.Keepalive) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	reported := rollback{}
	if b.FrozenSince != 0 && (b.FrozenSince != s.mu.recovered.id || s.mu.streamCount != s.mu.recovered.stream) {
		reported = rollback{stream: s.mu.streamCount, id: b.FrozenSince, version: b.Version}
	}
	fresh := reported != s.mu.rollback
	s.mu.rollback = reported
	return fresh
}

// endRollback is called before a new map becomes current. An old map does not change before an operator has
// recovered it. If the node reported its replicas after that, they would wait for yet another map, and serve nothing.
func (s *mapStream) endRollback(version uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.rollback.id != 0 && version > s.mu.rollback.version {
		s.mu.recovered, s.mu.rollback = s.mu.rollback, rollback{}
	}
}

// takeSnapshot replaces the map.
func (c *Client) takeSnapshot(s protocol.MapSnapshot) {
	c.mapUpdate.Lock()
	defer c.mapUpdate.Unlock()
	cur := c.Map()
	if own := c.config.Application; own != "" && own != s.Map.Application {
		if c.refused.Load() == nil {
			c.handleRefusal(&RefusedError{Node: c.config.NodeID, Reason: fmt.Sprintf(
				"this program is for application %q, the cluster serves %q", own, s.Map.Application), Temporary: c.accepted.Load()})
		}
		return
	}
	if s.Map.Version <= cur.Version {
		return
	}
	c.publish(s.Map)
}

// takeDelta applies a delta to the map. If it does not fit, takeDelta requests a snapshot.
func (c *Client) takeDelta(conn transport.Conn, d partition.Delta) {
	c.mapUpdate.Lock()
	defer c.mapUpdate.Unlock()
	cur := c.Map()
	if d.Version <= cur.Version {
		return
	}
	next, err := cur.Apply(d)
	if err != nil {
		if !errors.Is(err, partition.ErrGap) {
			c.log.Warn("map delta does not fit; requesting a snapshot", "err", err)
		}
		_ = conn.Send(protocol.Encode(protocol.Follow{Stamp: cur.Stamp(), WantSnapshot: true, ClusterID: c.ClusterID()}))
		return
	}
	c.publish(next)
}

// startStream requests the stream on a connection and stops the previous one.
func (c *Client) startStream(from *coordinator, conn transport.Conn) {
	now := time.Now()
	c.stream.mu.Lock()
	old := c.stream.mu.conn
	c.stream.mu.coordinator, c.stream.mu.conn = from, conn
	c.stream.mu.streamCount++
	c.stream.mu.lastMessage, c.stream.mu.lastLeader, c.stream.mu.lastCurrent = now, now, now
	if c.stream.mu.newer.since = now; c.stream.mu.newer.from == from {
		c.stream.mu.newer = newerMap{}
	}
	c.stream.mu.Unlock()
	if old != nil && old != conn {
		_ = old.Send(protocol.Encode(protocol.Follow{Stop: true}))
	}
	_ = conn.Send(protocol.Encode(protocol.Follow{Stamp: c.Map().Stamp(), ClusterID: c.ClusterID()}))
}
