package raftgroup

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// RetryInterval is the time between two attempts to reach the leader.
const RetryInterval = 25 * time.Millisecond

// errNoLeader means that no leader can be reached to commit a command.
var errNoLeader = errors.New("the coordinators have no leader")

// peer is another member of the group.
type peer struct {
	addr       string
	link       transport.Link
	dialFailed chan struct{} // dialFailed is closed when an attempt to connect has failed
	failOnce   sync.Once
}

// peers are the links to the other coordinators.
type peers struct {
	current atomic.Pointer[map[string]*peer] // the map is immutable

	mu struct { // mu is held while current is replaced
		sync.Mutex
		closed bool
	}
}

func newPeers() *peers {
	ps := &peers{}
	ps.current.Store(&map[string]*peer{})
	return ps
}

// all returns the peers by ID. The map is immutable.
func (ps *peers) all() map[string]*peer { return *ps.current.Load() }

// close closes all links permanently.
func (ps *peers) close() (err error) {
	ps.mu.Lock()
	ps.mu.closed = true
	ps.mu.Unlock()

	for _, p := range ps.all() {
		err = errors.Join(err, p.link.Close())
	}
	return err
}

// addresses returns the peer address of each member or, if there is no group yet, of each discovery candidate.
func (mb *Member) addresses() map[string]string {
	addrs := map[string]string{}
	for _, m := range mb.Members() {
		addrs[m.ID] = m.DialAddr()
	}
	if len(addrs) == 0 {
		return mb.discovery.candidates()
	}
	return addrs
}

// updatePeers opens and closes links until there is one for each address of another coordinator.
func (mb *Member) updatePeers() {
	old, next := mb.replacePeers()
	for id, p := range old {
		if next[id] != p {
			_ = p.link.Close() // the link is no longer in use, so an error has no consequence
		}
	}
}

// replacePeers publishes the peers for the current addresses, and dials the new ones. It returns the peers before and
// after the change, which are both nil once the links are closed permanently.
func (mb *Member) replacePeers() (old, next map[string]*peer) {
	ps := mb.peers
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.mu.closed {
		return nil, nil
	}

	old = ps.all()
	next = map[string]*peer{}
	for id, addr := range mb.addresses() {
		if p := old[id]; p != nil && p.addr == addr {
			next[id] = p
		} else if id != mb.config.ID {
			next[id] = mb.dialPeer(id, addr)
		}
	}
	ps.current.Store(new(next))
	return old, next
}

// dialPeer opens a link to a coordinator. With TLS, the other side's certificate must match the ID.
func (mb *Member) dialPeer(id, addr string) *peer {
	p := &peer{addr: addr, dialFailed: make(chan struct{})}
	p.link = mb.config.Network.Dial(addr, transport.Options{
		Certificates: mb.config.Certificates,
		Handshake:    mb.discovery.handshake,
		Logger:       mb.log,
		OnDialError:  func(error) { p.failOnce.Do(func() { close(p.dialFailed) }) },
		Verify: func(theirs []byte, remote *certs.Peer) (any, error) {
			if err := remote.Check(certs.Coordinator, id); err != nil {
				return nil, fmt.Errorf("want coordinator %s at %s, but %w", id, addr, err)
			}
			return mb.discovery.verifyHandshake(theirs, remote)
		},
	})
	return p
}

// handshakeOf returns the handshake of another member, or false if the member is not connected.
func (mb *Member) handshakeOf(id string) (h protocol.Handshake, connected bool) {
	if p, isPeer := mb.peers.all()[id]; isPeer {
		h, connected = p.link.Identity().(protocol.Handshake)
	}
	return h, connected
}

// Connect opens the links to the other members. httpAddr is the HTTP address that this coordinator
// advertises. Connect returns the options for the peer port, which lack only a handler.
func (mb *Member) Connect(httpAddr string) (transport.Options, error) {
	d := mb.discovery
	d.httpAddr = httpAddr
	mb.updatePeers()

	options := transport.Options{
		Certificates: mb.config.Certificates,
		Handshake:    d.handshake,
		Verify:       d.verifyCaller,
		Logger:       mb.log,
		Streams:      map[byte]func(net.Conn, *certs.Peer){raftStreamKind: mb.acceptRaftConn},
	}
	return options, mb.scope.CloseOnStop(mb.peers.close)
}

// SendToPeers sends a message to the other members, and drops it for those that are not connected.
func (mb *Member) SendToPeers(m protocol.Message) {
	body := protocol.Encode(m)
	for _, p := range mb.peers.all() {
		_ = p.link.Send(body)
	}
}

// Coordinators returns the state of all coordinators in this one's view, sorted by ID.
func (mb *Member) Coordinators() []mapjson.Coordinator {
	leader := mb.Leader()
	members := mb.Members()
	addrs := mb.addresses()

	var out []mapjson.Coordinator
	for _, id := range slices.Sorted(maps.Keys(addrs)) {
		member, isMember := members.Find(id)
		h, connected := mb.handshakeOf(id)
		isSelf := id == mb.config.ID
		hasEmptyDirectory := connected && isMember && h.Store != member.Store && h.ClusterID == ""

		coordinator := mapjson.Coordinator{ID: id, PeerAddr: addrs[id], HTTPAddr: h.HTTPAddr}
		if isSelf {
			coordinator.HTTPAddr = mb.discovery.httpAddr
		}

		switch {
		case hasEmptyDirectory:
			coordinator.State = mapjson.CoordinatorEmpty
		case id == leader:
			coordinator.State = mapjson.CoordinatorLeader
		case member.Joining:
			coordinator.State = mapjson.CoordinatorJoining
		case !isSelf && !connected:
			coordinator.State = mapjson.CoordinatorUnreachable
		case mb.leadership.followerLag.isLagging(id, time.Now()):
			coordinator.State = mapjson.CoordinatorLagging
		default:
			coordinator.State = mapjson.CoordinatorFollower
		}
		out = append(out, coordinator)
	}
	return out
}
