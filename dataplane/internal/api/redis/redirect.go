package redis

import (
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// mapSpreadTime is how long a new map may take to reach the other nodes.
const mapSpreadTime = 50 * time.Millisecond

// movedError sends the client to another node.
type movedError struct{ replyError }

func moved(slot int, addr string) movedError {
	return movedError{replyError("MOVED " + strconv.Itoa(slot) + " " + addr)}
}

func isMoved(err error) bool { return errors.As(err, new(movedError)) }

// errorReplyWithoutMoved returns the reply for a failed command that belongs to no slot, and so cannot be redirected.
func (c *conn) errorReplyWithoutMoved(failure error) resp.Reply {
	return c.errorReply(failure, severalSlots)
}

// redirect returns MOVED if another node is the primary of a slot. If that node is down, redirect returns nil, and
// this node forwards the command itself. After a change of the map, redirect may block for up to mapSpreadTime.
func (s *Server) redirect(slot int) error {
	primary, untilSpread := s.observePrimary(slot)
	if untilSpread > 0 {
		// Give a new map time to spread. A primary without it would send the client back, and clients give up after a
		// few redirections.
		wait.Sleep(s.ctx, untilSpread)
		primary, _ = s.observePrimary(slot) // a command waits only once, even if another map has arrived
	}

	if primary == nil {
		return nil
	}
	return moved(slot, primary.addr())
}

// observePrimary returns the remotePrimary of a slot in the newest map. If there is one, it also records the map in
// newestMap, and returns how much longer the map may take to reach the other nodes.
func (s *Server) observePrimary(slot int) (primary *endpoint, untilSpread time.Duration) {
	m := s.backend.Map()
	primary = s.remotePrimary(m, slot)
	if primary == nil {
		return nil, 0
	}
	return primary, mapSpreadTime - s.newestMap.observe(m.Version)
}

// remotePrimary returns the primary of a slot, or nil unless that is another node which clients can reach.
func (s *Server) remotePrimary(m *partition.Map, slot int) *endpoint {
	if m == nil || !m.Placed() {
		return nil
	}
	return s.remoteEndpoint(m, configurationOf(m, slot).Primary)
}

// remoteEndpoint is like endpointOf, but returns nil for this node.
func (s *Server) remoteEndpoint(m *partition.Map, id partition.NodeID) *endpoint {
	if id == s.backend.Self() {
		return nil
	}
	return s.endpointOf(m, id)
}

// otherAddr returns the address of another live node for a slot, or "". It prefers the slot's primary, and then
// other primaries, because a node that is stuck or about to stop may look live but is soon primary of no partition.
func (s *Server) otherAddr(slot int) string {
	m := s.backend.Map()
	if m == nil || !m.Placed() {
		return ""
	}

	first := int(configurationOf(m, slot).ID)
	for i := range m.Partitions {
		primary := m.Partitions[(first+i)%len(m.Partitions)].Primary
		if e := s.remoteEndpoint(m, primary); e != nil {
			return e.addr()
		}
	}
	for i := range m.Nodes {
		if e := s.remoteEndpoint(m, m.Nodes[i].ID); e != nil {
			return e.addr()
		}
	}
	return ""
}

// mapAge records when the server first saw the newest map. It is safe for concurrent use.
type mapAge struct {
	mu      sync.Mutex // guards the other fields
	version uint64
	seenAt  time.Time
}

// observe records the version of a map, and returns for how long the newest one has been known.
func (a *mapAge) observe(version uint64) (age time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if version > a.version {
		a.version = version
		a.seenAt = time.Now()
	}
	return time.Since(a.seenAt)
}
