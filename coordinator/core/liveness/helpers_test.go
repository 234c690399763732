package liveness

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

const ms = time.Millisecond

// failer is implemented by testing.T and rapid.T.
type failer interface {
	Helper()
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// testDetector is a detector with the state machine that applies its commands.
type testDetector struct {
	t           failer
	d           *Detector
	m           *state.Machine
	index       uint64
	now         time.Duration
	silentNodes map[partition.NodeID]bool
	connected   bool                        // the incarnation that a claim is against is connected
	reports     map[partition.NodeID]Report // the reports of the next heartbeats; MapVersion 0 means the newest
}

// newTestDetector returns a detector for a cluster with these partitions. A partition is written as
// its in-sync replicas, the primary first: "n1 n2 n3". All nodes send heartbeats.
func newTestDetector(t testing.TB, nodes, minInSync int, partitions ...string) *testDetector {
	t.Helper()
	w := &testDetector{
		t: t, d: New(100 * time.Millisecond), m: state.New(), now: time.Hour,
		silentNodes: map[partition.NodeID]bool{}, reports: map[partition.NodeID]Report{},
	}

	factor := len(strings.Fields(partitions[0]))
	w.apply(state.CreateCluster{ClusterID: "c", Application: "a", Settings: partition.Settings{
		Partitions: len(partitions), ReplicationFactor: factor, MinInSync: minInSync, ExpectNodes: factor,
	}})
	for i := range nodes {
		w.apply(state.RegisterNode{Node: newNode(i + 1)})
	}

	var list []partition.Configuration
	for i, p := range partitions {
		set := strings.Fields(p)
		list = append(list, partition.Configuration{
			ID: partition.ID(i), Epoch: 1, Lineage: 7, MinInSync: minInSync, Primary: partition.NodeID(set[0]), Replicas: w.replicasOf(set...),
		})
	}
	w.apply(state.PlacePartitions{Configurations: list})
	return w
}

func newNode(i int) partition.Node {
	return partition.Node{
		ID: partition.NodeID(fmt.Sprint("n", i)), Store: partition.StoreID(99 + i), IncarnationNumber: 1, PeerAddr: fmt.Sprint("h", i), Weight: 1,
		HighestClusterVersion: partition.LatestClusterVersion,
	}
}

func (w *testDetector) replicasOf(names ...string) []partition.Replica {
	w.t.Helper()
	var out []partition.Replica
	for _, name := range slices.Sorted(slices.Values(names)) {
		n, known := w.m.Map().Node(partition.NodeID(name))
		if !known {
			w.t.Fatalf("node %q is not in the map", name)
		}
		out = append(out, partition.Replica{Node: n.ID, Store: n.Store})
	}
	return out
}

// apply applies a command, which must be accepted in full.
func (w *testDetector) apply(c state.Command) {
	w.t.Helper()
	w.index++
	r := w.m.Apply(w.index, c)
	if r.Err != nil {
		w.t.Fatalf("%+v: %v", c, r.Err)
	}
	for _, v := range r.Partitions {
		if v.Err != nil {
			w.t.Fatalf("%+v: %v", c, v.Err)
		}
	}
}

// setReplicas changes a partition's primary and in-sync replicas, as its primary would propose.
func (w *testDetector) setReplicas(id partition.ID, primary string, inSync ...string) {
	w.t.Helper()
	current, _ := w.m.Map().Partition(id)
	change := partition.Change{
		Partition: id, Epoch: current.Epoch, Primary: partition.NodeID(primary), Replicas: w.replicasOf(inSync...), Proposer: current.Primary,
	}
	for _, r := range change.Replicas {
		if !current.InSync(r.Node) {
			n, _ := w.m.Map().Node(r.Node)
			change.Promoted = append(change.Promoted, partition.Promoted{Node: r.Node, Incarnation: n.Incarnation()})
		}
	}
	w.apply(state.ChangePartitions{Changes: []partition.Change{change}})
}

// sendHeartbeats sends a heartbeat of every node that is not silent.
func (w *testDetector) sendHeartbeats() {
	m := w.m.Map()
	for _, n := range m.Nodes {
		if !w.silentNodes[n.ID] {
			r := w.reports[n.ID]
			if r.MapVersion == 0 {
				r.MapVersion = m.Version
			}
			w.d.Heartbeat(w.now, IncarnationOf(&n), r)
		}
	}
}

// reportCorrupt adds a corrupt replica to a node's next heartbeats.
func (w *testDetector) reportCorrupt(id partition.NodeID, c CorruptReplica) {
	r := w.reports[id]
	r.CorruptReplicas = append(r.CorruptReplicas, c)
	w.reports[id] = r
}

// runUntilCommands lets time pass, with ticks and heartbeats, until a tick returns commands. It
// returns them, or nil after the given time.
func (w *testDetector) runUntilCommands(d time.Duration) []state.Command {
	w.t.Helper()
	for end := w.now + d; w.now < end; {
		w.now += 50 * ms
		if w.now%(250*ms) == 0 {
			w.sendHeartbeats()
		}
		if commands := w.tick(); len(commands) > 0 {
			return commands
		}
	}
	return nil
}

// tick returns the commands of a tick, without confirmations.
func (w *testDetector) tick() []state.Command {
	return slices.DeleteFunc(w.d.Tick(w.now, w.m.Map()), func(c state.Command) bool {
		_, confirms := c.(state.ConfirmReplicas)
		return confirms
	})
}

// mustStayIdle lets time pass, in which no tick may return commands.
func (w *testDetector) mustStayIdle(d time.Duration) {
	w.t.Helper()
	start := w.now
	if c := w.runUntilCommands(d); c != nil {
		w.t.Fatalf("after %v: got %s, want no commands", w.now-start, formatCommands(c))
	}
}

// mustPropose lets time pass until a tick returns commands, which must be these.
func (w *testDetector) mustPropose(within time.Duration, want ...string) {
	w.t.Helper()
	got := formatCommands(w.runUntilCommands(within))
	if want := strings.Join(want, "; "); got != want {
		w.t.Fatalf("got commands: %s\nwant: %s", got, want)
	}
}

// wantLive checks which nodes are live, written as "n1 n2".
func (w *testDetector) wantLive(want string) {
	w.t.Helper()
	if got := fmt.Sprint(w.d.Live(w.now, w.m.Map())); got != "["+want+"]" {
		w.t.Errorf("got live nodes %s, want [%s]", got, want)
	}
}

// formatCommands writes commands as "fail n1: 0 n2 [n2 n3], 1 n3 [n3]; change: 2 n1 [n1]": the number,
// the new primary and the in-sync replicas of each partition.
func formatCommands(commands []state.Command) string {
	var out []string
	for _, c := range commands {
		switch c := c.(type) {
		case state.FailNode:
			out = append(out, fmt.Sprintf("fail %s: %s", c.Node, formatChanges(c.Changes)))
		case state.ChangePartitions:
			out = append(out, "change: "+formatChanges(c.Changes))
		case state.LoseReplicas:
			out = append(out, fmt.Sprintf("lose %s, primary %q", c.Losses[0].Node, c.Losses[0].Primary))
		default:
			out = append(out, fmt.Sprintf("%T", c))
		}
	}
	return strings.Join(out, "; ")
}

func formatChanges(list []partition.Change) string {
	var out []string
	for _, c := range list {
		out = append(out, fmt.Sprint(uint32(c.Partition), " ", c.Primary, " ", partition.NodeIDs(c.Replicas)))
	}
	return strings.Join(out, ", ")
}

// incarnationOn returns an incarnation of a node on its first store.
func incarnationOn(id partition.NodeID, number uint64) NodeIncarnation {
	var i int
	_, _ = fmt.Sscanf(string(id), "n%d", &i)
	return NodeIncarnation{Node: id, Store: partition.StoreID(99 + i), Incarnation: partition.Incarnation{Number: number}}
}
