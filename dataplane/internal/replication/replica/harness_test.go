package replica

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// cluster runs the executor groups of a few nodes with one partition. Messages arrive at once unless a link
// is cut or hold returns true. Disks sync at once unless they are stalled. The test changes the map
// itself, or accepts what primaries propose.
type cluster struct {
	t                *testing.T
	now              Time
	nodes            map[partition.NodeID]*testNode
	m                *partition.Map
	cut              map[[2]partition.NodeID]bool
	acceptChanges    bool                                         // proposed changes are applied
	dropChanges      bool                                         // the host reports proposed changes as not sent
	hold             func(from partition.NodeID, e Envelope) bool // hold moves a message to held; nil: none
	held             []delivery
	responses        map[string]Response
	proposed         []partition.Change
	overdue          []Overdue
	snapshotRequests []SnapshotRequest
	hasMajority      bool          // a majority confirms the cluster time
	clockError       time.Duration // the cluster time is ahead by this much
}

// clusterTime implements Config.ClusterTime.
func (c *cluster) clusterTime() (time.Time, Time, bool) {
	return time.Unix(2e9, int64(c.now)).Add(c.clockError), c.now, c.hasMajority
}

type delivery struct {
	from Peer
	env  Envelope
}

type testNode struct {
	isPreserved bool // the result of Preserve

	c            *cluster
	self         Peer
	group        *ExecutorGroup
	state        *testState
	view         *View
	disk         []entry.Record // synced
	pending      []entry.Record
	lastRecord   uint64
	stalled      bool
	down         bool
	withoutMap   bool // it receives no maps, only configurations in messages
	out          Output
	observations []Observation
}

// newCluster starts n nodes. n1, n2 and n3 are in sync, and n1 is primary.
func newCluster(t *testing.T, n int) *cluster {
	t.Helper()
	c := &cluster{
		t: t, now: Time(time.Hour), nodes: map[partition.NodeID]*testNode{},
		cut: map[[2]partition.NodeID]bool{}, responses: map[string]Response{}, acceptChanges: true,
	}

	conf := partition.Configuration{Epoch: 1, Lineage: 7, MinInSync: 2, Primary: "n1"}
	m := &partition.Map{Version: 1, Settings: partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 2}}
	for i := 1; i <= n; i++ {
		id := partition.NodeID(fmt.Sprintf("n%d", i))
		store := partition.StoreID(100 + i)
		m.Nodes = append(m.Nodes, partition.Node{ID: id, Store: store, IncarnationNumber: 1, IncarnationID: firstIncarnationID(id)})
		c.nodes[id] = &testNode{c: c, self: Peer{Node: id, Store: store, Incarnation: partition.Incarnation{Number: 1, ID: firstIncarnationID(id)}}}
		if i <= 3 {
			conf.Replicas = append(conf.Replicas, partition.Replica{Node: id, Store: store})
		}
	}
	m.Partitions = []partition.Configuration{conf}
	c.m = m

	for _, nd := range c.sorted() {
		nd.start(0)
	}
	c.settle()
	return c
}

func (c *cluster) sorted() []*testNode {
	var out []*testNode
	for _, id := range slices.Sorted(maps.Keys(c.nodes)) {
		out = append(out, c.nodes[id])
	}
	return out
}

// Open implements Host.
func (n *testNode) Open(partition.ID, uint32) State {
	n.disk = nil
	n.state = newTestState()
	return n.state
}

// Drop implements Host.
func (n *testNode) Drop(partition.ID) {}

func (n *testNode) Preserve(partition.ID) bool { return n.isPreserved }

// Publish implements Host.
func (n *testNode) Publish(_ partition.ID, v *View) { n.view = v }

// start starts a new executor group from the node's disk.
func (n *testNode) start(earlierPromise time.Duration) {
	n.down = false
	n.pending = nil
	n.lastRecord = 0
	n.view = nil
	n.group = NewExecutorGroup(Config{
		Self: n.self, StartedAt: n.c.now, EarlierPromise: earlierPromise,
		Host: n, ClusterTime: n.c.clusterTime, SessionCheckInterval: sessionCheckInterval,
	})

	if len(n.disk) > 0 {
		cp := Copy{Lineage: n.disk[0].Lineage, State: newTestState()}
		n.state = cp.State.(*testState)
		for _, rec := range n.disk {
			if rec.Adopted >= cp.Adopted && rec.Adopted != 0 {
				cp.Adopted = rec.Adopted
				cp.Lineage = rec.Lineage
				cp.Mark = rec.Mark
			}
			if e := rec.Entry; e != nil && rec.Lineage == cp.Lineage {
				cp.Log = append(cp.Log[:min(int(e.Sequence-1), len(cp.Log))], e)
			}
		}
		n.group.Load(cp)
	}

	for id := range n.c.nodes {
		n.group.SetConnected(n.c.now, id, true)
	}
	n.group.SetMap(n.c.now, n.c.m)
}

// settle delivers and syncs everything until nothing is left to do at the current time.
func (c *cluster) settle() {
	c.t.Helper()
	for range 10_000 {
		var wire []delivery
		busy := false
		for _, n := range c.sorted() {
			if n.down {
				continue
			}

			n.group.TakeOutput(&n.out)
			if n.out.LastRecord != 0 {
				n.pending = append(n.pending, n.out.Records...)
				n.lastRecord = n.out.LastRecord
			}
			for _, e := range n.out.Messages {
				wire = append(wire, delivery{n.self, e})
			}

			for _, a := range n.out.Responses {
				tag := a.Tag.(string)
				if prev, twice := c.responses[tag]; twice {
					c.t.Fatalf("%s: got two responses, %v and %v", tag, prev, a)
				}
				c.responses[tag] = a.CheckLease(c.now)
			}

			c.overdue = append(c.overdue, n.out.Overdue...)
			c.proposed = append(c.proposed, n.out.Changes...)
			n.observations = append(n.observations, n.out.Observations...)
			c.snapshotRequests = append(c.snapshotRequests, n.out.SnapshotRequests...)

			for _, read := range n.out.RetainedReads {
				n.group.FinishRetainedRead(c.now, read, *n.group.replicas[read.Partition].state.(*testState).retained)
				busy = true
			}
			for _, p := range n.out.Changes {
				switch {
				case c.dropChanges:
					n.group.ChangeNotSent(c.now, p)
				case c.acceptChanges:
					c.applyChange(p)
				}
			}

			if len(n.pending) > 0 && !n.stalled {
				n.disk = append(n.disk, n.pending...)
				n.pending = nil
				n.group.Synced(c.now, 0, n.lastRecord)
				busy = true
			}
		}

		for _, d := range wire {
			busy = true
			if c.hold != nil && c.hold(d.from.Node, d.env) {
				c.held = append(c.held, d)
				continue
			}
			c.deliver(d)
		}
		if !busy {
			return
		}
	}
	c.t.Fatal("the cluster does not settle")
}

func (c *cluster) deliver(d delivery) {
	to := c.nodes[d.env.To]
	if to == nil || to.down || c.cut[[2]partition.NodeID{d.from.Node, d.env.To}] {
		return
	}
	m := d.env.Message
	to.group.Step(c.now, d.from, &m)
}

// advance moves the clock, with a tick every 25 ms.
func (c *cluster) advance(d time.Duration) {
	c.t.Helper()
	for end := c.now.Add(d); c.now < end; {
		c.now = c.now.Add(25 * time.Millisecond)
		for _, n := range c.sorted() {
			if !n.down {
				n.group.Tick(c.now)
				if err := n.group.CheckSkipped(c.now); err != nil {
					c.t.Fatalf("%s: %v", n.self.Node, err)
				}
			}
		}
		c.settle()
	}
}

func (c *cluster) kill(id partition.NodeID) {
	c.nodes[id].down = true
	for _, n := range c.nodes {
		if !n.down {
			n.group.SetConnected(c.now, id, false)
		}
	}
}

func (c *cluster) operation(tag string, a Action, key, value string) Operation {
	return Operation{
		Action: a, Epoch: c.m.Partitions[0].Epoch, Key: []byte(key), Write: Write{Value: []byte(value)},
		Deadline: c.now.Add(10 * time.Second), Tag: tag,
	}
}

func (c *cluster) do(at partition.NodeID, op Operation) {
	c.t.Helper()
	c.nodes[at].group.Propose(c.now, op)
	c.settle()
}

func (c *cluster) want(tag string, o Outcome) Response {
	c.t.Helper()
	a, ok := c.responses[tag]
	if !ok {
		c.t.Fatalf("%s: got no response, want outcome %d", tag, o)
	}
	if a.Outcome != o {
		c.t.Fatalf("%s: got outcome %d, want %d", tag, a.Outcome, o)
	}
	return a
}

func (c *cluster) wantNoResponse(tag string) {
	c.t.Helper()
	if a, ok := c.responses[tag]; ok {
		c.t.Fatalf("%s: got outcome %d, want no response yet", tag, a.Outcome)
	}
}

func (c *cluster) status(id partition.NodeID) Status {
	c.t.Helper()
	s, ok := c.nodes[id].group.Status(0)
	if !ok {
		c.t.Fatalf("%s has no replica with a configuration", id)
	}
	return s
}

// waitUntilServing moves the clock until the node serves.
func (c *cluster) waitUntilServing(id partition.NodeID) {
	c.t.Helper()
	for range 200 {
		if c.status(id).Serving {
			return
		}
		c.advance(25 * time.Millisecond)
	}
	c.t.Fatalf("%s does not serve after 5 s: %+v", id, c.status(id))
}

// firstIncarnationID returns the ID of a node's first incarnation.
func firstIncarnationID(id partition.NodeID) partition.IncarnationID {
	return partition.IncarnationID(1<<32 + uint64(id[len(id)-1]))
}

// deliverHeld delivers the wanted held messages, and no longer holds such messages.
func (c *cluster) deliverHeld(wanted func(d delivery) bool) {
	c.t.Helper()
	held := c.held
	hold := c.hold
	c.held = nil
	c.hold = func(from partition.NodeID, e Envelope) bool {
		return hold(from, e) && !wanted(delivery{c.nodes[from].self, e})
	}
	for _, d := range held {
		if wanted(d) {
			c.deliver(d)
		} else {
			c.held = append(c.held, d)
		}
	}
	c.settle()
}

func anyMessage(delivery) bool { return true }
