package mapclient

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// coordinator is the client's link to one coordinator. The link reconnects whenever its connection breaks.
type coordinator struct {
	addr       string
	configured bool // the address comes from Config.Coordinators, not from another coordinator
	conn       transport.Link

	// The fields below belong to the goroutine of supervise.
	wasConnected bool
	warnedAt     time.Time // when the client last warned that the coordinator is unreachable
}

// session is the state of a link that lasts for a single connection.
type session struct {
	theirs protocol.Handshake
	chunks protocol.ChunkAssembler // only the connection's goroutine uses the field
}

// identity returns the coordinator's handshake, or false while disconnected.
func (coord *coordinator) identity() (protocol.Handshake, bool) {
	if s, ok := coord.conn.Identity().(*session); ok {
		return s.theirs, true
	}
	return protocol.Handshake{}, false
}

// isIn reports whether the connection leads to a member of a group. While the group is unknown, all do.
func (coord *coordinator) isIn(group []knownCoordinator) bool {
	return group == nil || slices.ContainsFunc(group, coord.leadsTo)
}

// leadsTo reports whether the connection matches a member's address or name.
func (coord *coordinator) leadsTo(member knownCoordinator) bool {
	return coord.addr == member.PeerAddr || coord.hasName(member.ID)
}

// hasName reports whether the connection is up and leads to the coordinator with that ID.
func (coord *coordinator) hasName(id string) bool {
	h, connected := coord.identity()
	return connected && h.Name == id
}

// connect dials all coordinators of the configuration.
func (c *Client) connect() {
	var links []*coordinator
	for _, addr := range c.config.Coordinators {
		links = append(links, c.dial(addr, true /* configured */))
	}
	c.connections.Store(&links)
}

func (c *Client) dial(addr string, configured bool) *coordinator {
	coord := &coordinator{addr: addr, configured: configured}
	coord.conn = c.config.Network.Dial(addr, transport.Options{
		Certificates: c.config.Certificates,
		Handshake:    c.handshake,
		Verify:       c.verify,
		Handler:      streamHandler{c: c, from: coord},
		Logger:       c.log,
		OnDialError:  func(error) { signal(c.stream.check) },
		NoYield:      true, // a heartbeat must not wait for the goroutines of all requests
		Clock:        c.config.ClusterClock,
		ClockOwner:   c.clockOwner,
	})
	return coord
}

// clockOwner implements transport.Options.ClockOwner.
func (c *Client) clockOwner(identity any) (clusterclock.Server, bool) {
	name := identity.(*session).theirs.Name
	return clusterclock.Server{ID: name, IsCoordinator: true}, c.clusterVersion().HasClusterTime()
}

// coordinators returns the connections to all known coordinators. The list is immutable.
func (c *Client) coordinators() []*coordinator { return *c.connections.Load() }

// ConnectedCoordinators returns the links to all coordinators that are connected.
func (c *Client) ConnectedCoordinators() (links []transport.Link) {
	for _, coord := range c.coordinators() {
		if coord.conn.Connected() {
			links = append(links, coord.conn)
		}
	}
	return links
}

// BestCoordinator returns the link on which to send a request. It prefers the leader, then the followed
// coordinator, then any other connected one. It returns nil if none is connected.
func (c *Client) BestCoordinator() transport.Link {
	leader := ""
	if keepalive := c.keepalive.Load(); keepalive != nil {
		leader = keepalive.Leader
	}

	followed := c.stream.coordinator()
	var fallback transport.Link
	for _, coord := range c.coordinators() {
		h, connected := coord.identity()
		switch {
		case !connected:
			continue
		case leader != "" && h.Name == leader:
			return coord.conn
		case fallback == nil || coord == followed:
			fallback = coord.conn
		}
	}
	return fallback
}

// updateCoordinators dials the coordinators that another one has named, and disconnects
// from those that left the group. A node sends heartbeats to all coordinators, so that each
// coordinator can lead. Configured addresses are never removed: restored coordinators may return there.
func (c *Client) updateCoordinators() {
	group := c.group()
	var links, removed []*coordinator
	for _, coord := range c.coordinators() {
		if coord.configured || (coord.isIn(group) && !c.isDuplicate(coord)) {
			links = append(links, coord)
		} else {
			removed = append(removed, coord)
		}
	}

	dialed := false
	for _, m := range group {
		if !slices.ContainsFunc(links, func(coord *coordinator) bool { return coord.leadsTo(m) }) {
			links = append(links, c.dial(m.PeerAddr, false /* configured */))
			dialed = true
		}
	}
	if len(removed) == 0 && !dialed {
		return
	}

	c.connections.Store(&links)
	for _, coord := range removed {
		_ = coord.conn.Close()
	}
}

// members returns the connections to members of the group, omitting configured addresses that it no longer uses.
func (c *Client) members() []*coordinator {
	group := c.group()
	isUnlisted := func(coord *coordinator) bool { return !coord.isIn(group) }
	links := slices.DeleteFunc(slices.Clone(c.coordinators()), isUnlisted)
	if len(links) > 0 {
		return links
	}
	return c.coordinators() // the new members are about to be dialed
}

// isDuplicate reports whether a learned address leads to a coordinator that is configured
// under another address.
func (c *Client) isDuplicate(coord *coordinator) bool {
	h, connected := coord.identity()
	return connected && slices.ContainsFunc(c.coordinators(), func(other *coordinator) bool {
		return other.configured && other.hasName(h.Name)
	})
}
