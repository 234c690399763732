package streams

import (
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// nodeConns tracks the connections of the nodes to this coordinator.
type nodeConns struct {
	mu     sync.Mutex
	open   map[transport.Conn]*trackedConn
	newest map[protocol.NodeIncarnation]transport.Conn // the newest connection of each incarnation
}

// trackedConn describes an open connection of a node.
type trackedConn struct {
	sender     protocol.Handshake
	since      time.Time
	wasRemoved bool // an earlier call of closeRemoved found that the node was removed from the cluster
}

func newNodeConns() *nodeConns {
	return &nodeConns{open: map[transport.Conn]*trackedConn{}, newest: map[protocol.NodeIncarnation]transport.Conn{}}
}

// add tracks a connection if it comes from a node.
func (n *nodeConns) add(conn transport.Conn) {
	sender, _ := conn.Identity().(protocol.Handshake)
	if sender.Role != protocol.RoleNode {
		return
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	n.open[conn] = &trackedConn{sender: sender, since: time.Now()}
	n.newest[sender.NodeIncarnation()] = conn
}

// remove stops tracking a connection. A newer connection of the same node is unaffected.
func (n *nodeConns) remove(conn transport.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if tracked := n.open[conn]; tracked != nil && n.newest[tracked.sender.NodeIncarnation()] == conn {
		delete(n.newest, tracked.sender.NodeIncarnation())
	}
	delete(n.open, conn)
}

// isConnected reports whether a node's incarnation is connected to this coordinator. When a process
// exits, its kernel closes the connections at once. When a machine is cut off, the connections last until a
// timeout.
func (n *nodeConns) isConnected(node *partition.Node) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.newest[protocol.IncarnationOf(node)] != nil
}

// forward sends hints to their recipient, without involving the leader or Raft. It drops them if the recipient is not
// connected here or reads too slowly, which is harmless because nodes resend their hints.
func (n *nodeConns) forward(sender protocol.Handshake, m protocol.CopyHints) {
	n.mu.Lock()
	conn := n.newest[m.To]
	n.mu.Unlock()
	if conn == nil {
		return
	}

	m.From = sender.NodeIncarnation() // the sender named in the message is not trusted
	_ = conn.Send(protocol.Encode(m))
}

// removedNodeGrace is how long the connection of a removed node stays open, so that the node can learn that it was
// removed and exit by itself.
const removedNodeGrace = time.Second

// closeRemoved closes and returns the connections of nodes that were removed from the cluster. The first call that
// finds such a node only marks its connection, which gives the node removedNodeGrace until the next call.
func (n *nodeConns) closeRemoved(isRemoved func(protocol.Handshake) bool) (closed []transport.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for conn, tracked := range n.open {
		if !isRemoved(tracked.sender) {
			continue
		}
		if tracked.wasRemoved {
			_ = conn.Close() // the transport then calls Down, which removes the connection
			closed = append(closed, conn)
		}
		tracked.wasRemoved = true
	}
	return closed
}

// connectedFor returns the names of the nodes that have been connected for at least d.
func (n *nodeConns) connectedFor(d time.Duration) map[string]bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	out := map[string]bool{}
	for _, tracked := range n.open {
		if time.Since(tracked.since) >= d {
			out[tracked.sender.Name] = true
		}
	}
	return out
}

// isRemovedSender reports whether a handshake comes from a removed node.
func (s *Streams) isRemovedSender(sender protocol.Handshake) bool {
	return sender.Role == protocol.RoleNode && s.FSM.IsRemoved(partition.NodeID(sender.Name), sender.Store)
}

// removedNodesLoop closes the connections of removed nodes.
func (s *Streams) removedNodesLoop() {
	for s.Scope.WaitTick(removedNodeGrace) {
		for _, conn := range s.conns.closeRemoved(s.isRemovedSender) {
			sender, _ := conn.Identity().(protocol.Handshake)
			s.log.Info("connection closed: the node was removed from the cluster",
				"node", sender.Name, "addr", conn.RemoteAddr())
		}
	}
}
