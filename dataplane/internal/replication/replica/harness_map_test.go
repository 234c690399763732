package replica

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// applyChange applies a proposed change, unless its epoch is outdated.
func (c *cluster) applyChange(p partition.Change) {
	old := c.m.Partitions[0]
	if p.Epoch != old.Epoch {
		return
	}
	c.configure(func(conf *partition.Configuration) { conf.Primary = p.Primary; conf.Replicas = p.Replicas })
}

// configure changes the partition's configuration, raises its epoch, and publishes the map.
// Replicas that are removed become learners.
func (c *cluster) configure(edit func(*partition.Configuration)) {
	old := c.m.Partitions[0]
	conf := old
	conf.Replicas = slices.Clone(old.Replicas)
	edit(&conf)
	conf.Epoch++
	conf.Learners = nil
	for _, r := range slices.Concat(old.Replicas, old.Learners) {
		if _, in := partition.FindReplica(conf.Replicas, r.Node); !in {
			conf.Learners = append(conf.Learners, r)
		}
	}
	slices.SortFunc(conf.Learners, func(a, b partition.Replica) int { return compareNodes(a.Node, b.Node) })
	c.publish(conf)
}

// publish puts a configuration into a new map, and sends the map to all nodes that receive maps.
func (c *cluster) publish(conf partition.Configuration) {
	m := *c.m
	m.Version++
	m.Partitions = []partition.Configuration{conf}
	c.m = &m
	for _, n := range c.sorted() {
		if !n.down && !n.withoutMap {
			n.group.SetMap(c.now, c.m)
		}
	}
}

// setPrimary sets the primary and the in-sync set.
func (c *cluster) setPrimary(id partition.NodeID, inSync ...partition.NodeID) {
	c.t.Helper()
	c.configure(func(conf *partition.Configuration) {
		conf.Primary = id
		var left []partition.Replica
		for _, r := range conf.Replicas {
			for _, n := range inSync {
				if r.Node == n {
					left = append(left, r)
				}
			}
		}
		conf.Replicas = left
	})
}

// setMinInSync gives the partition another min-in-sync, in the next epoch.
func (c *cluster) setMinInSync(n int) {
	c.configure(func(conf *partition.Configuration) { conf.MinInSync = n })
	c.settle()
}

// move puts a move of the partition into the map, or removes it. The epoch stays the same.
func (c *cluster) move(v partition.Move) {
	c.t.Helper()
	next := *c.m
	next.Version++
	next.Moves = nil
	if v != (partition.Move{}) {
		v.StartVersion = next.Version
		next.Moves = []partition.Move{v}
	}
	c.m = &next
	for _, n := range c.sorted() {
		if !n.down && !n.withoutMap {
			n.group.SetMap(c.now, c.m)
		}
	}
	c.settle()
}

// addLearner makes a node a learner.
func (c *cluster) addLearner(node partition.NodeID) {
	conf := c.m.Partitions[0]
	conf.Epoch++
	conf.Learners = append(slices.Clone(conf.Learners), partition.Replica{Node: node, Store: c.nodes[node].self.Store})
	c.publish(conf)
}

// restart starts a killed node again, without its unsynced data. Its registration raises the epoch.
func (c *cluster) restart(id partition.NodeID) {
	c.restartAs(id, func(*partition.Configuration) {})
}

// restartElsewhere starts a node at another address. Its registration makes it a learner, because
// the earlier incarnation may still run.
func (c *cluster) restartElsewhere(id partition.NodeID) {
	c.restartAs(id, func(conf *partition.Configuration) {
		r, _ := partition.FindReplica(conf.Replicas, id)
		conf.Replicas = slices.DeleteFunc(slices.Clone(conf.Replicas), func(r partition.Replica) bool { return r.Node == id })
		conf.Learners = append(slices.Clone(conf.Learners), r)
	})
}

func (c *cluster) restartAs(id partition.NodeID, edit func(*partition.Configuration)) {
	n := c.nodes[id]
	n.self.Incarnation.Number++
	n.self.Incarnation.ID += 1 << 40

	m := *c.m
	m.Nodes = slices.Clone(m.Nodes)
	for i := range m.Nodes {
		if m.Nodes[i].ID == id {
			m.Nodes[i].IncarnationNumber = n.self.Incarnation.Number
			m.Nodes[i].IncarnationID = n.self.Incarnation.ID
		}
	}
	c.m = &m

	n.start(1250 * time.Millisecond)
	n.group.current = nil
	c.configure(edit)
	for _, o := range c.nodes {
		if !o.down {
			o.group.SetConnected(c.now, id, true)
		}
	}
	c.settle()
}

// failOver removes n1 and makes n2 primary.
func (c *cluster) failOver() {
	c.t.Helper()
	c.setPrimary("n2", "n2", "n3")
	c.waitUntilServing("n2")
}

// clusterWithoutN3 returns a cluster in which n3 has failed and was removed.
func clusterWithoutN3(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.kill("n3")
	c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
	return c
}
