package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// process is one incarnation of a data node. A crash loses all state of the process.
type process struct {
	n                     *node
	self                  replica.Peer
	highestClusterVersion partition.ClusterVersion
	groups                []*executorGroup
	slowDetector          *replica.SlowDetector
	states                []*replicaState // the state of each partition; nil without a copy
	views                 []*replica.View // the published view of each partition
	leaseExpiries         []replica.Time  // the expiry of each view's lease, when it was last checked
	links                 []link          // the link to each machine
	newestPIDs            []uint64        // each machine's latest process that sent a message
	mapClient
	registrationState

	outgoing       []*outgoingSnapshot
	incoming       []*incomingSnapshot
	requests       []*request
	waitingForMap  []*request // the requests that wait for a newer map
	watches        watchFeeds
	requestCounter uint64 // counter of the latest request ID

	superseded     bool // a map names another incarnation of the node
	shuttingDown   bool
	grantsReleased bool // the process holds no read grants and has issued none; its heartbeats announce the shutdown
}

// tickInterval is the minimum time between two ticks of a process's replicas.
const tickInterval = 30 * time.Millisecond

// unthrottledTickChance is the probability that a tick ignores the limit on catch-up traffic.
const unthrottledTickChance = 0.001

// newProcess makes a process with its executor groups, and without copies.
func (n *node) newProcess() *process {
	w := n.w
	starts := &n.disk.incarnations
	p := &process{
		n:                     n,
		highestClusterVersion: n.binary,
		self:                  replica.Peer{Node: n.id, Store: n.disk.store, Incarnation: starts.latest},
		states:                make([]*replicaState, w.settings.Partitions),
		views:                 make([]*replica.View, w.settings.Partitions),
		leaseExpiries:         make([]replica.Time, w.settings.Partitions),
		links:                 make([]link, len(w.nodes)),
		newestPIDs:            make([]uint64, len(w.nodes)),
		mapClient:             mapClient{mapCoordinator: noCoordinator},
		registrationState: registrationState{
			accepted:        starts.accepted,
			acceptedVersion: starts.acceptedVersion,
			unaccepted:      slices.Clone(starts.unaccepted),
		},
	}
	p.watches = w.newWatchFeeds()
	p.slowDetector = replica.NewSlowDetector(p.self, w.timings)

	heldPromise := n.disk.heldPromise
	n.disk.heldPromise = max(heldPromise, w.timings.Promise) // the disk syncs this value before the first promise
	for number := range w.profile.groups {
		p.groups = append(p.groups, p.newExecutorGroup(number, heldPromise))
	}
	return p
}

// loadCopies hands the copies on the disk to the executor groups.
func (p *process) loadCopies() {
	d := p.n.disk
	for _, c := range d.loadCopies(p) {
		p.states[c.Partition] = c.State.(*replicaState)
		p.reportedCopies = append(p.reportedCopies, c.Stored())
		p.replicasWith(c.Partition).Load(c)
		p.checkUnfinished(p.states[c.Partition])
	}

	// A copy that was lost to damage is reported without an epoch or a lineage.
	for id := range d.copies {
		if d.copies[id].damaged {
			p.reportedCopies = append(p.reportedCopies, partition.StoredReplica{Partition: partition.ID(id)})
		}
	}
}

// later runs a function in the process after a delay. The function does not run if the process has
// exited. During a pause the function waits.
func (p *process) later(d time.Duration, run func()) { p.n.w.after(d, p.whileRunning(run)) }

// whileRunning wraps run so that it is dropped after the process has exited, and deferred during a pause.
func (p *process) whileRunning(run func()) func() {
	n := p.n
	pid := n.pid
	return func() {
		switch {
		case !n.up || n.pid != pid: // the process has exited
		case n.paused:
			n.deferred = append(n.deferred, run)
		default:
			run()
		}
	}
}

func (p *process) now() replica.Time { return p.n.clock.read(p.n.w.now) }

// tick runs the periodic work of all executor groups, and schedules the next tick.
func (p *process) tick() {
	w := p.n.w
	p.inputToAllGroups(func(g *replica.ExecutorGroup, now replica.Time) {
		p.setLearnerLimit(g, now)
		if now >= g.NextTick() {
			g.Tick(now)
		}
		if err := g.CheckSkipped(now); err != nil {
			w.fail(violation.Internal, "%s: %v", p.n.id, err)
		}

		p.checkLearnerLimit(g)
		p.throttleLearners(g, now)
		g.PlanTick(now.Add(2 * tickInterval)) // only a pause delays the next tick for longer
	})
	p.later(tickInterval+w.between(0, tickInterval/2), p.tick)
}

// throttleLearners lets the executor group send a limited amount of old log entries to learners.
// Sometimes, and after all faults have ended, there is no limit.
func (p *process) throttleLearners(g *replica.ExecutorGroup, now replica.Time) {
	w := p.n.w
	backlog := g.CatchUpBacklog()
	if backlog > 0 {
		w.coverage[learnersThrottled]++
	}

	allowed := w.profile.backlogPerTick
	if w.healed || allowed == noLimit || w.chance(unthrottledTickChance) {
		g.AllowCatchUp(now, replica.Unlimited)
		return
	}
	g.AllowCatchUp(now, min(allowed, backlog))
}

// Open implements replica.Host.
func (p *process) Open(id partition.ID, lineage uint32) replica.State {
	if p.states[id] != nil {
		p.n.w.coverage[copiesReplaced]++
		p.endCopy(id)
	}
	p.n.disk.openCopy(id, lineage)
	state := &replicaState{w: p.n.w, owner: p, id: id, lineage: lineage, history: p.watches.log.Begin(0)}
	p.states[id] = state
	return state
}

// Drop implements replica.Host.
func (p *process) Drop(id partition.ID) {
	p.n.w.coverage[copiesDropped]++
	p.endCopy(id)
	p.n.disk.dropCopy(p, id)
	p.states[id] = nil
}

// Preserve implements replica.Host. Simulated disks never lose synced data, so the entries that the copy would
// preserve were never committed.
func (p *process) Preserve(partition.ID) bool {
	p.n.w.coverage[copiesPreserved]++
	return true
}

// endCopy checks and records the deletion or replacement of a copy.
func (p *process) endCopy(id partition.ID) {
	n := p.n
	w := n.w
	w.logf("%s deletes its copy of %s", n.id, id)
	if frozen := w.raft.machine.FrozenMap(); p.hasReportedCopy(&frozen, id) {
		w.fail(violation.LostWrite, "%s deletes its copy of %s, which it has reported for a recovery of the map", n.id, id)
	}

	m := w.raft.machine.Map()
	if c, placed := m.Partition(id); placed && !w.raft.restore.mapBehind && n.isLatestIn(m) {
		if err := model.CheckDiscard(c, partition.Replica{Node: n.id, Store: p.self.Store}); err != nil {
			w.fail(violation.LostWrite, "%s: %v", id, err)
		}
	}

	p.rememberCorruption(id)
	if ended := n.disk.copies[id]; ended.isCorrupt() {
		// A paused primary may still commit an entry that this copy has acknowledged.
		lost := &disk{w: w, copies: make([]diskCopy, len(n.disk.copies))}
		lost.copies[id] = ended
		w.lostDisks = append(w.lostDisks, lost)
	}
}

// rememberCorruption must precede the deletion or replacement of a copy. If the copy is corrupt, the checks then still
// accept late reports of that corruption.
func (p *process) rememberCorruption(id partition.ID) {
	c := &p.n.disk.copies[id]
	if c.hashCorruption != intactHash {
		p.n.w.lostWrongHash[id] = true
	}
	if c.isCorrupt() {
		g := p.group(id)
		g.justDropped = append(g.justDropped, id)
	}
}

// Publish implements replica.Host.
func (p *process) Publish(id partition.ID, view *replica.View) {
	w := p.n.w
	old := p.views[id]
	p.views[id] = view

	if old != nil && view != nil && view.Epoch < old.Epoch {
		w.fail(violation.Internal, "%s publishes epoch %d of %s after epoch %d", p.n.id, view.Epoch, id, old.Epoch)
	}
	wasServing := old != nil && old.Serving
	if view != nil && view.Serving && !wasServing {
		w.coverage[takeovers]++
		w.logf("%s serves %s as primary in epoch %d", p.n.id, id, view.Epoch)
	}
	w.truth[id].checkView(p, view)
}

// checkRenewals checks each view whose lease has changed, because a renewal does not publish a new view.
func (p *process) checkRenewals() {
	for id, v := range p.views {
		if v != nil && v.LeaseUntil() != p.leaseExpiries[id] {
			p.leaseExpiries[id] = v.LeaseUntil()
			p.n.w.truth[id].checkView(p, v)
		}
	}
}

// flushOne writes the state of a random partition to its file, as storage does before it
// truncates the WAL.
func (p *process) flushOne() {
	w := p.n.w
	p.later(w.between(w.profile.flushInterval/4, w.profile.flushInterval), p.flushOne)

	id := partition.ID(w.pick(w.settings.Partitions))
	state := p.states[id]
	if state == nil || state.applied.Sequence == 0 {
		return
	}

	p.checkUnfinished(state)
	state.beginFlush()
	image := state.clone(nil)
	d := p.n.disk
	n := p.n
	pid := n.pid
	w.after(w.between(time.Millisecond, 50*time.Millisecond), func() {
		if !n.up || n.pid != pid {
			return
		}
		c := &d.copies[id]
		if p.states[id] != state || c.lineage != state.lineage || c.file.applied.Sequence > image.applied.Sequence {
			return // a snapshot has replaced the file or the copy meanwhile
		}

		w.coverage[flushes]++
		keptEntries := uint64(w.pick(4)) // the WAL may still contain a few flushed entries
		c.setFile(image, keptEntries)
		p.later(0, func() { p.replicasWith(id).Trim(id, image.applied.Sequence) })
	})
}
