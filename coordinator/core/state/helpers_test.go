package state

import (
	"errors"
	"fmt"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// cluster is a machine and the index of its last command.
type cluster struct {
	t     testing.TB
	m     *Machine
	index uint64
}

// newCluster returns a cluster with the nodes n1, n2, ... before the first placement. Each has
// incarnation 1. The stores are 100, 101, ...
func newCluster(t testing.TB, s partition.Settings, nodes int) *cluster {
	t.Helper()
	c := &cluster{t: t, m: New()}
	c.mustApply(CreateCluster{ClusterID: "c", Application: "holdfast", Settings: s, ClusterVersion: partition.FirstClusterVersion})
	for i := range nodes {
		c.mustApply(RegisterNode{Node: node(i + 1)})
	}
	return c
}

// threeReplicas returns a cluster with one partition and min-in-sync 2. Its in-sync replicas are on
// n1, the primary, n2 and n3. All replicas are confirmed.
func threeReplicas(t testing.TB, nodes int) *cluster {
	t.Helper()
	c := newCluster(t, partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}, nodes)
	c.mustApply(PlacePartitions{Configurations: []partition.Configuration{
		{ID: 0, Epoch: 1, Lineage: 7, MinInSync: 2, Primary: "n1", Replicas: replicas(1, 2, 3)},
	}})
	c.mustApply(ConfirmReplicas{Nodes: replicas(1, 2, 3, 4)})
	return c
}

func node(i int) partition.Node {
	return partition.Node{
		ID: partition.NodeID(fmt.Sprint("n", i)), Store: partition.StoreID(99 + i), IncarnationNumber: 1, IncarnationID: partition.IncarnationID(1000 * i),
		PeerAddr: fmt.Sprint("host", i, ":7071"), HTTPAddr: fmt.Sprint("host", i, ":7070"), Weight: 1, HighestClusterVersion: partition.LatestClusterVersion,
	}
}

func replicas(nodes ...int) []partition.Replica {
	var out []partition.Replica
	for _, i := range nodes {
		out = append(out, partition.Replica{Node: node(i).ID, Store: node(i).Store})
	}
	return out
}

func (c *cluster) apply(cmd Command) Result {
	c.t.Helper()
	c.index++
	r := c.m.Apply(c.index, cmd)
	if err := c.m.Map().Validate(); err != nil {
		c.t.Fatalf("after %+v: %v", cmd, err)
	}
	return r
}

// mustApply applies a command and fails the test if a part is rejected.
func (c *cluster) mustApply(cmd Command) {
	c.t.Helper()
	r := c.apply(cmd)
	if r.Err != nil {
		c.t.Fatalf("%+v: %v", cmd, r.Err)
	}
	for _, v := range r.Partitions {
		if v.Err != nil {
			c.t.Fatalf("%+v: %v", cmd, v.Err)
		}
	}
}

// mustReject applies a command that must be rejected with an error, and must not change the map.
func (c *cluster) mustReject(cmd Command, want error) {
	c.t.Helper()
	before := c.m.Map()
	r := c.apply(cmd)
	err := r.Err
	if err == nil && len(r.Partitions) > 0 {
		err = r.Partitions[0].Err
	}
	if !errors.Is(err, want) {
		c.t.Errorf("%+v: got %v, want %v", cmd, err, want)
	}
	if c.m.Map() != before {
		c.t.Errorf("%+v was rejected, but changed the map", cmd)
	}
}

// changePartition returns a change of partition 0 that its primary proposes.
func (c *cluster) changePartition(primary partition.NodeID, set ...int) ChangePartitions {
	cur := c.partition(0)
	change := partition.Change{Partition: 0, Epoch: cur.Epoch, Primary: primary, Replicas: replicas(set...), Proposer: cur.Primary}
	for _, i := range set {
		if n, known := c.m.Map().Node(node(i).ID); known && !cur.InSync(n.ID) {
			change.Promoted = append(change.Promoted, partition.Promoted{Node: n.ID, Incarnation: n.Incarnation()})
		}
	}
	return ChangePartitions{Changes: []partition.Change{change}}
}

func (c *cluster) partition(id partition.ID) *partition.Configuration {
	c.t.Helper()
	cur, ok := c.m.Map().Partition(id)
	if !ok {
		c.t.Fatalf("%v is not placed", id)
	}
	return cur
}

// wantPartition compares partition 0 with "epoch primary [in sync] [learners] [eligible] [unavailable]".
// A missing primary leaves two spaces: "5  [] [n1 n2] [] [n3]" is epoch 5 without a primary or in-sync replicas,
// with the learners n1 and n2, and with an unavailable replica on n3.
func (c *cluster) wantPartition(want string) {
	c.t.Helper()
	p := c.partition(0)
	got := fmt.Sprint(p.Epoch, " ", p.Primary, " ", partition.NodeIDs(p.Replicas), " ", partition.NodeIDs(p.Learners), " ",
		partition.NodeIDs(p.Eligible), " ", partition.NodeIDs(p.Unavailable))
	if got != want {
		c.t.Errorf("partition-0, as epoch primary [in sync] [learners] [eligible] [unavailable]:\n got %q\nwant %q",
			got, want)
	}
}

// nextIncarnation returns the registration of node i's next incarnation, with a replica of partition 0
// as the map has it.
func (c *cluster) nextIncarnation(i int, live ...partition.NodeID) RegisterNode {
	known, _ := c.m.Map().Node(node(i).ID)
	n := *known
	n.IncarnationNumber++
	n.IncarnationID++
	r := RegisterNode{Node: n, LiveNodes: live, AcceptedIncarnation: known.Incarnation()}
	if cur, placed := c.m.Map().Partition(0); placed {
		r.Replicas = []partition.StoredReplica{{Partition: 0, Epoch: cur.Epoch, Lineage: cur.Lineage}}
	}
	return r
}

// beginMove returns the command that starts a move planned from the current map.
func (c *cluster) beginMove(v partition.Move) BeginMoves {
	return BeginMoves{Version: c.m.Map().Version, Moves: []partition.Move{v}}
}

// recoverPartition returns the recovery of partition 0 in its current epoch.
func (c *cluster) recoverPartition(node partition.NodeID) RecoverPartition {
	return RecoverPartition{Node: node, Epoch: c.partition(0).Epoch}
}

// unsafeRecoverPartition returns the unsafe recovery of partition 0 in its current epoch.
func (c *cluster) unsafeRecoverPartition(node partition.NodeID, lineage uint32) UnsafeRecoverPartition {
	return UnsafeRecoverPartition{Node: node, Lineage: lineage, Epoch: c.partition(0).Epoch}
}

// removeNode returns the command that removes a node as it is in the current map.
func (c *cluster) removeNode(id partition.NodeID) RemoveNode {
	c.t.Helper()
	n, known := c.m.Map().Node(id)
	if !known {
		c.t.Fatalf("the map does not have node %s", id)
	}
	return RemoveNode{Node: id, Store: n.Store, IncarnationNumber: n.IncarnationNumber, Membership: n.Membership}
}

// removeLostNode is removeNode for a node whose disk is lost.
func (c *cluster) removeLostNode(id partition.NodeID, live ...partition.NodeID) RemoveNode {
	c.t.Helper()
	r := c.removeNode(id)
	r.DiskLost = true
	r.LiveNodes = live
	return r
}

// markReplaced returns the command that marks an incarnation of node i as replaced.
func markReplaced(i int, incarnation uint64) SetMembership {
	return SetMembership{Node: node(i).ID, Store: node(i).Store, IncarnationNumber: incarnation, Membership: partition.Replaced}
}
