package rebalance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// testCluster is a state machine and a rebalancer, with nodes that act as the data plane does:
// learners catch up, and primaries hand over.
type testCluster struct {
	t                     rapid.TB
	m                     *state.Machine
	index                 uint64
	now                   time.Duration
	r                     *Rebalancer
	health                NodeHealth
	primariesKeepOutgoing bool             // primaries never remove the outgoing replica of a move
	stuckNode             partition.NodeID // copies to this node make no progress

	epochs    map[partition.ID]partition.Epoch // the epochs at the last tick
	changedAt map[partition.ID]time.Duration   // the tick that first saw the epoch, except the first epoch
}

func newTestCluster(t rapid.TB, nodes int, s partition.Settings) *testCluster {
	w := &testCluster{
		t: t, m: state.New(), r: New(time.Minute), health: NodeHealth{},
		epochs: map[partition.ID]partition.Epoch{}, changedAt: map[partition.ID]time.Duration{},
	}
	w.apply(state.CreateCluster{ClusterID: "c", Application: "a", Settings: s, ClusterVersion: partition.LatestClusterVersion})
	for i := range nodes {
		w.join(i + 1)
	}
	list, err := partition.Place(w.m.Map().Nodes, s, func() uint32 { return 7 })
	if err != nil {
		t.Fatal(err)
	}
	w.apply(state.PlacePartitions{Configurations: list})
	return w
}

// threeReplicas returns settings with three replicas for each partition.
func threeReplicas(partitions int) partition.Settings {
	return partition.Settings{Partitions: partitions, ReplicationFactor: 3, MinInSync: 2, ExpectNodes: 3}
}

func nodeID(i int) partition.NodeID { return partition.NodeID(fmt.Sprintf("n%02d", i)) }

func (w *testCluster) apply(c state.Command) state.Result {
	w.index++
	r := w.m.Apply(w.index, c)
	if err := w.m.Map().Validate(); err != nil {
		w.t.Fatalf("map after %+v: %v", c, err)
	}
	return r
}

// join registers a new node. There are three zones.
func (w *testCluster) join(i int) {
	r := w.apply(state.RegisterNode{Node: partition.Node{
		ID: nodeID(i), Store: partition.StoreID(100 + i), IncarnationNumber: 1, PeerAddr: string(nodeID(i)), Zone: fmt.Sprint("z", i%3),
		HighestClusterVersion: partition.LatestClusterVersion,
	}})
	if r.Err != nil {
		w.t.Fatal(r.Err)
	}
	w.health[nodeID(i)] = liveness.Health{State: liveness.Live}
}

// suspect makes a node suspected, and removes it from its partitions as the detector would.
func (w *testCluster) suspect(id partition.NodeID) {
	w.health[id] = liveness.Health{State: liveness.Suspected, Reason: "no heartbeat"}
	w.removeSuspected()
}

// removeSuspected removes suspected replicas from each partition that has a live one in sync.
func (w *testCluster) removeSuspected() {
	m := w.m.Map()
	for i := range m.Partitions {
		c := &m.Partitions[i]
		var left []partition.Replica
		for _, r := range c.Replicas {
			if w.health[r.Node].State == liveness.Live {
				left = append(left, r)
			}
		}
		if len(left) == 0 || len(left) == len(c.Replicas) {
			continue
		}

		primary := c.Primary
		if w.health[primary].State != liveness.Live {
			primary = left[0].Node
		}
		w.apply(state.ChangePartitions{Changes: []partition.Change{{Partition: c.ID, Epoch: c.Epoch, Primary: primary, Replicas: left, Reason: "suspected"}}})
	}
}

// restart registers a suspected node again, with all its replicas.
func (w *testCluster) restart(id partition.NodeID) { w.restartOn(id, "") }

// restartOn is restart on another machine, unless that is "".
func (w *testCluster) restartOn(id partition.NodeID, machine string) {
	if w.health[id].State == liveness.Live {
		return
	}
	m := w.m.Map()
	n, known := m.Node(id)
	if !known {
		return
	}

	command := state.RegisterNode{Node: *n, AcceptedIncarnation: n.Incarnation()}
	command.Node.IncarnationNumber++
	command.Node.Machine = cmp.Or(machine, n.Machine)
	for i := range m.Partitions {
		if c := &m.Partitions[i]; c.Contains(id) {
			command.Replicas = append(command.Replicas, partition.StoredReplica{Partition: c.ID, Epoch: c.Epoch, Lineage: c.Lineage})
		}
	}

	if r := w.apply(command); r.Err != nil {
		w.t.Fatal(r.Err)
	}
	w.health[id] = liveness.Health{State: liveness.Live}
}

// always is an actAsPrimaries argument: every primary acts.
func always() bool { return true }

// actAsPrimaries lets each partition's primary propose its next change, if acts returns true.
func (w *testCluster) actAsPrimaries(acts func() bool) {
	m := w.m.Map()
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if w.health[c.Primary].State != liveness.Live || !acts() {
			continue
		}

		change := partition.Change{Partition: c.ID, Epoch: c.Epoch, Primary: c.Primary, Replicas: c.Replicas, Proposer: c.Primary, Reason: "test"}
		w.addLearner(m, c, &change)
		if v, moving := m.Move(c.ID); moving && len(change.Replicas) == len(c.Replicas) {
			successor := partition.Successor(v, c)
			outgoing := partition.OutgoingReplica(v, c)
			switch {
			case successor != "":
				change.Primary = successor
			case outgoing != "" && !w.primariesKeepOutgoing:
				change.Replicas = slices.DeleteFunc(slices.Clone(c.Replicas), func(r partition.Replica) bool { return r.Node == outgoing })
			}
		}

		if change.Primary != c.Primary || len(change.Replicas) != len(c.Replicas) {
			w.apply(state.ChangePartitions{Changes: []partition.Change{change}})
		}
	}
}

// addLearner adds the first live learner with disk space to the replicas of a change.
func (w *testCluster) addLearner(m *partition.Map, c *partition.Configuration, change *partition.Change) {
	for _, l := range c.Learners {
		if w.health[l.Node].State == liveness.Live && l.Node != w.stuckNode && !w.health[l.Node].HasNoSpaceFor(c.ID) {
			n, _ := m.Node(l.Node)
			change.Replicas = append(slices.Clone(c.Replicas), l)
			change.Promoted = []partition.Promoted{{Node: l.Node, Incarnation: n.Incarnation()}}
			slices.SortFunc(change.Replicas, func(a, b partition.Replica) int { return cmp.Compare(a.Node, b.Node) })
			return
		}
	}
}

// tick applies the rebalancer's commands, and checks that they obey its rules.
func (w *testCluster) tick() (commands int) {
	w.now += 100 * time.Millisecond
	for _, c := range w.m.Map().Partitions {
		if was, seen := w.epochs[c.ID]; seen && was != c.Epoch {
			w.changedAt[c.ID] = w.now
		}
		w.epochs[c.ID] = c.Epoch
	}

	for _, c := range w.r.Tick(w.now, w.m.Map(), w.health) {
		commands++
		before := w.m.Map()
		if b, begins := c.(state.BeginMoves); begins {
			w.checkCooldown(b.Moves)
		}

		r := w.apply(c)
		if r.Err != nil {
			w.t.Fatalf("%+v: %v", c, r.Err)
		}
		for _, v := range r.Partitions {
			if v.Err != nil {
				w.t.Fatalf("%+v: %v", c, v.Err)
			}
		}
		w.checkLimits(before, w.m.Map())
	}
	return commands
}

// checkCooldown checks that no move begins right after another change of its partition.
func (w *testCluster) checkCooldown(moves []partition.Move) {
	for _, v := range moves {
		if at, changed := w.changedAt[v.Partition]; changed && w.now-at < cooldownTime {
			w.t.Fatalf("%v begins %v after the partition's last change, want at least %v", v, w.now-at, cooldownTime)
		}
	}
}

// checkLimits checks one command's effect: the number of moves, and that no partition loses a
// replica that it needs, or its primary.
func (w *testCluster) checkLimits(before, after *partition.Map) {
	count := func(m *partition.Map) (n int) { // a stuck move holds no slot
		for i := range m.Moves {
			if !w.r.isStuck(&m.Moves[i], w.health) {
				n++
			}
		}
		return n
	}

	n := count(after)
	limit := max(count(before), after.Rebalance.MaxConcurrentMoves)
	if n > limit {
		w.t.Fatalf("got %d moves under way, want at most %d", n, limit)
	}

	for i := range after.Partitions {
		was := &before.Partitions[i]
		is := &after.Partitions[i]
		if len(is.Replicas) < len(was.Replicas) && len(is.Replicas) < min(after.Settings.ReplicationFactor, len(was.Replicas)-1) {
			w.t.Fatalf("too few replicas: %+v became %+v", was, is)
		}
		if is.Primary != was.Primary {
			w.t.Fatalf("the primary changed: %+v became %+v", was, is)
		}
	}
}

// run lets time pass while all primaries act.
func (w *testCluster) run(d time.Duration) {
	for end := w.now + d; w.now < end; {
		w.tick()
		w.actAsPrimaries(always)
	}
}

// runUntilIdle runs until the rebalancer returns no commands for a second more than it waits for a primary,
// and checks that no moves are left or planned.
func (w *testCluster) runUntilIdle() {
	for busyAt, steps := w.now, 0; w.now-busyAt < removeOutgoingAfter+time.Second; steps++ {
		if w.tick() > 0 {
			busyAt = w.now
		}
		w.actAsPrimaries(always)
		if steps > 5000 {
			w.t.Fatalf("still busy after %d ticks: moves %+v, plan %v", steps, w.m.Map().Moves, partition.Plan(w.m.Map(), partition.PlanOptions{}))
		}
	}
	m := w.m.Map()
	if len(m.Moves) > 0 {
		w.t.Fatalf("got moves %+v of %+v, want none", m.Moves, m.Partitions[m.Moves[0].Partition])
	}
	if left := partition.Plan(m, partition.PlanOptions{}); len(left) > 0 {
		w.t.Fatalf("got plan %v, want none", left)
	}
}

// replicaCount returns how many replicas and learners a node has.
func (w *testCluster) replicaCount(id partition.NodeID) (replicas int) {
	m := w.m.Map()
	for i := range m.Partitions {
		if m.Partitions[i].Contains(id) {
			replicas++
		}
	}
	return replicas
}

// membership returns a node's membership, which must be in the map.
func (w *testCluster) membership(id partition.NodeID) partition.Membership {
	n, known := w.m.Map().Node(id)
	if !known {
		w.t.Fatalf("node %s is not in the map", id)
	}
	return n.Membership
}
