package ownership

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// The nodes of an ephemeral cluster keep nothing on disk. Each of them holds a lease, and when that lease expires, the
// leader removes the node together with its replicas.

// process is one incarnation of a node.
type process struct {
	node        partition.NodeID
	incarnation partition.Incarnation
}

// nodeLeases is what the leader of an ephemeral cluster remembers about the leases of nodes.
type nodeLeases struct {
	// renewed stores when the leader last renewed each incarnation's lease or, if it never did, when it first
	// saw the incarnation in the map.
	renewed map[process]time.Duration
	// ended contains the incarnations whose removal the leader has proposed. Their leases are no longer renewed.
	ended map[process]struct{}
}

// Registered reports whether a node that has just registered may act in the cluster. In an ephemeral cluster, the
// registration begins a lease, just like a renewal. Other clusters do not use node leases.
func (l *Lessor) Registered(now time.Duration, m *partition.Map, n *partition.Node) bool {
	session := partition.OwnerSession{Node: n.ID, Incarnation: n.Incarnation()}
	return !m.Settings.Ephemeral || l.renewNode(now, m, &Renewal{Session: session})
}

// renewNode renews the lease of a node, and reports whether the node may continue.
func (l *Lessor) renewNode(now time.Duration, m *partition.Map, r *Renewal) bool {
	if !m.Settings.Ephemeral {
		return false
	}

	p := process{r.Session.Node, r.Session.Incarnation}
	n, known := m.Node(p.node)
	isInMap := known && n.Incarnation() == p.incarnation
	if _, ended := l.nodes.ended[p]; ended || !isInMap {
		return false
	}

	if r.Resign {
		l.nodes.renewed[p] = now - Expiry // the next ExpiredNodes removes the node
		l.nodes.ended[p] = struct{}{}
		return false
	}
	l.nodes.renewed[p] = now
	return true
}

// ExpiredNodes returns the commands that remove the nodes of an ephemeral cluster whose leases have
// certainly expired. From then on, the Lessor refuses to renew those leases.
func (l *Lessor) ExpiredNodes(
	now time.Duration, m *partition.Map, live []partition.NodeID,
) (commands []state.ExpireNode) {
	if !m.Settings.Ephemeral {
		return nil
	}

	// Rebuilding the maps drops the incarnations that have left the cluster.
	renewed := map[process]time.Duration{}
	ended := map[process]struct{}{}
	for i := range m.Nodes {
		n := &m.Nodes[i]
		p := process{n.ID, n.Incarnation()}
		last, known := l.nodes.renewed[p]
		if !known {
			last = now // an earlier leader may have renewed the lease until just now
		}
		renewed[p] = last

		if now-last >= Expiry {
			ended[p] = struct{}{}
			commands = append(commands, state.ExpireNode{
				Node:        n.ID,
				Incarnation: n.Incarnation(),
				LiveNodes:   live,
				Term:        l.term,
			})
		}
	}

	l.nodes.renewed = renewed
	l.nodes.ended = ended
	return commands
}

// keepsRenewing reports whether a process has more than half of its lease left, and may renew it again.
func (l *nodeLeases) keepsRenewing(now time.Duration, p process) bool {
	renewedAt, hasLease := l.renewed[p]
	_, ended := l.ended[p]
	return hasLease && !ended && now-renewedAt < Lease/2
}
