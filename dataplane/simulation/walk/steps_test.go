package walk

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// step is something that can happen at any time. It gets a random replica.
type step struct {
	weight float64
	take   func(*member)
}

var ordinarySteps = []step{
	{6, func(m *member) { m.w.tick(time.Duration(1 + m.w.Int64N(int64(maxTick)))) }},
	{4, func(m *member) { m.request(replica.Put) }},
	{2, func(m *member) { m.request(replica.Get) }},
	{0.5, (*member).flush},
	{1, (*member).scrub},
	{0.6, (*member).heal},
}

var faults = []step{
	{2, func(m *member) { m.w.duplicate(m.w.sent) }},
	{0.5, func(m *member) { m.w.lose(messageEvent) }},
	{1, (*member).receiveLateSnapshot},
	{0.1, (*member).dropInput},
	{0.1, (*member).crash},
	{0.1, (*member).restart},
	{0.05, (*member).resign},
	{0.1, (*member).stop},
	{0.2, (*member).failOver},
	{0.2, (*member).damageFile},
	{0.1, (*member).changeHash},
	{0.2, (*member).damageLog},
	{0.05, (*member).wipe},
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
			n.router.poll()
		}
	}

	for _, c := range w.detector.Tick(w.now, w.machine.Map()) {
		w.propose(c)
	}
	if w.replaceAfter > 0 {
		m := w.machine.Map()
		for _, c := range liveness.EndWaits(m, w.detector.Survey(w.now, m), w.replaceAfter) {
			w.propose(c)
		}
	}
}

// request gives the node an operation in the node's own epoch, so a deposed primary gets operations too.
func (m *member) request(action replica.Action) {
	if m.view == nil {
		return
	}
	key := pick(m.w, m.set.keys)
	op := replica.Operation{Action: action, Partition: m.set.id, Epoch: m.view.Epoch, Key: key, Deadline: m.now.Add(time.Second)}
	if action == replica.Put {
		op.Value = m.w.newValue()
	}
	op.Tag = func(a replica.Response) { m.checkResponse(key, a) }
	m.group.Propose(m.now, op)
	m.takeOutput()
}

func (m *member) flush() {
	if m.state == nil || m.state.file != m.disk.file {
		return
	}
	m.disk.Log = m.disk.Log[m.state.applied-m.disk.Applied.Sequence:]
	m.disk.Applied, m.disk.LoggedAt = m.set.at(m.state.applied)
	m.group.Trim(m.set.id, m.state.applied)
}

func (m *member) scrub() {
	if m.state != nil && m.state.file.isDamaged {
		m.group.MarkDamaged(m.now, m.set.id, errDamaged.Error())
		m.takeOutput()
	}
}

// heal ends a shutdown, a crash and a broken network.
func (n *node) heal() {
	if n.hasResigned {
		n.stop()
	}
	if n.group == nil {
		n.restart()
	}
	if n.dropsInput {
		n.w.notef("%s receives again", n)
		n.dropsInput = false
		n.sendMap(n.w.machine.Map())
	}
}

// duplicate repeats one of the last deliveries.
func (w *walk) duplicate(deliveries []func()) {
	if count := len(deliveries); count > 0 {
		deliveries[count-1-w.IntN(min(count, 20))]()
	}
}

func (w *walk) lose(kind eventKind) {
	if len(w.pending[kind]) > 0 {
		w.take(kind)
	}
}

func (w *walk) delay(kind eventKind) {
	if len(w.pending[kind]) > 0 {
		w.later(lateEvent, w.take(kind))
	}
}

// receiveLateSnapshot offers the node a recent committed state, which any primary may have sent.
func (m *member) receiveLateSnapshot() {
	if m.group != nil {
		meta := replica.SnapshotMeta{Partition: m.set.id, Lineage: m.set.configuration().Lineage}
		meta.Applied, meta.LoggedAt = m.set.at(uint64(max(0, len(m.set.committed)-m.w.IntN(4))))
		m.installSnapshot(meta)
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
		n.exit()
	}
}

// resign begins a shutdown.
func (n *node) resign() {
	if n.group != nil {
		n.w.notef("%s begins to shut down", n)
		n.group.BeginShutdown(n.now)
		n.hasResigned = true
		n.sendHeartbeat()
	}
}

// stop is a clean stop.
func (n *node) stop() {
	if n.group != nil {
		n.w.notef("%s stops", n)
		n.sync(len(n.unsynced))
		n.group.Copies(func(c replica.Copy) { n.members[c.Partition].disk.Verified = c.Verified })
		n.exit()
	}
}

func (n *node) restart() {
	n.crash()
	registration := n.start()
	n.later(commandEvent, func() { n.w.apply(registration) })
}

// failOver makes the node primary, and removes some other replicas. It stands for any wrong suspicion. Only the
// failure detector may leave a single copy (T4).
func (m *member) failOver() {
	c := m.set.configuration()
	kept := slices.DeleteFunc(slices.Clone(c.Replicas), func(r partition.Replica) bool { return r != m.replica() && m.w.IntN(2) == 0 })
	if c.InSync(m.self.Node) && max(len(kept), c.MinInSync) > 1 {
		m.w.apply(state.ChangePartitions{Changes: []partition.Change{{Partition: c.ID, Epoch: c.Epoch, Primary: m.self.Node, Replicas: kept}}})
	}
}

// damageFile may hit any number of copies. It usually spares the last intact one, because repairs end with it.
func (m *member) damageFile() {
	hasOther := m.set.hasCompleteCopy(func(o *member) bool { return o != m && !o.disk.isDamaged() })
	if m.disk.file != nil && !m.disk.isDamaged() && (hasOther || m.w.IntN(10) == 0) {
		m.w.notef("the file of %s is damaged", m)
		m.disk.file.isDamaged = true
	}
}

// mayLoseData reports whether the node's disk may lose or change data without a failed checksum. That happens to one
// disk at a time, and while the map relies on another copy too.
func (m *member) mayLoseData() bool {
	hasLoss := func(o *member) bool {
		return o != m && (o.disk.isShort || o.disk.hasWrongHash() || o.disk.Mark == partition.Diverged)
	}
	return m.disk.file != nil && !slices.ContainsFunc(m.set.members, hasLoss) && m.set.hasCompleteCopy(func(o *member) bool { return o != m })
}

func (m *member) changeHash() {
	if m.mayLoseData() {
		m.w.notef("the hash of %s is wrong", m)
		m.disk.file.hashError = m.w.Uint64()
	}
}

// damageLog restarts the node without the last entries of its log. The node registers at once, so that the condition
// of mayLoseData still holds. After a clean stop, storage would reject such a WAL.
func (m *member) damageLog() {
	if !m.mayLoseData() || m.disk.Verified {
		return
	}
	m.crash()
	m.shortenLog()
	m.hasDamagedWAL = true
	m.w.apply(m.start())
}

func (m *member) shortenLog() {
	d := &m.disk
	d.Log = d.Log[:max(0, len(d.Log)-1-m.w.IntN(4))]
	d.isShort = true
	m.w.notef("the log of %s loses its end: %d of %d committed entries are left", m, d.countCommitted(m.set.committed), len(m.set.committed))
}

// wipe restarts the node with an empty disk. It registers at once too.
func (n *node) wipe() {
	if slices.ContainsFunc(n.members, func(m *member) bool { return !m.mayLoseData() }) {
		return
	}
	n.w.notef("%s loses its disk", n)
	n.exit()
	for _, m := range n.members {
		m.disk = disk{}
	}
	n.earlier = nil
	n.self.Store = partition.StoreID(n.w.Uint64())
	n.w.apply(n.start())
}
