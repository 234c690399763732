package ownership

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// gatherTime is how long the leader waits for all expected nodes after a cluster has lost all its
// data. Without the wait, the first node to return would be given every partition.
const gatherTime = 5 * time.Second

// notLost is the value of Lessor.allLostSince while some live node holds a partition, or no node is live.
const notLost = 0

// LostPartitions returns the commands that revive the partitions of an ephemeral cluster in which no replica is in
// sync. An eligible replica becomes primary, because it holds all acknowledged writes. If there is none, the
// partition starts empty on the live node with the fewest primaries for its weight.
func (l *Lessor) LostPartitions(
	now time.Duration, m *partition.Map, live []partition.NodeID, newLineage func() uint32,
) (commands []state.Command) {
	if !m.Settings.Ephemeral || !m.Placed() || len(live) == 0 {
		l.allLostSince = notLost
		return nil
	}

	l.observeTotalLoss(now, m, live)
	isGathering := l.allLostSince != notLost && now-l.allLostSince < gatherTime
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

// observeTotalLoss records in allLostSince since when no live node has held an in-sync replica of any partition.
func (l *Lessor) observeTotalLoss(now time.Duration, m *partition.Map, live []partition.NodeID) {
	isLive := func(r partition.Replica) bool { return slices.Contains(live, r.Node) }
	for i := range m.Partitions {
		if slices.ContainsFunc(m.Partitions[i].Replicas, isLive) {
			l.allLostSince = notLost
			return
		}
	}

	if l.allLostSince == notLost {
		l.allLostSince = now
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
