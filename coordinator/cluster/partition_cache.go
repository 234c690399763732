package cluster

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/holdfast-io/holdfast/partition"
)

// Partition is a snapshot of a partition at the time of a lookup. It is immutable: all methods of Client
// that take a Partition read from the same map, so their results describe one epoch. Send
// the Epoch along with every message that relies on it, as a fencing token.
type Partition struct {
	ID     string       // a name such as "partition-5"
	Number partition.ID // the number in ID
	Epoch  partition.Epoch
	// Configuration is the partition's full configuration. It must not be modified.
	Configuration *partition.Configuration

	primary  *Node   // nil if the partition has none
	replicas []*Node // the in-sync replicas, without the primary
	learners []*Node
}

// view is one version of the partition map, together with a cache of the Partitions that lookups have created from it.
type view struct {
	m             *partition.Map
	nodesRevision uint64                         // incremented when the map's nodes change
	found         atomic.Pointer[partitionTable] // nil before the first lookup
}

// partitionTable holds a Partition for each partition of a map. An entry is nil until it is first looked up.
type partitionTable []atomic.Pointer[Partition]

// table returns the view's table. The first lookup creates it.
func (v *view) table() partitionTable {
	for {
		if found := v.found.Load(); found != nil {
			return *found
		}
		created := make(partitionTable, len(v.m.Partitions))
		v.found.CompareAndSwap(nil, &created)
	}
}

// partitionCache creates the results of lookups. A Partition contains copies of its configuration and
// nodes, so that an application that holds on to one does not keep a whole map in memory.
type partitionCache struct {
	mu struct {
		sync.Mutex
		nodes map[partition.NodeID]*Node // the newest copy of each node that a Partition names
	}
}

// partition returns the Partition of a view. Only the first lookup of a partition allocates.
func (c *partitionCache) partition(v *view, id partition.ID) *Partition {
	entry := &v.table()[id]
	if p := entry.Load(); p != nil {
		return p
	}

	// If lookups race, all of them return the Partition that was stored first.
	entry.CompareAndSwap(nil, c.newPartition(v.m, &v.m.Partitions[id]))
	return entry.Load()
}

// viewOf returns the view of the map that follows last. It prepares every Partition that was looked up
// in last, so that lookups do not allocate even after a change.
func (c *partitionCache) viewOf(m *partition.Map, last *view) *view {
	v := &view{m: m, nodesRevision: last.nodesRevision}
	sharesNodes := haveSameNodes(last.m, m)
	if !sharesNodes {
		v.nodesRevision++
	}

	found := last.found.Load()
	if found == nil || len(*found) != len(m.Partitions) {
		return v // there are no earlier lookups to carry over
	}
	if sharesNodes && &m.Partitions[0] == &last.m.Partitions[0] {
		v.found.Store(found) // maps share their list of partitions unless one has changed
		return v
	}

	next := c.carryOver(*found, last.m, m)
	v.found.Store(&next)
	return v
}

// carryOver returns the table for m, with an entry for each one in found, the table of the last map. It reuses the
// entries that are still accurate.
func (c *partitionCache) carryOver(found partitionTable, last, m *partition.Map) partitionTable {
	sharesNodes := haveSameNodes(last, m)
	changed := changedNodes(last, m)

	next := make(partitionTable, len(found))
	for i := range next {
		p := found[i].Load()
		if p == nil {
			continue
		}

		// A Partition contains copies of its nodes, so it can be outdated even in the same epoch.
		before := &last.Partitions[i]
		cur := &m.Partitions[i]
		isAffectedByNodes := !sharesNodes && (!before.Equal(cur) || namesAny(cur, changed))
		if before.Epoch != cur.Epoch || isAffectedByNodes {
			p = c.newPartition(m, cur)
		}
		next[i].Store(p)
	}
	return next
}

// haveSameNodes reports whether two maps share one slice of nodes. Consecutive maps do, unless a node has changed.
func haveSameNodes(a, b *partition.Map) bool {
	return len(a.Nodes) == len(b.Nodes) && (len(a.Nodes) == 0 || &a.Nodes[0] == &b.Nodes[0])
}

// changedNodes returns the nodes that differ between two maps.
func changedNodes(last, next *partition.Map) map[partition.NodeID]bool {
	if haveSameNodes(last, next) {
		return nil
	}

	changed := make(map[partition.NodeID]bool)
	for _, d := range diffNodes(last, next) {
		if d.Old != nil {
			changed[d.Old.ID] = true
		} else {
			changed[d.New.ID] = true
		}
	}
	return changed
}

// namesAny reports whether one of the nodes is an in-sync replica or a learner in a configuration.
func namesAny(c *partition.Configuration, nodes map[partition.NodeID]bool) bool {
	named := func(r partition.Replica) bool { return nodes[r.Node] }
	return len(nodes) > 0 && (slices.ContainsFunc(c.Replicas, named) || slices.ContainsFunc(c.Learners, named))
}

// newPartition copies a partition from a map.
func (c *partitionCache) newPartition(m *partition.Map, cur *partition.Configuration) *Partition {
	conf := cur.Clone()
	p := &Partition{ID: conf.ID.String(), Number: conf.ID, Epoch: conf.Epoch, Configuration: conf}

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range conf.Replicas {
		n := c.internNode(m, r)
		switch {
		case n == nil:
			continue
		case r.Node == conf.Primary:
			p.primary = n
		default:
			p.replicas = append(p.replicas, n)
		}
	}

	for _, r := range conf.Learners {
		if n := c.internNode(m, r); n != nil {
			p.learners = append(p.learners, n)
		}
	}
	return p
}

// internNode returns the copy of a replica's node that all partitions share, and replaces that copy first if it is
// outdated. It returns nil if the map does not name the node with the replica's store. The caller holds mu.
func (c *partitionCache) internNode(m *partition.Map, r partition.Replica) *Node {
	n, known := m.Node(r.Node)
	if !known || n.Store != r.Store {
		return nil
	}
	if kept := c.mu.nodes[r.Node]; kept != nil && kept.Equal(n) {
		return kept
	}

	if c.mu.nodes == nil {
		c.mu.nodes = make(map[partition.NodeID]*Node)
	}
	clone := n.Clone()
	c.mu.nodes[r.Node] = clone
	return clone
}
