// Package streams sends the partition map, the RBAC policy, keepalives and copy hints to the nodes.
// Every coordinator sends what it has applied, whether it leads or not. Package coordinator passes the
// connections of the peer port to a Streams. No send waits for a slow receiver.
package streams

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// Detector knows which nodes are not live.
type Detector interface {
	SuspectedNodes(*partition.Map) []partition.NodeID
}

// Config contains the settings and dependencies of the streams.
type Config struct {
	KeepaliveInterval time.Duration

	Scope      *lifecycle.Scope
	FSM        *fsm.FSM
	Member     *raftgroup.Member
	Detector   Detector
	Authorizer *httpaccess.Authorizer // nil if authorization is off
}

// Streams sends to the nodes and followers that are connected to this coordinator. Its methods are safe
// for concurrent use.
type Streams struct {
	Config
	log *slog.Logger

	maps           *mapStream
	policies       *policyStream
	policyOffers   policyOffers
	adoptingPolicy atomic.Bool // adoptPolicy is committing a node's policy
	conns          *nodeConns
}

// New returns streams without connections.
func New(c Config) *Streams {
	s := &Streams{
		Config:   c,
		log:      c.Scope.Logger(),
		policies: newPolicyStream(c.FSM.RBACPolicyForNodes, c.Member.Leading),
		conns:    newNodeConns(),
	}
	s.maps = newMapStream(mapSource{
		current:      c.FSM.Map,
		compareStamp: c.FSM.CompareStamp,
		keepalive:    s.keepalive,
		onUnknownMap: s.checkFollowerMap,
		mayBeStale:   c.FSM.IsFrozen,
	})
	return s
}

// Start starts the goroutines that send. They run until the coordinator stops.
func (s *Streams) Start() {
	s.Scope.Go(func() { s.maps.run(s.Scope.Context(), s.FSM.MapChanged(), s.KeepaliveInterval) })
	s.Scope.Go(func() { s.policies.run(s.Scope.Context(), s.FSM.RBACPolicyChanged()) })
	s.Scope.Go(s.removedNodesLoop)
	if s.Authorizer != nil {
		s.Scope.Go(s.confirmPolicyLoop)
	}
}

// Add notes a new connection of the peer port.
func (s *Streams) Add(conn transport.Conn) { s.conns.add(conn) }

// Remove forgets a connection that has closed.
func (s *Streams) Remove(conn transport.Conn) {
	s.conns.remove(conn)
	s.maps.unfollow(conn)
	s.policies.remove(conn)
}

// Follow starts, restarts or stops the map stream of a connection.
func (s *Streams) Follow(conn transport.Conn, m protocol.Follow) {
	if m.Stop {
		s.maps.unfollow(conn)
		return
	}
	s.maps.follow(conn, m)
}

// SendKeepalives starts sending keepalives to a node, unless it already receives them.
func (s *Streams) SendKeepalives(conn transport.Conn) { s.maps.addKeepaliveOnly(conn) }

// ForwardHints passes copy hints on to the node that they are for.
func (s *Streams) ForwardHints(sender protocol.Handshake, m protocol.CopyHints) {
	s.conns.forward(sender, m)
}

// IsConnected reports whether a node's incarnation is connected to this coordinator.
func (s *Streams) IsConnected(n *partition.Node) bool { return s.conns.isConnected(n) }

// Followers returns the number of connections that receive the map.
func (s *Streams) Followers() int { return s.maps.count() }

// signal wakes the goroutine that reads from c, a channel with a buffer of one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// keepalive returns the message that tells followers that the map stream works. It names the leader
// only if this coordinator is ready, so that followers otherwise look for another coordinator.
func (s *Streams) keepalive(m *partition.Map) protocol.Keepalive {
	keepalive := protocol.Keepalive{
		Version:        m.Version,
		SuspectedNodes: s.Detector.SuspectedNodes(m),
		FrozenSince:    s.FSM.FrozenMap().Since,
		Generation:     s.FSM.Generation(),
	}
	if s.Member.Ready() == nil {
		keepalive.Leader = s.Member.Leader()
	}

	for _, c := range s.Member.Coordinators() {
		addrs := protocol.CoordinatorAddrs{ID: c.ID, PeerAddr: c.PeerAddr, HTTPAddr: c.HTTPAddr}
		keepalive.Coordinators = append(keepalive.Coordinators, addrs)
	}
	return keepalive
}

// checkFollowerMap handles a follower whose map this coordinator does not know. That may mean that the coordinators
// were restored from a backup, in which case Member.DetectRestore freezes their map. Only nodes count as evidence,
// because a process that merely follows the map is not allowed to change anything.
func (s *Streams) checkFollowerMap(from transport.Conn, have partition.Stamp) {
	sender, _ := from.Identity().(protocol.Handshake)
	if sender.Role == protocol.RoleNode && protocol.IsPlausible(have.Version, s.FSM.Map().Version) {
		s.Member.DetectRestore(have)
	}
}
