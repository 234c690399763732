package cluster

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// coordinator is the connection to one coordinator.
type coordinator struct {
	addr       string
	configured bool // from Config.Coordinators; otherwise another coordinator named it
	conn       transport.Link
	name       atomic.Pointer[string] // ID of the coordinator; nil while disconnected

	// The fields below belong to the goroutine of supervise.
	wasConnected bool
	warned       time.Time // last warning that the coordinator is unreachable
}

// session is one connection to a coordinator.
type session struct {
	theirs protocol.Handshake
	chunks protocol.ChunkAssembler // belongs to the connection's goroutine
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
	c.connections.Store(&[]*coordinator{}) // the first may connect before the last is dialed
	var links []*coordinator
	for _, addr := range c.config.Coordinators {
		links = append(links, c.dial(addr, true))
	}
	c.connections.Store(&links)
}

func (c *Client) dial(addr string, configured bool) *coordinator {
	l := &coordinator{addr: addr, configured: configured}
	l.conn = c.config.Network.Dial(addr, transport.Options{
		Certificates: c.config.Certificates, Handshake: c.handshake, Verify: c.verify, Handler: streamHandler{c: c, from: l}, Logger: c.log,
		OnDialError: func(error) { signal(c.stream.check) },
	})
	return l
}

// coordinators returns the connections to all known coordinators. The list is immutable.
func (c *Client) coordinators() []*coordinator { return *c.connections.Load() }

func (c *Client) connectedCoordinators() []*coordinator {
	return slices.DeleteFunc(slices.Clone(c.coordinators()), func(l *coordinator) bool { return !l.conn.Connected() })
}

func (c *Client) handshake() []byte {
	return protocol.Handshake{
		Role: c.role, Name: string(c.config.NodeID), ClusterID: c.ClusterID(), Application: c.config.Application,
		Store: c.config.Store, Incarnation: c.config.Incarnation,
	}.Encode()
}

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
		return nil, fmt.Errorf("this program belongs to cluster %s, coordinator %s to cluster %s", own, h.Name, h.ClusterID)
	}
	if own := c.config.Application; own != "" && h.Application != "" && own != h.Application {
		return nil, fmt.Errorf("this program is for application %q, the cluster serves %q", own, h.Application)
	}
	return &session{theirs: h}, nil
}

// connectErrors returns why coordinators are disconnected.
func (c *Client) connectErrors() error {
	var errs []error
	for _, l := range c.coordinators() {
		if err := l.conn.Err(); err != nil {
			errs = append(errs, fmt.Errorf("coordinator at %s: %w", l.addr, err))
		}
	}
	return errors.Join(errs...)
}

// allRefused returns the reason if every coordinator refused this client's handshake, or
// the client refused theirs.
func (c *Client) allRefused() (string, bool) {
	reason := ""
	for _, l := range c.coordinators() {
		var refusal *transport.RefusedError
		if err := l.conn.Err(); err == nil || !errors.As(err, &refusal) {
			return "", false
		}
		reason = refusal.Reason
	}
	return reason, true
}

// wasRemoved reports whether the node was removed with its certificate revoked, before it could ask the
// coordinators: the map does not have the node any more, and every coordinator refuses its certificate.
func (c *Client) wasRemoved() bool {
	if _, known := c.Map().Node(c.config.NodeID); known || !c.accepted.Load() {
		return false
	}
	return !slices.ContainsFunc(c.coordinators(), func(l *coordinator) bool { return !errors.Is(l.conn.Err(), certs.ErrRefused) })
}

// bestCoordinator returns the coordinator for a request: the leader if it is known, else
// the followed coordinator, else any connected one. It returns nil if none is connected.
func (c *Client) bestCoordinator() *coordinator {
	leader := ""
	if b := c.keepalive.Load(); b != nil {
		leader = b.Leader
	}
	followed := c.stream.coordinator()
	var fallback *coordinator
	for _, l := range c.coordinators() {
		h, connected := l.identity()
		switch {
		case !connected:
			continue
		case leader != "" && h.Name == leader:
			return l
		case fallback == nil || l == followed:
			fallback = l
		}
	}
	return fallback
}

// Status is what a client knows about the coordinators, and about nodes beyond the map.
type Status struct {
	Leader       string              // ID of the leading coordinator, "" if there is none
	LeaderAt     time.Time           // when a coordinator last reported that there is a leader
	Coordinators []CoordinatorStatus // those of Config.Coordinators first, in their order
	Suspected    []partition.NodeID  // nodes that the followed coordinator suspects
}

// CoordinatorStatus is the state of the connection to one coordinator.
type CoordinatorStatus struct {
	ID        string // "" if it is unknown
	PeerAddr  string
	HTTPAddr  string
	Connected bool
	Err       error // why the coordinator is disconnected; nil before the first attempt has ended
}

// Status returns the state of the connections to the coordinators, and what they last
// reported.
func (c *Client) Status() Status {
	out := Status{LeaderAt: c.stream.leaderAt()}
	known := map[string]protocol.CoordinatorAddrs{}
	if b := c.keepalive.Load(); b != nil {
		for _, m := range b.Coordinators {
			known[m.PeerAddr] = m
		}
		out.Suspected = b.SuspectedNodes
		out.Leader = b.Leader
	}
	live := false
	for _, l := range c.coordinators() {
		s := CoordinatorStatus{ID: known[l.addr].ID, PeerAddr: l.addr, HTTPAddr: known[l.addr].HTTPAddr, Err: l.conn.Err()}
		if h, connected := l.identity(); connected {
			s.ID, s.HTTPAddr, s.Connected = h.Name, h.HTTPAddr, true
			live = true
		}
		out.Coordinators = append(out.Coordinators, s)
	}
	if !live {
		out.Leader = ""
	}
	return out
}
