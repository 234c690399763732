package ownership

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// The nodes of an ephemeral cluster keep nothing on disk. Each of them holds a lease, and when that lease expires, the
// leader removes the node together with its replicas.

// gatherTime is how long the leader waits for all expected nodes after a cluster has lost all its
// data. Without the wait, the first node to return would be given every partition.
const gatherTime = 5 * time.Second

// notLost is the value of nodeLeases.lostAt while some live node holds a partition, or no node is live.
const notLost = 0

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
	// lostAt is when the live nodes were first seen without any partition, or notLost.
	lostAt time.Duration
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

// LostPartitions returns the commands that revive the partitions of an ephemeral cluster in which no replica is in
// sync. An eligible replica becomes primary, because it holds all acknowledged writes. If there is none, the
// partition starts empty on the live node with the fewest primaries for its weight.
func (l *Lessor) LostPartitions(
	now time.Duration, m *partition.Map, live []partition.NodeID, newLineage func() uint32,
) (commands []state.Command) {
	if !m.Settings.Ephemeral || !m.Placed() || len(live) == 0 {
		l.nodes.lostAt = notLost
		return nil
	}

	l.nodes.observeTotalLoss(now, m, live)
	isGathering := l.nodes.lostAt != notLost && now-l.nodes.lostAt < gatherTime
	if isGathering && len(live) < m.Settings.ExpectNodes {
		return nil
	}

	candidates := newCandidates(m, live)
	if len(candidates.nodes) == 0 {
		return nil // the live nodes were removed since the caller listed them
	}

	var empty state.PlaceEmpty
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if len(c.Replicas) > 0 {
			continue
		}

		if id, found := l.successor(now, m, c, live); found {
			commands = append(commands, state.RecoverPartition{Partition: c.ID, Node: id, Epoch: c.Epoch})
			continue
		}
		if len(c.Eligible) > 0 {
			continue // wait until the eligible node returns or its lease expires
		}

		primary := candidates.assignPrimary()
		empty.Configurations = append(empty.Configurations, emptyConfiguration(c, primary, newLineage))
	}

	if len(empty.Configurations) > 0 {
		commands = append(commands, empty)
	}
	return commands
}

// observeTotalLoss records in lostAt since when no live node has held an in-sync replica of any partition.
func (l *nodeLeases) observeTotalLoss(now time.Duration, m *partition.Map, live []partition.NodeID) {
	isLive := func(r partition.Replica) bool { return slices.Contains(live, r.Node) }
	for i := range m.Partitions {
		if slices.ContainsFunc(m.Partitions[i].Replicas, isLive) {
			l.lostAt = notLost
			return
		}
	}

	if l.lostAt == notLost {
		l.lostAt = now
	}
}

// emptyConfiguration returns the configuration in which a lost partition restarts on n, with a new lineage.
func emptyConfiguration(
	lost *partition.Configuration, n *partition.Node, newLineage func() uint32,
) partition.Configuration {
	next := partition.Configuration{
		ID:        lost.ID,
		Epoch:     lost.Epoch + 1,
		Primary:   n.ID,
		Replicas:  []partition.Replica{{Node: n.ID, Store: n.Store}},
		MinInSync: lost.MinInSync,
	}
	// Draw until the lineage is both valid and new, because the state machine rejects any other.
	for next.Lineage == 0 || next.Lineage == lost.Lineage {
		next.Lineage = newLineage()
	}
	return next
}

// successor returns a node with an eligible replica of a lost partition, preferably a live one. A node that is not
// live also qualifies if it keeps renewing its lease, since it may be cut off only from the leader.
func (l *Lessor) successor(
	now time.Duration, m *partition.Map, c *partition.Configuration, live []partition.NodeID,
) (partition.NodeID, bool) {
	for _, r := range c.Eligible {
		if slices.Contains(live, r.Node) {
			return r.Node, true
		}
	}

	for _, r := range c.Eligible {
		if n, known := m.Node(r.Node); known && l.nodes.keepsRenewing(now, process{n.ID, n.Incarnation()}) {
			return r.Node, true
		}
	}
	return "", false
}

// keepsRenewing reports whether a process has more than half of its lease left, and may renew it again.
func (l *nodeLeases) keepsRenewing(now time.Duration, p process) bool {
	renewedAt, hasLease := l.renewed[p]
	_, ended := l.ended[p]
	return hasLease && !ended && now-renewedAt < Lease/2
}

// candidates are the live nodes on which lost partitions may restart.
type candidates struct {
	nodes     []*partition.Node
	primaries map[partition.NodeID]int
}

func newCandidates(m *partition.Map, live []partition.NodeID) *candidates {
	c := &candidates{primaries: m.PrimaryCounts()}
	for _, id := range live {
		if n, known := m.Node(id); known {
			c.nodes = append(c.nodes, n)
		}
	}
	return c
}

// assignPrimary returns the node with the fewest primaries for its weight, and counts another primary for that node.
func (c *candidates) assignPrimary() *partition.Node {
	best := c.nodes[0]
	for _, n := range c.nodes[1:] {
		// Compare the primaries per weight that each node would have afterwards. Cross-multiplying avoids rounding.
		load := partition.Weight(c.primaries[n.ID]+1) * best.Weight
		bestLoad := partition.Weight(c.primaries[best.ID]+1) * n.Weight
		if load < bestLoad {
			best = n
		}
	}
	c.primaries[best.ID]++
	return best
}
