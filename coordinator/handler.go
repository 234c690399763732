package coordinator

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// peerHandler handles the messages of nodes, followers and other coordinators on the peer port. It
// implements transport.Handler.
type peerHandler struct{ c *Coordinator }

// Up implements transport.Handler.
func (h peerHandler) Up(conn transport.Conn) {
	defer h.c.scope.StopOnPanic()
	h.c.streams.Add(conn)
}

// Down implements transport.Handler.
func (h peerHandler) Down(conn transport.Conn, _ error) {
	defer h.c.scope.StopOnPanic()
	h.c.streams.Remove(conn)
}

// Message implements transport.Handler.
func (h peerHandler) Message(conn transport.Conn, body []byte) {
	defer h.c.scope.StopOnPanic()
	m, err := protocol.Decode(body)
	if err != nil {
		h.closeMalformed(conn, err)
		return
	}
	sender, _ := conn.Identity().(protocol.Handshake)
	if h.c.member.Discovery().IsForeign(sender) {
		_ = conn.Close() // the next handshake says why
		return
	}
	switch m := m.(type) {
	case protocol.Heartbeat:
		if sender.Role != protocol.RoleNode {
			h.closeMalformed(conn, fmt.Errorf("%w: heartbeat from a %s, want a node", protocol.ErrMalformed, sender.Role))
			return
		}
		if !protocol.IsPlausible(m.Report.MapVersion, h.c.fsm.Map().Version) {
			h.closeMalformed(conn, fmt.Errorf("%w: heartbeat with map version %d", protocol.ErrMalformed, m.Report.MapVersion))
			return
		}
		if m.Report.MapVersion > 0 && sender.ClusterID == "" && h.c.member.Discovery().ClusterID() == "" {
			h.c.member.Discovery().ForgetCaller(sender.Name) // it has a map, so its next handshake names the cluster
			_ = conn.Close()
			return
		}
		h.c.loops.HandleHeartbeat(sender, m.Report)
		h.c.streams.SendKeepalives(conn)
	case protocol.CopyHints:
		if sender.Role != protocol.RoleNode {
			h.closeMalformed(conn, fmt.Errorf("%w: copy hints from a %s, want a node", protocol.ErrMalformed, sender.Role))
			return
		}
		h.c.streams.ForwardHints(sender, m)
	case protocol.AccessVersion, protocol.AccessTable:
		if _, isVersion := m.(protocol.AccessVersion); sender.Role != protocol.RoleNode && !(isVersion && h.c.member.Discovery().IsMember(sender)) {
			h.closeMalformed(conn, fmt.Errorf("%w: %T from a %s, want a node", protocol.ErrMalformed, m, sender.Role))
			return
		}
		h.c.streams.HandleAccess(conn, sender, m)
	case protocol.Follow:
		if !m.Stop && m.ClusterID != "" { // it may have learned its cluster after the handshake
			sender.ClusterID = m.ClusterID
			h.c.member.Discovery().NoteCaller(sender)
		}
		h.c.streams.Follow(conn, m)
	default:
		h.closeMalformed(conn, fmt.Errorf("%w: coordinators do not accept %T", protocol.ErrMalformed, m))
	}
}

// Request implements transport.Handler.
func (h peerHandler) Request(conn transport.Conn, body []byte, reply func([]byte)) {
	defer h.c.scope.StopOnPanic()
	m, err := protocol.Decode(body)
	if err != nil {
		h.refuseMalformed(conn, err, reply)
		return
	}
	sender, _ := conn.Identity().(protocol.Handshake)
	if h.c.member.Discovery().IsForeign(sender) {
		reply(protocol.Encode(protocol.Reply{Code: protocol.Retry, Text: "the connection is older than this coordinator's cluster: connect again"}))
		_ = conn.Close()
		return
	}
	err = checkRole(sender, m)
	if _, discovers := m.(protocol.DiscoveryRequest); err == nil && sender.Role == protocol.RoleCoordinator && !discovers && !h.c.member.Discovery().IsMember(sender) {
		err = fmt.Errorf("%w: initial-cluster does not name coordinator %q, which may not send %T", protocol.ErrMalformed, sender.Name, m)
	}
	if err != nil {
		h.refuseMalformed(conn, err, reply)
		return
	}
	switch m := m.(type) {
	case protocol.DiscoveryRequest:
		reply(protocol.Encode(h.c.member.AnswerDiscovery(m)))
	case protocol.ConfirmTerm:
		reply(protocol.Encode(protocol.Reply{Code: protocol.OK, Term: h.c.member.Term()}))
	case protocol.ForwardedRequest:
		h.handleTimed(conn, m.Timeout, m.Request, reply, func(ctx context.Context, request protocol.Message) protocol.Reply {
			return h.c.handleForwarded(ctx, request, m.AccessVersion)
		})
	case protocol.TimedRequest:
		h.handleTimed(conn, m.Timeout, m.Request, reply, h.c.route)
	case protocol.Register, protocol.SetMetadataRequest, protocol.ProposeChanges:
		setProposer(sender, m)
		h.c.serveRequest(0, m, reply, h.c.route)
	}
}

// handleTimed answers a request that says how long its sender waits.
func (h peerHandler) handleTimed(conn transport.Conn, timeout time.Duration, request []byte, reply func([]byte), handle func(context.Context, protocol.Message) protocol.Reply) {
	sender, _ := conn.Identity().(protocol.Handshake)
	m, err := protocol.Decode(request)
	if err == nil && sender.Role != protocol.RoleCoordinator { // a coordinator has checked what it forwards
		err = checkRole(sender, m)
	}
	if err != nil {
		h.refuseMalformed(conn, err, reply)
		return
	}
	setProposer(sender, m)
	h.c.serveRequest(max(timeout, time.Millisecond), m, reply, handle)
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

func (h peerHandler) refuseMalformed(conn transport.Conn, err error, reply func([]byte)) {
	reply(protocol.Encode(protocol.Reply{Code: protocol.Invalid, Text: err.Error()}))
	h.closeMalformed(conn, err)
}

func (h peerHandler) closeMalformed(conn transport.Conn, err error) {
	h.c.log.Warn("connection closed: the other side violated the protocol", "addr", conn.RemoteAddr(), "err", err)
	_ = conn.Close()
}

const (
	// maxConcurrentRequests limits the requests that are served at the same time.
	maxConcurrentRequests = 1024
	// maxNodeRequests limits those of nodes. So no node can keep out the commands of operators, who may
	// have to revoke its certificate.
	maxNodeRequests = 896
)

// takeSlot counts a request that is to be served. It returns false if there are too many.
func (c *Coordinator) takeSlot(m protocol.Message) bool {
	if !isAdminCommand(m) && len(c.requestSlots) >= maxNodeRequests {
		return false
	}
	select {
	case c.requestSlots <- struct{}{}:
		return true
	default:
		return false
	}
}

// serveRequest answers a request on its own goroutine. requestContext explains the timeout.
func (c *Coordinator) serveRequest(timeout time.Duration, m protocol.Message, reply func([]byte), handle func(context.Context, protocol.Message) protocol.Reply) {
	ctx, cancel := c.requestContext(c.scope.Context(), timeout)
	if !c.takeSlot(m) {
		cancel()
		reply(protocol.Encode(protocol.Reply{Code: protocol.Retry, Text: "coordinator " + c.config.ID + " is overloaded"}))
		return
	}
	started := c.scope.Go(func() {
		defer func() { cancel(); <-c.requestSlots }()
		reply(protocol.Encode(handle(ctx, m)))
	})
	if !started {
		cancel()
		<-c.requestSlots
		reply(protocol.Encode(protocol.Reply{Code: protocol.Retry, Text: "coordinator " + c.config.ID + " is shutting down"}))
	}
}
