package mapclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// coordinator is the connection to one coordinator.
type coordinator struct {
	addr       string
	configured bool // the address comes from Config.Coordinators, not from another coordinator
	conn       transport.Link

	// The fields below belong to the goroutine of supervise.
	wasConnected bool
	warned       time.Time // when the client last warned that the coordinator is unreachable
}

// session is one connection to a coordinator.
type session struct {
	theirs protocol.Handshake
	chunks protocol.ChunkAssembler // only the connection's goroutine uses the field
}

// identity returns the coordinator's handshake, or false while disconnected.
func (l *coordinator) identity() (protocol.Handshake, bool) {
	if s, ok := l.conn.Identity().(*session); ok {
		return s.theirs, true
	}
	return protocol.Handshake{}, false
}

// connect dials all coordinators of the configuration.
func (c *Client) connect() {
	var links []*coordinator
	for _, addr := range c.config.Coordinators {
		links = append(links, c.dial(addr, true))
	}
	c.connections.Store(&links)
}

func (c *Client) dial(addr string, configured bool) *coordinator {
	l := &coordinator{addr: addr, configured: configured}
	l.conn = c.config.Network.Dial(addr, transport.Options{
		Certificates: c.config.Certificates,
		Handshake:    c.handshake,
		Verify:       c.verify,
		Handler:      streamHandler{c: c, from: l},
		Logger:       c.log,
		OnDialError:  func(error) { signal(c.stream.check) },
		NoYield:      true, // a heartbeat must not wait for the goroutines of all requests
		Clock:        c.config.ClusterClock,
		ClockOwner:   c.clockOwner,
	})
	return l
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
	for _, l := range c.coordinators() {
		if l.conn.Connected() {
			links = append(links, l.conn)
		}
	}
	return links
}

func (c *Client) handshake() []byte {
	role := protocol.RoleNode
	if c.config.IsFollower {
		role = protocol.RoleFollower
	}

	return protocol.Handshake{
		Role:            role,
		Name:            string(c.config.NodeID),
		ClusterID:       c.ClusterID(),
		Application:     c.config.Application,
		Store:           c.config.Store,
		Incarnation:     c.config.Incarnation,
		ClusterVersions: partition.OwnClusterVersions(c.clusterVersion()),
		Generation:      c.generation.Load(),
	}.Encode()
}

// clusterVersion returns the cluster version, as far as this process knows.
func (c *Client) clusterVersion() partition.ClusterVersion {
	if c.config.StoredClusterVersion == nil {
		return c.Map().ClusterVersion
	}
	return max(c.config.StoredClusterVersion(), c.Map().ClusterVersion)
}

// verify implements transport.Options.Verify.
func (c *Client) verify(theirs []byte, peer *certs.Peer) (any, error) {
	h, err := protocol.DecodeHandshake(theirs)
	if err != nil {
		return nil, err
	}
	if h.Role != protocol.RoleCoordinator {
		return nil, errors.New("the peer is not a coordinator")
	}
	if err := peer.Check(certs.Coordinator, h.Name); err != nil {
		return nil, err
	}

	if own := c.ClusterID(); own != "" && h.ClusterID != "" && own != h.ClusterID {
		return nil, fmt.Errorf("this process belongs to cluster %s, coordinator %s to cluster %s",
			own, h.Name, h.ClusterID)
	}
	if own := c.config.Application; own != "" && h.Application != "" && own != h.Application {
		return nil, fmt.Errorf("this process is for application %q, the cluster serves %q", own, h.Application)
	}

	if err := h.ClusterVersions.Check(c.clusterVersion()); err != nil && !c.config.IsFollower {
		return nil, err
	}
	if h.ClusterID != "" && h.Generation < c.generation.Load() {
		err := fmt.Errorf("coordinator %s lacks the last change or restore of the coordinators: "+
			"it lags, or has an old data directory", h.Name)
		return nil, transport.WithRejectCode(transport.RejectStale, err)
	}
	return &session{theirs: h}, nil
}

// allRejected returns the reason if every coordinator rejected this client's handshake, or
// the client rejected theirs permanently.
func (c *Client) allRejected() (string, bool) {
	reason := ""
	for _, l := range c.members() {
		rejection, isRejected := errors.AsType[*transport.RejectedError](l.conn.Err())
		if !isRejected || rejection.Code == transport.RejectStale {
			return "", false
		}
		reason = rejection.Reason
	}
	return reason, true
}

// wasRemoved reports whether the node was removed and its certificate revoked before it could ask the
// coordinators. In that case the map no longer contains the node, and every coordinator rejects its certificate.
func (c *Client) wasRemoved() bool {
	if _, known := c.Map().Node(c.config.NodeID); known || !c.accepted.Load() {
		return false
	}

	mayAccept := func(l *coordinator) bool { return !errors.Is(l.conn.Err(), certs.ErrRejected) }
	return !slices.ContainsFunc(c.members(), mayAccept)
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
	for _, l := range c.coordinators() {
		h, connected := l.identity()
		switch {
		case !connected:
			continue
		case leader != "" && h.Name == leader:
			return l.conn
		case fallback == nil || l == followed:
			fallback = l.conn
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
	for _, l := range c.coordinators() {
		if l.configured || (l.isIn(group) && !c.isDuplicate(l)) {
			links = append(links, l)
		} else {
			removed = append(removed, l)
		}
	}

	dialed := false
	for _, m := range group {
		if !slices.ContainsFunc(links, func(l *coordinator) bool { return l.leadsTo(m) }) {
			links = append(links, c.dial(m.PeerAddr, false))
			dialed = true
		}
	}
	if len(removed) == 0 && !dialed {
		return
	}

	c.connections.Store(&links)
	for _, l := range removed {
		_ = l.conn.Close()
	}
}

// isIn reports whether the connection leads to a member of a group. While the group is unknown, all do.
func (l *coordinator) isIn(group []knownCoordinator) bool {
	return group == nil || slices.ContainsFunc(group, l.leadsTo)
}

// leadsTo reports whether the connection matches a member's address or name.
func (l *coordinator) leadsTo(member knownCoordinator) bool {
	return l.addr == member.PeerAddr || l.hasName(member.ID)
}

// members returns the connections to members of the group, omitting configured addresses that it no longer uses.
func (c *Client) members() []*coordinator {
	group := c.group()
	links := slices.DeleteFunc(slices.Clone(c.coordinators()), func(l *coordinator) bool { return !l.isIn(group) })
	if len(links) > 0 {
		return links
	}
	return c.coordinators() // the new members are about to be dialed
}

// isDuplicate reports whether a learned address leads to a coordinator that is configured
// under another address.
func (c *Client) isDuplicate(l *coordinator) bool {
	h, connected := l.identity()
	return connected && slices.ContainsFunc(c.coordinators(), func(other *coordinator) bool {
		return other.configured && other.hasName(h.Name)
	})
}

// hasName reports whether the connection is up and leads to the coordinator with that ID.
func (l *coordinator) hasName(id string) bool {
	h, connected := l.identity()
	return connected && h.Name == id
}

// requestTimeout limits one request. A leader that hangs is replaced sooner.
const requestTimeout = 2 * time.Second

// Request sends a request to a coordinator, and calls done with the reply. done must not block.
func Request(to transport.Link, m protocol.Message, done func(protocol.Reply, error)) {
	// The coordinator gives up a little earlier, so that its explanation arrives before our own timeout.
	request := protocol.TimedRequest{Timeout: requestTimeout - requestTimeout/10, Request: encodeRequest(to, m)}
	to.Call(protocol.Encode(request), requestTimeout, func(raw []byte, err error) {
		if err != nil {
			done(protocol.Reply{}, err)
			return
		}
		done(decodeReply(raw))
	})
}

func decodeReply(raw []byte) (protocol.Reply, error) {
	decoded, err := protocol.Decode(raw)
	if err != nil {
		return protocol.Reply{}, err
	}

	reply, isReply := decoded.(protocol.Reply)
	if !isReply {
		return protocol.Reply{}, protocol.ErrMalformed
	}
	return reply, nil
}

// encodeRequest encodes a registration in the newest format that both sides know, because a new node has no map
// that names the cluster version. The leader drops the fields that the cluster version lacks.
func encodeRequest(to transport.Link, m protocol.Message) []byte {
	_, isRegistration := m.(protocol.Register)
	if s, isConnected := to.Identity().(*session); isConnected && isRegistration {
		return protocol.EncodeAt(min(s.theirs.ClusterVersions.Highest, partition.HighestClusterVersion()), m)
	}
	return protocol.Encode(m)
}

// Call sends a request to the best coordinator, and waits for the reply.
func (c *Client) Call(ctx context.Context, m protocol.Message) (protocol.Reply, error) {
	to := c.BestCoordinator()
	if to == nil {
		return protocol.Reply{}, errNotConnected
	}

	type outcome struct {
		reply protocol.Reply
		err   error
	}
	replied := make(chan outcome, 1)
	Request(to, m, func(reply protocol.Reply, err error) { replied <- outcome{reply, err} })

	select {
	case o := <-replied:
		return o.reply, o.err
	case <-ctx.Done():
		return protocol.Reply{}, ctx.Err()
	case <-c.ctx.Done():
		return protocol.Reply{}, ErrClosed
	}
}

var errNotConnected = errors.New("no coordinator is connected")
