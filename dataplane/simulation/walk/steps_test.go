package walk

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// step is something that can happen at any time. It gets a random node.
type step struct {
	weight float64
	take   func(*node)
}

var ordinarySteps = []step{
	{6, func(n *node) { n.w.tick(time.Duration(1 + n.w.Int64N(int64(maxTick)))) }},
	{4, func(n *node) { n.request(replica.Put) }},
	{2, func(n *node) { n.request(replica.Get) }},
	{0.5, (*node).flush},
	{1, (*node).scrub},
	{0.6, (*node).heal},
}

var faults = []step{
	{2, func(n *node) { n.w.duplicateMessage() }},
	{0.5, func(n *node) { n.w.loseMessage() }},
	{1, (*node).receiveLateSnapshot},
	{0.1, (*node).dropInput},
	{0.1, (*node).crash},
	{0.1, (*node).restart},
	{0.2, (*node).failOver},
	{0.2, (*node).damageFile},
	{0.1, (*node).changeHash},
	{0.2, (*node).damageLog},
	{0.05, (*node).wipe},
}

const maxTick = 400 * time.Millisecond

// tick lets time pass at the nodes and the coordinators.
func (w *walk) tick(d time.Duration) {
	w.now += d
	for _, n := range w.nodes {
		n.now = n.now.Add(time.Duration(float64(d) * n.clockRate))
	}
	for _, n := range w.nodes {
		if n.group != nil {
			n.group.Tick(n.now)
			n.takeOutput()
			n.sendHeartbeat()
		}
	}
	for _, c := range w.detector.Tick(w.now, w.machine.Map()) {
		w.propose(c)
	}
}

// request gives the node an operation in the node's own epoch, so a deposed primary gets operations too.
func (n *node) request(action replica.Action) {
	if n.view == nil {
		return
	}
	key := []byte{byte('a' + n.w.IntN(2))}
	n.group.Propose(n.now, replica.Operation{Action: action, Epoch: n.view.Epoch, Key: key, Tag: key, Deadline: n.now.Add(time.Second)})
	n.takeOutput()
}

func (n *node) flush() {
	if n.state == nil || n.state.file != n.disk.file {
		return
	}
	n.disk.Log = n.disk.Log[n.state.applied-n.disk.Applied.Sequence:]
	n.disk.Applied, n.disk.LoggedAt = n.w.at(n.state.applied)
	n.group.Trim(0, n.state.applied)
}

func (n *node) scrub() {
	if n.state != nil && n.state.file.isDamaged {
		n.group.MarkDamaged(n.now, 0, errDamaged.Error())
		n.takeOutput()
	}
}

// heal ends a crash and a broken network.
func (n *node) heal() {
	if n.group == nil {
		n.restart()
	}
	if n.dropsInput {
		n.w.notef("%s receives again", n)
		n.dropsInput = false
		n.sendMap(n.w.machine.Map())
	}
}

// duplicateMessage delivers one of the last messages again.
func (w *walk) duplicateMessage() {
	if count := len(w.sent); count > 0 {
		w.sent[count-1-w.IntN(min(count, 20))]()
	}
}

func (w *walk) loseMessage() {
	if len(w.pending[messageEvent]) > 0 {
		w.take(messageEvent)
	}
}

// receiveLateSnapshot offers the node a recent committed state, which any primary may have sent.
func (n *node) receiveLateSnapshot() {
	if n.group != nil {
		meta := replica.SnapshotMeta{Lineage: lineage}
		meta.Applied, meta.LoggedAt = n.w.at(uint64(max(0, len(n.w.committed)-n.w.IntN(4))))
		n.installSnapshot(meta)
	}
}

func (n *node) dropInput() {
	n.w.notef("%s receives nothing", n)
	n.dropsInput = true
}

func (n *node) crash() {
	if n.group != nil {
		n.w.notef("%s crashes", n)
		n.sync(n.w.IntN(len(n.unsynced) + 1))
		n.process = process{}
	}
}

func (n *node) restart() {
	n.crash()
	registration := n.start()
	n.later(commandEvent, func() { n.w.apply(registration) })
}

// failOver makes the node primary, and removes some other replicas. It stands for any wrong suspicion. Only the
// failure detector may leave a single copy (T4).
func (n *node) failOver() {
	c := n.w.configuration()
	kept := slices.DeleteFunc(slices.Clone(c.Replicas), func(r partition.Replica) bool { return r != n.replica() && n.w.IntN(2) == 0 })
	if c.InSync(n.self.Node) && max(len(kept), c.MinInSync) > 1 {
		n.w.apply(state.ChangePartitions{Changes: []partition.Change{{Epoch: c.Epoch, Primary: n.self.Node, Replicas: kept}}})
	}
}

// damageFile may hit any number of copies. It usually spares the last intact one, because repairs end with it.
func (n *node) damageFile() {
	hasOther := n.w.hasCompleteCopy(func(o *node) bool { return o != n && !o.disk.isDamaged() })
	if n.disk.file != nil && !n.disk.isDamaged() && (hasOther || n.w.IntN(10) == 0) {
		n.w.notef("the file of %s is damaged", n)
		n.disk.file.isDamaged = true
	}
}

// mayLoseData reports whether the node's disk may lose or change data without a failed checksum. That happens to one
// disk at a time, and while the map relies on another copy too.
func (n *node) mayLoseData() bool {
	hasLoss := func(o *node) bool {
		return o != n && (o.disk.isShort || o.disk.hasWrongHash() || o.disk.Mark == partition.Diverged)
	}
	return n.disk.file != nil && !slices.ContainsFunc(n.w.nodes, hasLoss) && n.w.hasCompleteCopy(func(o *node) bool { return o != n })
}

// hasCompleteCopy reports whether a node with an in-sync or eligible replica meets a condition.
func (w *walk) hasCompleteCopy(condition func(*node) bool) bool {
	return slices.ContainsFunc(w.configuration().Complete(), func(r partition.Replica) bool { return condition(w.node(r.Node)) })
}

func (n *node) changeHash() {
	if n.mayLoseData() {
		n.w.notef("the hash of %s is wrong", n)
		n.disk.file.hashError = n.w.Uint64()
	}
}

// damageLog restarts the node without the last entries of its log. The node registers at once, so that the condition
// of mayLoseData still holds.
func (n *node) damageLog() {
	if !n.mayLoseData() {
		return
	}
	n.crash()
	d := &n.disk
	d.Log = d.Log[:max(0, len(d.Log)-1-n.w.IntN(4))]
	d.isShort = true
	n.w.notef("the log of %s loses its end: %d of %d committed entries are left", n, d.countCommitted(n.w.committed), len(n.w.committed))
	n.w.apply(n.start())
}

// wipe restarts the node with an empty disk. It registers at once too.
func (n *node) wipe() {
	if !n.mayLoseData() {
		return
	}
	n.w.notef("%s loses its disk", n)
	n.disk = disk{}
	n.earlier = nil
	n.self.Store = partition.StoreID(n.w.Uint64())
	n.w.apply(n.start())
}
