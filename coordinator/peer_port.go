package coordinator

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/internal/admin"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/loops"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/internal/streams"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// peerPort checks what nodes, followers and other coordinators send to the peer port, and passes each
// message to the part that handles it. It implements transport.Handler.
type peerPort struct {
	id        string
	log       *slog.Logger
	scope     *lifecycle.Scope
	fsm       *fsm.FSM
	member    *raftgroup.Member
	discovery *raftgroup.Discovery
	loops     *loops.Loops
	streams   *streams.Streams
	router    *router

	requestSlots chan struct{} // requestSlots has an element for each request that is being served
}

// clockOwner implements transport.Options.ClockOwner. Only the clocks of the cluster's own servers count.
func (p *peerPort) clockOwner(identity any) (clusterclock.Server, bool) {
	sender, _ := identity.(protocol.Handshake)
	m := p.fsm.Map()
	node, isInMap := m.Node(partition.NodeID(sender.Name))
	isNode := sender.Role == protocol.RoleNode && isInMap && node.Store == sender.Store
	counts := m.ClusterVersion.HasClusterTime() && (isNode || p.discovery.IsMember(sender))
	return clusterclock.Server{ID: sender.Name, IsCoordinator: !isNode}, counts
}

// Up implements transport.Handler.
func (p *peerPort) Up(conn transport.Conn) {
	defer p.scope.StopOnPanic()
	p.streams.Add(conn)
}

// Down implements transport.Handler.
func (p *peerPort) Down(conn transport.Conn, _ error) {
	defer p.scope.StopOnPanic()
	p.streams.Remove(conn)
}

// Message implements transport.Handler.
func (p *peerPort) Message(conn transport.Conn, body []byte) {
	defer p.scope.StopOnPanic()
	m, err := protocol.Decode(body)
	if err != nil {
		p.closeMalformed(conn, err)
		return
	}
	sender, _ := conn.Identity().(protocol.Handshake)
	if p.discovery.IsForeign(sender) {
		_ = conn.Close() // the next handshake says why
		return
	}
	switch m := m.(type) {
	case protocol.Heartbeat:
		if sender.Role != protocol.RoleNode {
			p.closeMalformed(conn, fmt.Errorf("%w: heartbeat from a %s, want a node", protocol.ErrMalformed, sender.Role))
			return
		}
		if !protocol.IsPlausible(m.Report.MapVersion, p.fsm.Map().Version) {
			p.closeMalformed(conn, fmt.Errorf("%w: heartbeat with map version %d", protocol.ErrMalformed, m.Report.MapVersion))
			return
		}
		if m.Report.MapVersion > 0 && sender.ClusterID == "" && p.discovery.ClusterID() == "" {
			p.discovery.ForgetCaller(sender.Name) // the node has a map, so its next handshake names the cluster
			_ = conn.Close()
			return
		}
		p.loops.HandleHeartbeat(sender, m.Report)
		p.streams.SendKeepalives(conn)
	case protocol.CopyHints:
		if sender.Role != protocol.RoleNode {
			p.closeMalformed(conn, fmt.Errorf("%w: copy hints from a %s, want a node", protocol.ErrMalformed, sender.Role))
			return
		}
		p.streams.ForwardHints(sender, m)
	case protocol.RBACPolicyVersion, protocol.RBACPolicy:
		if _, isVersion := m.(protocol.RBACPolicyVersion); sender.Role != protocol.RoleNode && !(isVersion && sender.Role == protocol.RoleCoordinator) {
			p.closeMalformed(conn, fmt.Errorf("%w: %T from a %s, want a node", protocol.ErrMalformed, m, sender.Role))
			return
		}
		if sender.Role == protocol.RoleNode || p.discovery.IsMember(sender) { // a new member resends its message
			p.streams.HandleRBACPolicy(conn, sender, m)
		}
	case protocol.Follow:
		if !m.Stop && m.ClusterID != "" { // the sender may have learned its cluster after the handshake
			sender.ClusterID = m.ClusterID
			p.discovery.NoteCaller(sender)
		}
		p.streams.Follow(conn, m)
	default:
		p.closeMalformed(conn, fmt.Errorf("%w: coordinators do not accept %T", protocol.ErrMalformed, m))
	}
}

// Request implements transport.Handler.
func (p *peerPort) Request(conn transport.Conn, body []byte, reply func([]byte)) {
	defer p.scope.StopOnPanic()
	m, err := protocol.Decode(body)
	if err != nil {
		p.rejectMalformed(conn, err, reply)
		return
	}
	sender, _ := conn.Identity().(protocol.Handshake)
	if p.discovery.IsForeign(sender) {
		reply(protocol.Encode(protocol.Reply{Code: protocol.Retry, Text: "the connection is older than this coordinator's cluster: connect again"}))
		_ = conn.Close()
		return
	}
	if err = checkRole(sender, m); err != nil {
		p.rejectMalformed(conn, err, reply)
		return
	}
	if _, discovers := m.(protocol.DiscoveryRequest); sender.Role == protocol.RoleCoordinator && !discovers && !p.discovery.IsMember(sender) {
		// The sender may have just been added or removed. Invalid would stop a node whose registration it forwards.
		reply(protocol.Encode(protocol.Reply{Code: protocol.Retry, Text: fmt.Sprintf("coordinator %q is not a member of the group", sender.Name)}))
		return
	}
	switch m := m.(type) {
	case protocol.DiscoveryRequest:
		p.member.HandleDiscovery(m, func(a protocol.DiscoveryResponse) { reply(protocol.Encode(a)) })
	case protocol.ConfirmTerm:
		reply(protocol.Encode(protocol.Reply{Code: protocol.OK, Term: p.member.Term()}))
	case protocol.ForwardedRequest:
		p.handleTimed(conn, m.Timeout, m.Request, reply, func(ctx context.Context, request protocol.Message) protocol.Reply {
			return p.router.handleForwarded(raftgroup.WithOperator(ctx, m.Operator), request, m.RBACPolicyVersion)
		})
	case protocol.TimedRequest:
		p.handleTimed(conn, m.Timeout, m.Request, reply, p.router.route)
	case protocol.Register, protocol.SetMetadataRequest, protocol.RecordBackupRequest, protocol.RecordDeletionsRequest, protocol.ProposeChanges:
		setProposer(sender, m)
		p.serveRequest(protocol.DefaultTimeout, m, reply, p.router.route)
	}
}

// handleTimed handles a request that says how long its sender waits.
func (p *peerPort) handleTimed(conn transport.Conn, timeout time.Duration, request []byte, reply func([]byte), handle func(context.Context, protocol.Message) protocol.Reply) {
	sender, _ := conn.Identity().(protocol.Handshake)
	m, err := protocol.Decode(request)
	if err == nil && sender.Role != protocol.RoleCoordinator { // a coordinator checks each request before forwarding
		err = checkRole(sender, m)
	}
	if err != nil {
		p.rejectMalformed(conn, err, reply)
		return
	}
	setProposer(sender, m)
	p.serveRequest(max(timeout, time.Millisecond), m, reply, handle)
}

// setProposer sets the proposer of a node's changes to that node, whatever the request says. So a
// learner cannot propose itself in its primary's name.
func setProposer(sender protocol.Handshake, m protocol.Message) {
	if proposal, is := m.(protocol.ProposeChanges); is && sender.Role == protocol.RoleNode {
		for i := range proposal.Changes {
			proposal.Changes[i].Proposer = partition.NodeID(sender.Name)
		}
	}
}

func (p *peerPort) rejectMalformed(conn transport.Conn, err error, reply func([]byte)) {
	reply(protocol.Encode(protocol.Reply{Code: protocol.Invalid, Text: err.Error()}))
	p.closeMalformed(conn, err)
}

func (p *peerPort) closeMalformed(conn transport.Conn, err error) {
	p.log.Warn("connection closed: the other side violated the protocol", "addr", conn.RemoteAddr(), "err", err)
	_ = conn.Close()
}

const (
	// maxConcurrentRequests limits the requests that are served at the same time.
	maxConcurrentRequests = 1024
	// maxNodeRequests limits the requests of nodes. So no node can crowd out the commands of operators, who
	// may have to revoke that node's certificate.
	maxNodeRequests = 896
)

// takeSlot counts a request that is to be served. It returns false if there are too many.
func (p *peerPort) takeSlot(m protocol.Message) bool {
	if !admin.IsCommand(m) && len(p.requestSlots) >= maxNodeRequests {
		return false
	}
	select {
	case p.requestSlots <- struct{}{}:
		return true
	default:
		return false
	}
}

// serveRequest handles a request on its own goroutine.
func (p *peerPort) serveRequest(timeout time.Duration, m protocol.Message, reply func([]byte), handle func(context.Context, protocol.Message) protocol.Reply) {
	ctx, cancel := p.router.requestContext(p.scope.Context(), timeout)
	if !p.takeSlot(m) {
		cancel()
		reply(protocol.Encode(protocol.Reply{Code: protocol.Retry, Text: "coordinator " + p.id + " is overloaded"}))
		return
	}
	started := p.scope.Go(func() {
		defer func() { cancel(); <-p.requestSlots }()
		reply(protocol.Encode(handle(ctx, m)))
	})
	if !started {
		cancel()
		<-p.requestSlots
		reply(protocol.Encode(protocol.Reply{Code: protocol.Retry, Text: "coordinator " + p.id + " is shutting down"}))
	}
}

// checkRole returns an error if a caller's role does not allow a request. Nodes register and propose
// for themselves only. Discovery and forwarding are for coordinators, because discovery responses
// contain the token of Raft's connections. Followers make no requests.
func checkRole(sender protocol.Handshake, m protocol.Message) error {
	allowed := false
	switch m := m.(type) {
	case protocol.DiscoveryRequest:
		allowed = sender.Role == protocol.RoleCoordinator && m.Self == protocol.CoordinatorIdentity{ID: sender.Name, Store: sender.Store}
	case protocol.ForwardedRequest, protocol.ConfirmTerm:
		allowed = sender.Role == protocol.RoleCoordinator
	case protocol.TimedRequest, protocol.ProposeChanges:
		allowed = sender.Role == protocol.RoleNode
	case protocol.RenewOwnership:
		allowed = sender.Role == protocol.RoleNode && string(m.Session.Node) == sender.Name && m.Session.Incarnation == sender.Incarnation
	case protocol.SetMetadataRequest:
		allowed = sender.Role == protocol.RoleNode && m.Sender == sender.NodeIncarnation()
	case protocol.RecordBackupRequest:
		allowed = sender.Role == protocol.RoleNode && string(m.Report.Node) == sender.Name
	case protocol.RecordDeletionsRequest:
		allowed = sender.Role == protocol.RoleNode && string(m.Node) == sender.Name
	case protocol.Register:
		incarnation := protocol.NodeIncarnation{Node: m.Node.ID, Store: m.Node.Store, Incarnation: m.Node.Incarnation()}
		allowed = sender.Role == protocol.RoleNode && incarnation == sender.NodeIncarnation()
	}
	if !allowed {
		return fmt.Errorf("%w: %s %q may not send %T", protocol.ErrMalformed, sender.Role, sender.Name, m)
	}
	return nil
}
