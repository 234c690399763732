package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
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

// Connect opens the links to the other members. httpAddr is the HTTP address that this coordinator
// advertises. Connect returns the options for the peer port, which lack only a handler.
func (mb *Member) Connect(httpAddr string) (transport.Options, error) {
	d := mb.discovery
	d.httpAddr = httpAddr
	base := transport.Options{Certificates: mb.config.Certificates, Handshake: d.handshake, Verify: d.verifyHandshake, Logger: mb.log}
	for id, addr := range mb.config.InitialCluster {
		if id == mb.config.ID {
			continue
		}
		p := &peer{addr: addr, dialFailed: make(chan struct{})}
		o := base
		o.OnDialError = func(error) { p.failOnce.Do(func() { close(p.dialFailed) }) }
		o.Verify = func(theirs []byte, peer *certs.Peer) (any, error) {
			if err := peer.Check(certs.Coordinator, id); err != nil {
				return nil, fmt.Errorf("initial-cluster has coordinator %s at %s, but %w", id, addr, err)
			}
			return d.verifyHandshake(theirs, peer)
		}
		p.link = mb.config.Network.Dial(addr, o)
		mb.peers[id] = p
		if err := mb.scope.CloseOnStop(p.link.Close); err != nil {
			return transport.Options{}, err
		}
	}
	base.Streams = map[byte]func(net.Conn, *certs.Peer){raftStreamKind: mb.acceptRaftConn}
	return base, nil
}

// acceptRaftConn passes a connection of the peer port to Raft, if it runs. With certificates, the other
// side must be another member.
func (mb *Member) acceptRaftConn(conn net.Conn, peer *certs.Peer) {
	defer mb.scope.StopOnPanic()
	if err := mb.discovery.checkMember(peer); err != nil {
		mb.log.Warn("raft connection refused", "addr", conn.RemoteAddr().String(), "identity", peer.Identity.String(), "serial", peer.Serial, "reason", err.Error())
		_ = conn.Close()
		return
	}
	if g := mb.running.Load(); g != nil {
		g.layer.handleConn(conn)
		return
	}
	_ = conn.Close()
}

// dialRaft opens a connection for Raft to another member. The member must prove that it is the one
// that InitialCluster has at that address.
func (c *Config) dialRaft(ctx context.Context, addr string) (net.Conn, error) {
	return c.Network.DialStream(ctx, addr, raftStreamKind, c.Certificates, func(p *certs.Peer) error {
		for id, member := range c.InitialCluster {
			if member == addr {
				return p.Check(certs.Coordinator, id)
			}
		}
		return fmt.Errorf("initial-cluster has no coordinator at %s", addr)
	})
}

// SendToPeers sends a message to the other members, and drops it for those that are not connected.
func (mb *Member) SendToPeers(m protocol.Message) {
	body := protocol.Encode(m)
	for _, p := range mb.peers {
		_ = p.link.Send(body)
	}
}

type operatorKey struct{}

// WithOperator returns the context of an admin command with the name of its caller. Forward passes the name on.
func WithOperator(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, operatorKey{}, name)
}

// OperatorOf returns the name that WithOperator has set, or "".
func OperatorOf(ctx context.Context) string {
	name, _ := ctx.Value(operatorKey{}).(string)
	return name
}

// Forward sends a request to the leader, and returns the reply. The version is that of the access table by which
// the caller was judged.
func (mb *Member) Forward(ctx context.Context, request []byte, version uint64) protocol.Reply {
	leader := mb.Leader()
	p, ok := mb.peers[leader]
	if !ok {
		return mb.NotLeaderReply()
	}
	left := lifecycle.TimeLeft(ctx, protocol.MaxRequestTimeout)
	answered := make(chan protocol.Reply, 1)
	p.link.Call(protocol.Encode(protocol.ForwardedRequest{Timeout: left, Request: request, AccessVersion: version, Operator: OperatorOf(ctx)}), left, func(raw []byte, err error) {
		answered <- forwardedReply(leader, raw, err)
	})
	select {
	case r := <-answered:
		return r
	case <-ctx.Done():
		return protocol.Reply{Code: protocol.OutcomeUnknown, Text: fmt.Sprintf("ask coordinator %s, the leader: %v", leader, ctx.Err())}
	}
}

// forwardedReply returns the leader's reply. If there is none, the outcome is unknown, unless the
// request was certainly not sent.
func forwardedReply(leader string, raw []byte, err error) protocol.Reply {
	if err == nil {
		var r protocol.Reply
		if r, err = decodeReply(raw); err == nil {
			return r
		}
	}
	r := protocol.Reply{Code: protocol.OutcomeUnknown, Text: fmt.Sprintf("ask coordinator %s, the leader: %v", leader, err)}
	if errors.Is(err, transport.ErrDown) || errors.Is(err, transport.ErrBacklog) || errors.Is(err, transport.ErrTooLarge) {
		r.Code = protocol.Retry
	}
	return r
}

func decodeReply(raw []byte) (protocol.Reply, error) {
	m, err := protocol.Decode(raw)
	if err != nil {
		return protocol.Reply{}, err
	}
	r, ok := m.(protocol.Reply)
	if !ok {
		return protocol.Reply{}, fmt.Errorf("%w: got %T, want a reply", protocol.ErrMalformed, m)
	}
	return r, nil
}

// NotLeaderReply returns Retry, with the reason why this coordinator reaches no leader.
func (mb *Member) NotLeaderReply() protocol.Reply {
	text := errNoLeader.Error()
	if reason := mb.Ready(); reason != nil {
		text = reason.Error()
	}
	return protocol.Reply{Code: protocol.Retry, Text: text}
}

// Coordinators returns the state of all coordinators in this one's view, sorted by ID.
func (mb *Member) Coordinators() []mapjson.Coordinator {
	leader := mb.Leader()
	var out []mapjson.Coordinator
	for _, id := range mb.config.memberIDs() {
		v := mapjson.Coordinator{ID: id, PeerAddr: mb.config.InitialCluster[id], State: "follower"}
		if p, isPeer := mb.peers[id]; !isPeer {
			v.HTTPAddr = mb.discovery.httpAddr
		} else if h, connected := p.link.Identity().(protocol.Handshake); connected {
			v.HTTPAddr = h.HTTPAddr
		} else {
			v.State = "unreachable"
		}
		switch {
		case id == leader:
			v.State = "leader"
		case mb.voters.IsVacant(id):
			v.State = "vacant"
		case v.State == "follower" && mb.leadership.followerLag.isLagging(id, time.Now()):
			v.State = "lagging"
		}
		out = append(out, v)
	}
	return out
}
