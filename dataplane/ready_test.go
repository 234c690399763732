package dataplane

import (
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// replicasOn returns one replica for each node.
func replicasOn(nodes ...partition.NodeID) (list []partition.Replica) {
	for _, n := range nodes {
		list = append(list, partition.Replica{Node: n})
	}
	return list
}

// Each partition that the node had at its start must have been in sync once.
func TestNodeIsReadyAfterCatchUp(t *testing.T) {
	t.Parallel()
	on := replicasOn
	serving := false
	m := &partition.Map{Settings: partition.Settings{MinInSync: 2}, Nodes: []partition.Node{{ID: "n1"}}, Partitions: []partition.Configuration{
		{ID: 0, MinInSync: 2, Primary: "n2", Replicas: on("n2", "n3"), Learners: on("n1")},
		{ID: 1, MinInSync: 2, Primary: "n1", Replicas: on("n1", "n2")},
		{ID: 2, MinInSync: 2, Primary: "n2", Replicas: on("n2", "n3")},
	}}
	var c catchUp
	c.begin(m, "n1")
	check := func(wantReady bool, when string) {
		t.Helper()
		serves := func(*partition.Configuration) bool { return serving }
		if err := c.advance(m, "n1", serves); (err == nil) != wantReady {
			t.Errorf("%s: got %v, want ready %t", when, err, wantReady)
		}
	}
	check(false, "learner of one partition, other one not served")
	serving = true
	check(false, "learner of one partition")
	m.Partitions[0].Replicas = on("n1", "n2")
	m.Partitions[0].Learners = nil
	m.Partitions[0].Primary = ""
	check(false, "partition without a primary")
	m.Partitions[0].Primary = "n2"
	m.Partitions[0].Replicas = on("n1")
	check(false, "partition with too few replicas in sync")
	m.Partitions[0].Replicas = on("n1", "n2")
	check(true, "all partitions in sync")
	m.Partitions[0].Replicas = on("n2", "n3")
	m.Partitions[0].Learners = on("n1")
	m.Partitions[2].Learners = on("n1")
	check(true, "learner again later, and of another partition")
	m.Nodes[0].Membership = partition.Removing
	check(false, "node being removed")
	m.Nodes = nil
	check(false, "node not in the map")
}

// All nodes stopped. The first one that starts is in sync in the map, but serves nothing without
// the primaries.
func TestNodeWithoutPrimariesIsNotReady(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		all := []partition.NodeID{"n1", "n2", "n3"}
		allNodes := func(check func(backend) error) func() bool {
			return func() bool {
				for _, id := range all {
					if check(backend{c.nodes[id]}) != nil {
						return false
					}
				}
				return true
			}
		}
		waittest.Eventually(t, "all nodes in sync", allNodes(backend.InSync))
		m := backend{c.nodes["n1"]}.Map()
		first := all[0]
		primary := m.Partitions[0].Primary
		if primary == first {
			first = all[1]
		}
		c.stop(primary)
		waittest.Eventually(t, "a secondary without its primary not in sync", func() bool { return backend{c.nodes[first]}.InSync() != nil })
		for _, id := range all {
			if id != primary {
				c.stop(id)
			}
		}
		c.start(first)
		if err := (backend{c.nodes[first]}).Ready(); err == nil {
			t.Errorf("%s is ready without %s, its primary", first, primary)
		}
		for _, id := range all {
			if id != first {
				c.start(id)
			}
		}
		waittest.Eventually(t, "all nodes ready", allNodes(backend.Ready))
	})
}

// A node may stop only if every partition has one replica more than it needs.
func TestCheckRedundancy(t *testing.T) {
	t.Parallel()
	on := replicasOn
	serves := true
	settings := partition.Settings{MinInSync: 2, ReplicationFactor: 3}
	m := &partition.Map{Settings: settings, Nodes: make([]partition.Node, 4), Partitions: []partition.Configuration{
		{ID: 0, MinInSync: 2, Primary: "n1", Replicas: on("n1", "n2", "n3")},
		{ID: 1, MinInSync: 2, Primary: "n2", Replicas: on("n2", "n3", "n4")},
	}}
	check := func(want bool, when string, suspected ...partition.NodeID) {
		t.Helper()
		if err := checkRedundancy(m, "n1", suspected, func(*partition.Configuration) bool { return serves }); (err == nil) != want {
			t.Errorf("%s: got %v, want redundancy %t", when, err, want)
		}
	}
	check(true, "all replicas in sync")
	check(false, "replica of another partition suspected", "n4")
	serves = false
	check(false, "partitions not served")
	serves = true
	m.Partitions[1].Learners = on("n1")
	check(true, "learner of a fully replicated partition, as in a move")
	m.Partitions[1].Replicas = on("n2", "n3")
	check(false, "learner of a partition that lacks a replica")
	m.Partitions[1].Primary = ""
	check(false, "partition without a primary")
	m.Partitions = []partition.Configuration{{MinInSync: 2, Primary: "n1", Replicas: on("n1", "n2")}}
	m.Nodes = m.Nodes[:2]
	check(true, "fewer nodes than the replication factor")
}
