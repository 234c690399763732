package coordinator

import (
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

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
	wasRemoved bool // at the last check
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
func (c *Coordinator) isRemovedSender(sender protocol.Handshake) bool {
	return sender.Role == protocol.RoleNode && c.fsm.IsRemoved(partition.NodeID(sender.Name), sender.Store)
}

// removedNodesLoop ends the connections of removed nodes.
func (c *Coordinator) removedNodesLoop() {
	for range c.scope.Ticks(removedNodeTime) {
		for _, conn := range c.nodeConns.closeRemoved(c.isRemovedSender) {
			sender, _ := conn.Identity().(protocol.Handshake)
			c.log.Info("connection closed: the node was removed from the cluster", "node", sender.Name, "addr", conn.RemoteAddr())
		}
	}
}
