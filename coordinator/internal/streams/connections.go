package streams

import (
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// hintRelay forwards copy hints between nodes that are connected to this coordinator. It needs neither
// a leader nor Raft, and stores nothing: nodes repeat their hints.
type hintRelay struct {
	mu struct {
		sync.Mutex
		conns map[protocol.NodeIncarnation]transport.Conn // the newest connection of each incarnation
	}
}

func newHintRelay() *hintRelay {
	r := &hintRelay{}
	r.mu.conns = make(map[protocol.NodeIncarnation]transport.Conn)
	return r
}

// addConn adds a node's connection.
func (r *hintRelay) addConn(conn transport.Conn) {
	sender, _ := conn.Identity().(protocol.Handshake)
	if sender.Role != protocol.RoleNode {
		return
	}
	r.mu.Lock()
	r.mu.conns[sender.NodeIncarnation()] = conn
	r.mu.Unlock()
}

// removeConn removes a connection, unless the node has a newer one.
func (r *hintRelay) removeConn(conn transport.Conn) {
	sender, _ := conn.Identity().(protocol.Handshake)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.conns[sender.NodeIncarnation()] == conn {
		delete(r.mu.conns, sender.NodeIncarnation())
	}
}

// isConnected reports whether a node's incarnation is connected to this coordinator. When a process
// ends, its kernel closes the connections at once. When a machine is cut off, the connections last until a
// timeout.
func (r *hintRelay) isConnected(n *partition.Node) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.conns[protocol.NodeIncarnation{Node: n.ID, Store: n.Store, Incarnation: n.Incarnation()}] != nil
}

// forward sends hints to the incarnation that they are for. It drops them if the incarnation is not connected
// here, or reads too slowly.
func (r *hintRelay) forward(sender protocol.Handshake, m protocol.CopyHints) {
	r.mu.Lock()
	conn := r.mu.conns[m.To]
	r.mu.Unlock()
	if conn == nil {
		return
	}
	m.From = sender.NodeIncarnation() // the real sender, whatever the message says
	_ = conn.Send(protocol.Encode(m))
}

// removedNodeTime is how long a connection of a removed node lasts. Meanwhile the node learns that it was
// removed, and ends by itself.
const removedNodeTime = time.Second

// nodeConns has the connections of nodes, to end those of removed ones.
type nodeConns struct {
	mu   sync.Mutex
	open map[transport.Conn]*trackedConn
}

type trackedConn struct {
	since      time.Time
	wasRemoved bool // the last check found the node removed
}

func (n *nodeConns) add(conn transport.Conn) {
	if sender, _ := conn.Identity().(protocol.Handshake); sender.Role != protocol.RoleNode {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.open == nil {
		n.open = map[transport.Conn]*trackedConn{}
	}
	n.open[conn] = &trackedConn{since: time.Now()}
}

func (n *nodeConns) remove(conn transport.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.open, conn)
}

// closeRemoved closes the connections whose node was removed before the last check, and returns them.
func (n *nodeConns) closeRemoved(isRemoved func(protocol.Handshake) bool) (closed []transport.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for conn, node := range n.open {
		sender, _ := conn.Identity().(protocol.Handshake)
		if !isRemoved(sender) {
			continue
		}
		if node.wasRemoved {
			_ = conn.Close() // Down follows
			closed = append(closed, conn)
		}
		node.wasRemoved = true
	}
	return closed
}

// connectedFor returns the names of the nodes that have been connected for this time.
func (n *nodeConns) connectedFor(d time.Duration) map[string]bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := map[string]bool{}
	for conn, node := range n.open {
		if sender, _ := conn.Identity().(protocol.Handshake); time.Since(node.since) >= d {
			out[sender.Name] = true
		}
	}
	return out
}

// isRemovedSender reports whether a handshake is that of a removed node.
func (s *Streams) isRemovedSender(sender protocol.Handshake) bool {
	return sender.Role == protocol.RoleNode && s.fsm.IsRemoved(partition.NodeID(sender.Name), sender.Store)
}

// removedNodesLoop ends the connections of removed nodes.
func (s *Streams) removedNodesLoop() {
	for range s.scope.Ticks(removedNodeTime) {
		for _, conn := range s.conns.closeRemoved(s.isRemovedSender) {
			sender, _ := conn.Identity().(protocol.Handshake)
			s.log.Info("connection closed: the node was removed from the cluster", "node", sender.Name, "addr", conn.RemoteAddr())
		}
	}
}
