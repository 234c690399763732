package streams

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// nodeConn is a node's connection that records what is sent.
type nodeConn struct {
	transport.Conn
	handshake protocol.Handshake
	sent      []protocol.CopyHints
}

func (c *nodeConn) Identity() any { return c.handshake }

func (c *nodeConn) Send(body []byte) error {
	m, err := protocol.Decode(body)
	if err == nil {
		c.sent = append(c.sent, m.(protocol.CopyHints))
	}
	return err
}

func TestHintsReachTheirIncarnation(t *testing.T) {
	t.Parallel()
	connect := func(id string, incarnation partition.IncarnationID) *nodeConn {
		return &nodeConn{handshake: protocol.Handshake{
			Role: protocol.RoleNode, Name: id, Store: 7, Incarnation: partition.Incarnation{Number: 1, ID: incarnation},
		}}
	}

	r := newNodeConns()
	sender := connect("n1", 1)
	receiver := connect("n2", 1)
	other := connect("n2", 2)
	follower := connect("n2", 3)
	follower.handshake.Role = protocol.RoleFollower
	for _, c := range []*nodeConn{sender, receiver, other, follower} {
		r.add(c)
	}
	hintsTo := func(to *nodeConn) protocol.CopyHints { // with a wrong sender
		return protocol.CopyHints{
			From: other.handshake.NodeIncarnation(),
			To:   to.handshake.NodeIncarnation(),
			List: []protocol.CopyHint{{Kind: protocol.CopyRequested}},
		}
	}

	r.forward(sender.handshake, hintsTo(receiver))
	r.forward(sender.handshake, hintsTo(follower))
	if len(receiver.sent) != 1 || receiver.sent[0].From != sender.handshake.NodeIncarnation() {
		t.Errorf("n2 got %+v, want one hint from n1", receiver.sent)
	}
	if len(other.sent) > 0 {
		t.Errorf("another incarnation of n2 got %+v, want no hints", other.sent)
	}
	if len(follower.sent) > 0 {
		t.Errorf("a follower got %+v, want no hints", follower.sent)
	}

	// The node connects again before its old connection closes.
	reconnected := connect("n2", 1)
	r.add(reconnected)
	r.remove(receiver)
	r.forward(sender.handshake, hintsTo(reconnected))
	r.remove(reconnected)
	r.forward(sender.handshake, hintsTo(reconnected))
	if len(reconnected.sent) != 1 || len(receiver.sent) != 1 {
		t.Errorf("got %d hints on the new connection and %d on the old, want 1 and 1", len(reconnected.sent), len(receiver.sent))
	}
}
