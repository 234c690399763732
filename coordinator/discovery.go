package coordinator

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// errGroupIncomplete means that the coordinators have not founded their group yet.
var errGroupIncomplete = errors.New("the coordinators have not founded their group yet")

// discoveryInterval is the time between two rounds of discovery requests.
const discoveryInterval = 100 * time.Millisecond

// removalDelay is how long a coordinator with an empty data directory asks again before it believes
// that it was not removed. The member that answered may apply the removal a moment later.
const removalDelay = time.Second

// peer is another member of the group.
type peer struct {
	id, addr   string
	link       transport.Link
	dialFailed chan struct{} // closed when an attempt to connect has failed
	failOnce   sync.Once
}

// listen opens the HTTP and peer addresses, and the links to the other members.
func (c *Coordinator) listen() error {
	if err := c.listenHTTP(); err != nil {
		return err
	}
	base := transport.Options{Certificates: c.config.Certificates, Handshake: c.handshake, Verify: c.verifyHandshake, Logger: c.log}
	for id, addr := range c.config.InitialCluster {
		if id == c.config.ID {
			continue
		}
		p := &peer{id: id, addr: addr, dialFailed: make(chan struct{})}
		o := base
		o.OnDialError = func(error) { p.failOnce.Do(func() { close(p.dialFailed) }) }
		o.Verify = func(theirs []byte, peer *certs.Peer) (any, error) {
			if err := peer.Check(certs.Coordinator, id); err != nil {
				return nil, fmt.Errorf("initial-cluster has coordinator %s at %s, but %w", id, addr, err)
			}
			return c.verifyHandshake(theirs, peer)
		}
		p.link = c.config.Network.Dial(addr, o)
		c.peers[id] = p
		if err := c.scope.CloseOnStop(p.link.Close); err != nil {
			return err
		}
	}
	own := base
	own.Handler, own.HTTPResponse = peerHandler{c}, httpguard.WrongPort.Response("Holdfast-Coordinator: "+c.config.ID)
	own.Streams = map[byte]func(net.Conn, *certs.Peer){raftStreamKind: c.acceptRaftConn}
	l, err := c.config.Network.Listen(c.config.PeerAddr, own)
	if err != nil {
		return fmt.Errorf("listen for peers: %w", err)
	}
	c.listener = l
	return c.scope.CloseOnStop(l.Close)
}

// acceptRaftConn passes a connection of the peer port to Raft, if it runs. With certificates, the other
// side must be another member.
func (c *Coordinator) acceptRaftConn(conn net.Conn, peer *certs.Peer) {
	defer c.scope.StopOnPanic()
	if err := c.checkMember(peer); err != nil {
		c.log.Warn("raft connection refused", "addr", conn.RemoteAddr().String(), "identity", peer.Identity.String(), "serial", peer.Serial, "reason", err.Error())
		_ = conn.Close()
		return
	}
	if g := c.group.Load(); g != nil {
		g.layer.handleConn(conn)
		return
	}
	_ = conn.Close()
}

// checkMember returns an error unless a certificate belongs to another member of the group. It does not
// ask whether the member was removed: a coordinator that lags behind could refuse its leader.
func (c *Coordinator) checkMember(peer *certs.Peer) error {
	if err := peer.Check(certs.Coordinator, ""); err != nil || peer == nil {
		return err
	}
	if _, isMember := c.peers[peer.Identity.Name]; !isMember {
		return fmt.Errorf("initial-cluster does not name coordinator %s", peer.Identity.Name)
	}
	return nil
}

// discover asks the other members until this one can found or join the group, and writes the group
// to member.json.
//
// It returns errGroupIncomplete if that is not possible before ctx ends. With a timeout above zero
// it also returns that after the timeout, or as soon as all missing members are unreachable.
func (c *Coordinator) discover(ctx context.Context, timeout time.Duration) error {
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	own := c.currentMember()
	self := protocol.CoordinatorIdentity{ID: own.ID, Store: own.Store}
	answers := make(map[string]protocol.DiscoveryResponse)
	began, lastWarning := time.Now(), time.Now()
	for {
		clear(answers) // a member may have restarted with another directory since
		c.askPeers(self, answers)
		c.bootstrap.requests.addMissing(answers)
		decision, err := decideGroup(self, c.config.InitialCluster, answers)
		if errors.Is(err, ErrDataDirEmptied) && time.Since(began) < removalDelay && ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-time.After(discoveryInterval):
			}
			continue
		}
		if err != nil {
			return err
		}
		if decision.founders != nil && !anyInGroup(answers) && !c.canFoundCluster(answers) {
			decision.founders = nil // it would be a new group
		}
		if decision.founders != nil {
			c.bootstrap.waiting.Store(nil)
			return c.joinGroup(decision.founders, answers)
		}
		c.bootstrap.waiting.Store(&decision)
		if timeout > 0 && c.allUnreachable(decision) || ctx.Err() != nil {
			return fmt.Errorf("%w: missing are %v", errGroupIncomplete, decision.missing)
		}
		if time.Since(lastWarning) > 5*time.Second {
			lastWarning = time.Now()
			c.log.Warn("waiting to found or join the group of coordinators", "reason", c.bootstrap.waitReason(own.ID).Error())
		}
		select {
		case <-ctx.Done():
		case <-c.bootstrap.requests.wake:
		case <-time.After(discoveryInterval):
		}
	}
}

// joinGroup writes the group to member.json.
func (c *Coordinator) joinGroup(founders []founder, answers map[string]protocol.DiscoveryResponse) error {
	return c.updateMember(func(m *member) {
		m.Founders = founders
		if a := replacementAnswer(answers); a != nil {
			m.Token = a.RaftToken
		}
	})
}

// anyInGroup reports whether any other member has a group.
func anyInGroup(answers map[string]protocol.DiscoveryResponse) bool {
	for _, a := range answers {
		if len(a.Group) > 0 {
			return true
		}
	}
	return false
}

// allUnreachable reports whether an attempt to connect to each missing member has failed. It returns
// false for a removed coordinator, which waits for the operator.
func (c *Coordinator) allUnreachable(waiting groupDecision) bool {
	if waiting.vacant {
		return false
	}
	for _, id := range waiting.missing {
		select {
		case <-c.peers[id].dialFailed:
		default:
			return false
		}
	}
	return true
}

// askPeers asks all connected members who they are, and adds their answers.
func (c *Coordinator) askPeers(self protocol.CoordinatorIdentity, answers map[string]protocol.DiscoveryResponse) {
	request := protocol.Encode(protocol.DiscoveryRequest{Self: self, ForeignNodes: c.foreignCallers()})
	var wg sync.WaitGroup
	var mu sync.Mutex
	for id, p := range c.peers {
		if !p.link.Connected() {
			continue
		}
		wg.Add(1)
		p.link.Call(request, time.Second, func(raw []byte, err error) {
			defer wg.Done()
			if err != nil {
				return
			}
			m, err := protocol.Decode(raw)
			if a, ok := m.(protocol.DiscoveryResponse); err == nil && ok {
				mu.Lock()
				defer mu.Unlock()
				answers[id] = a
			}
		})
	}
	wg.Wait()
}

// discoveryRequests remembers the requests of other members. A member that asks has no group, so its
// request says as much as an answer. It often arrives earlier, because this member's own link may be
// waiting to reconnect.
type discoveryRequests struct {
	wake    chan struct{} // has an element after a request with new content
	mu      sync.Mutex
	answers map[string]protocol.DiscoveryResponse // each request as an answer
}

func newDiscoveryRequests() *discoveryRequests {
	return &discoveryRequests{wake: make(chan struct{}, 1), answers: make(map[string]protocol.DiscoveryResponse)}
}

// record remembers a request, and wakes discover if the request is new.
func (a *discoveryRequests) record(m protocol.DiscoveryRequest) {
	a.mu.Lock()
	previous, known := a.answers[m.Self.ID]
	a.answers[m.Self.ID] = protocol.DiscoveryResponse{Self: m.Self, ForeignNodes: m.ForeignNodes}
	a.mu.Unlock()
	if known && previous.Self == m.Self && slices.Equal(previous.ForeignNodes, m.ForeignNodes) {
		return // otherwise two waiting members would wake each other all the time
	}
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

// addMissing adds the requests of members that have not answered.
func (a *discoveryRequests) addMissing(answers map[string]protocol.DiscoveryResponse) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, s := range a.answers {
		if _, answered := answers[id]; !answered {
			answers[id] = s
		}
	}
}

// discoveryAnswer returns what another coordinator needs to know to found or join the group. It
// names the data directories that vote, or the founding ones until Raft runs. Until then it has no token.
func (c *Coordinator) discoveryAnswer(caller protocol.CoordinatorIdentity) protocol.DiscoveryResponse {
	own := c.currentMember()
	a := protocol.DiscoveryResponse{
		Self: protocol.CoordinatorIdentity{ID: own.ID, Store: own.Store}, Group: own.founderIdentities(),
		ClusterID: own.ClusterID, ExistingClusterID: c.config.ClusterID, ForeignNodes: c.foreignCallers(),
	}
	if len(a.Group) == 0 {
		return a
	}
	if voters := c.voters(); len(voters) > 0 {
		a.RaftToken = own.groupToken()
		isFounder := own.Token == 0 && slices.Contains(a.Group, caller)
		a.VoterVacant, a.VoterAssigned = voters[caller.ID] == 0, voters[caller.ID] == caller.Store && !isFounder
		for i := range a.Group {
			a.Group[i].Store = voters[a.Group[i].ID]
		}
	}
	return a
}
