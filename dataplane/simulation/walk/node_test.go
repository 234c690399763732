package walk

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// node is a machine with its disk. It drives the executor group of its process.
type node struct {
	w             *walk
	self          replica.Peer
	earlier       []partition.Incarnation // the earlier incarnations on this disk
	now           replica.Time
	clockRate     float64
	dropsInput    bool      // no message and no map reaches the node
	cutFrom       *node     // the link to this node is cut; nil: none
	hasDamagedWAL bool      // a start has seen that a log has lost its end
	members       []*member // the index is the partition
	process
}

// process is what a crash kills.
type process struct {
	group       *replica.ExecutorGroup // nil: the node is down
	router      *router
	mapVersion  uint64
	hasResigned bool
	unsynced    []func()
	lastRecord  uint64
	out         replica.Output
}

func (w *walk) node(id partition.NodeID) *node { return w.nodes[slices.Index(nodeIDs, id)] }

func (n *node) String() string { return string(n.self.Node) }

func (n *node) replica() partition.Replica {
	return partition.Replica{Node: n.self.Node, Store: n.self.Store}
}

// start starts a new process, and returns its registration.
func (n *node) start() state.RegisterNode {
	w := n.w
	w.notef("%s starts", n)
	n.self.Incarnation = partition.Incarnation{Number: uint64(len(n.earlier) + 1), ID: partition.IncarnationID(w.Uint64())}
	c := state.RegisterNode{LaterIncarnations: n.earlier, Node: partition.Node{
		ID: n.self.Node, Store: n.self.Store, PeerAddr: n.String() + ":1", HighestClusterVersion: partition.LatestClusterVersion,
		IncarnationNumber: n.self.Incarnation.Number, IncarnationID: n.self.Incarnation.ID,
	}}
	c.LiveNodes = w.detector.ReadyToLead(w.now, w.machine.Map(), &c.Node)

	config := replica.Config{Self: n.self, Timings: replica.DefaultTimings(), StartedAt: n.now, Host: n, LogRetention: 1}
	config.Timings.HashCheckInterval = time.Second
	config.Timings.ReadmitBackoff = 100 * time.Millisecond
	config.Timings.SlowReplicaAfter = -1
	if w.now > 0 || len(n.earlier) > 0 {
		config.EarlierPromise = config.Timings.Promise
	}
	if w.IntN(2) == 0 {
		config.MaxAppendBytes = 1
	}

	n.earlier = append(n.earlier, n.self.Incarnation)
	n.process = process{group: replica.NewExecutorGroup(config), router: &router{n: n}}
	for _, m := range n.members {
		if stored := m.disk.Copy; stored.Lineage != 0 {
			stored.State = m.newState(stored.Applied.Sequence, m.disk.file)
			n.group.Load(stored)
			m.disk.Verified = false
			c.Replicas = append(c.Replicas, stored.Stored())
		}
	}

	for _, id := range nodeIDs {
		n.group.SetConnected(n.now, id, true)
	}
	return c
}

func (n *node) exit() {
	n.process = process{}
	for _, m := range n.members {
		m.state = nil
		m.view = nil
	}
}

// later adds an input for the node's current process.
func (n *node) later(kind eventKind, input func()) { n.w.later(kind, n.bind(input)) }

// bind returns an event that has no effect after the node's current process has exited.
func (n *node) bind(input func()) func() {
	group := n.group
	return func() {
		if group != nil && n.group == group {
			input()
			n.takeOutput()
		}
	}
}

func (n *node) takeOutput() {
	w := n.w
	n.group.TakeOutput(&n.out)
	for _, r := range n.out.Records {
		n.unsynced = append(n.unsynced, func() { n.members[r.Partition].disk.write(r) })
	}
	if len(n.out.Records) > 0 {
		n.lastRecord = n.out.LastRecord
		n.later(syncEvent, func() {
			n.sync(len(n.unsynced))
			n.group.Synced(n.now, 0, n.lastRecord)
		})
	}

	for _, e := range n.out.Messages {
		n.send(w.node(e.To), e.Message)
	}
	for _, a := range n.out.Responses {
		a.Tag.(func(replica.Response))(a.CheckLease(n.now))
	}

	for _, o := range n.out.Overdue {
		n.router.recover(o)
	}
	for _, c := range n.out.Changes {
		w.proposeChange(c)
	}

	for _, read := range n.out.RetainedReads {
		run := n.members[read.Partition].state.readRetained(read.Sequence)
		n.later(syncEvent, func() { n.group.FinishRetainedRead(n.now, read, run) })
	}
	for _, request := range n.out.SnapshotRequests {
		n.later(snapshotEvent, func() { n.members[request.Partition].sendSnapshot(request) })
	}
	for _, obs := range n.out.Observations {
		n.members[obs.Partition].checkObservation(obs)
	}
}

// sync makes that many writes durable.
func (n *node) sync(count int) {
	for _, write := range n.unsynced[:count] {
		write()
	}
	n.unsynced = n.unsynced[count:]
}

func (n *node) send(to *node, m replica.Message) {
	w := n.w
	from := n.self
	isBeacon := m.Beacon != nil || m.Reply != nil
	deliver := to.bind(func() {
		if to.dropsInput || to.cutFrom == n {
			return
		}
		if *showMessages && !isBeacon {
			w.notef("  %s to %s: %s in epoch %d, previous %v, %d entries, last %v, committed %d",
				n.members[m.Partition], to, replica.MessageKindNames()[m.Kind], m.Epoch, m.Previous, len(m.Entries), m.Last, m.Committed)
		}
		to.group.Step(to.now, from, &m)
	})

	if !isBeacon && w.sets[m.Partition] == w.slowSet {
		w.later(lateEvent, deliver)
		return
	}
	w.later(messageEvent, deliver)
	if !isBeacon {
		w.sent = append(w.sent, deliver)
	}
}

func (m *member) sendSnapshot(request replica.SnapshotRequest) {
	if !m.group.StartSnapshotSend(m.now, request) {
		return
	}
	if m.state.file.isDamaged {
		m.group.FinishSnapshotSend(m.now, request, errDamaged)
		m.scrub()
		return
	}
	meta := replica.SnapshotMeta{Partition: m.set.id, Epoch: request.Epoch, Lineage: m.view.Lineage, ID: request.ID}
	meta.Applied, meta.LoggedAt = m.set.at(m.state.applied)
	to := m.set.member(request.To)
	to.later(snapshotEvent, func() { to.installSnapshot(meta) })
	m.later(snapshotEvent, func() { m.group.FinishSnapshotSend(m.now, request, nil) })
}

func (m *member) installSnapshot(meta replica.SnapshotMeta) {
	if m.dropsInput || !m.group.StartSnapshotInstall(meta) {
		return
	}
	m.w.notef("%s installs a snapshot of %d entries", m, meta.Applied.Sequence)
	m.sync(len(m.unsynced))
	m.disk.Applied = meta.Applied
	m.disk.LoggedAt = meta.LoggedAt
	m.disk.Log = nil
	m.disk.file = new(file)
	m.later(snapshotEvent, func() { m.group.FinishSnapshotInstall(m.now, meta, m.newState(meta.Applied.Sequence, m.disk.file)) })
}

// Open implements replica.Host.
func (n *node) Open(id partition.ID, lineage uint32) replica.State {
	m := n.members[id]
	if m.state != nil {
		n.w.notef("%s discards its copy", m)
		m.checkDiscard()
	}
	f := new(file)
	n.unsynced = append(n.unsynced, func() { m.disk = disk{Copy: replica.Copy{Partition: id, Lineage: lineage}, file: f} })
	return m.newState(0, f)
}

// Preserve implements replica.Host.
func (n *node) Preserve(id partition.ID) bool {
	isDone := n.w.IntN(2) == 0
	if isDone {
		n.w.notef("%s preserves its copy", n.members[id])
		n.members[id].disk.hasLostWrites = false
	}
	return isDone
}

// Drop implements replica.Host.
func (n *node) Drop(partition.ID) {
	n.w.failf(violation.LostWrite, "%s deletes a copy that the map lists", n)
}

// Publish implements replica.Host.
func (n *node) Publish(id partition.ID, v *replica.View) { n.members[id].view = v }
