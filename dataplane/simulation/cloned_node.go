package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
)

// A clone is a process that runs on a copy of a node's data directory, at another address.
// It runs on the spare machine, the last one of w.nodes. The node's own process may be
// running, paused or cut off at the same time.

// regularNodes returns the machines of the cluster's nodes, without the spare machine.
func (w *world) regularNodes() []*node { return w.nodes[:w.profile.nodes] }

// spare returns the machine that clones run on.
func (w *world) spare() *node { return w.nodes[w.profile.nodes] }

// isIdle reports whether no node is assigned to the machine, which happens only to the spare machine.
func (n *node) isIdle() bool { return n.id == "" }

// startClone starts a copy of a running node's directory on the spare machine.
func (w *world) startClone(n *node) {
	spare := w.spare()
	if !spare.isIdle() || w.profile.unsafeRecovery {
		return
	}
	isRunning := n.up && !n.isReplaced() && !n.process.shuttingDown
	if !isRunning || !n.isLatestIn(w.raft.machine.Map()) || !w.canMove(n) {
		return
	}

	w.coverage[faultClonedDirectory]++
	spare.id = n.id
	spare.disk = n.disk.clone()
	spare.address = w.newAddress()
	w.logf("a clone of %s is started at %s", n.id, spare.peerAddr())

	switch w.pick(3) {
	case 0:
		n.pause(w.between(w.timings.Lease, 4*time.Second))
	case 1:
		w.isolateNode(n)
	default: // the node's own process runs undisturbed
	}

	for _, other := range w.regularNodes() {
		if other.up && other.id != spare.id {
			other.process.dial(spare.index)
		}
	}

	w.after(w.between(0, 300*time.Millisecond), spare.start)
	w.after(w.between(2*time.Second, 8*time.Second), w.resolveClone)
}

// resolveClone does what an operator does about a clone. If the clone replaced the node,
// its directory becomes the node's, and moves to the node's machine. Otherwise the clone is
// stopped.
func (w *world) resolveClone() {
	spare := w.spare()
	if spare.isIdle() {
		return
	}

	original := w.nodes[nodeIndex(spare.id)]
	accepted := spare.isAcceptedClone()
	spare.crash(processExit)
	if accepted {
		w.coverage[clonesAccepted]++
		original.adoptDisk(spare.disk)
	} else {
		w.coverage[clonesStopped]++
		original.stoppedClones = append(original.stoppedClones, spare.disk)
		original.cloneStoppedAt = w.now
	}

	spare.id = ""
	spare.disk = w.newDisk()
	original.start()
}

// adoptDisk makes another directory the node's own, and starts a process on it at a new
// address.
func (n *node) adoptDisk(d *disk) {
	w := n.w
	w.logf("%s uses its cloned directory from now on", n.id)
	n.crash(processExit)

	w.lostDisks = append(w.lostDisks, n.disk)
	n.disk = d
	n.backup = nil
	n.originalDisk = nil
	n.stoppedClones = nil
	n.address = w.newAddress()
	n.start()
}

// maxRegistrationDelay bounds how long a registration may be in the network after its
// process has exited.
const maxRegistrationDelay = 5 * time.Second

// cloneMayRegister reports whether a stopped clone may still replace its node, because the clone's registration is
// still in flight. The replicas on the node's own disk would then no longer be in sync.
func (w *world) cloneMayRegister() bool {
	return slices.ContainsFunc(w.regularNodes(), func(n *node) bool {
		if len(n.stoppedClones) == 0 {
			return false
		}
		return w.now < n.cloneStoppedAt.add(maxRegistrationDelay) || w.raft.isRegistrationPending(n.id)
	})
}

// adoptLateClones handles clones that were stopped, but whose registration arrived later and
// replaced their node. The node adopts the directory of the incarnation that the map names, which need not
// belong to the most recent clone.
func (w *world) adoptLateClones() {
	m := w.raft.machine.Map()
	for _, n := range w.regularNodes() {
		mapped, known := m.Node(n.id)
		if !known || n.runsOnRestoredDisk() || !w.spare().isIdle() {
			continue
		}
		if mapped.Store != n.disk.store || n.disk.incarnations.contains(mapped.Incarnation()) {
			continue
		}

		isMapped := func(d *disk) bool {
			return d.store == mapped.Store && d.incarnations.contains(mapped.Incarnation())
		}
		if i := slices.IndexFunc(n.stoppedClones, isMapped); i >= 0 {
			w.coverage[clonesAcceptedLate]++
			n.adoptDisk(n.stoppedClones[i])
		}
	}
}

// isAcceptedClone reports whether the map names an incarnation of the clone.
func (n *node) isAcceptedClone() bool {
	mapped, known := n.w.raft.machine.Map().Node(n.id)
	original := n.w.nodes[nodeIndex(n.id)]
	return known && n.disk.incarnations.contains(mapped.Incarnation()) &&
		!original.disk.incarnations.contains(mapped.Incarnation())
}

// stopIfReplacedByClone stops the process if a clone has replaced it, and reports whether it did.
// The operator does not restart the process: see resolveClone.
func (p *process) stopIfReplacedByClone() bool {
	w := p.n.w
	if w.spare().id != p.n.id || p.n == w.spare() || !w.spare().isAcceptedClone() {
		return false
	}

	w.coverage[processesReplacedByClone]++
	p.later(w.between(0, time.Second), func() { p.n.crash(processExit) })
	return true
}

// acceptIncarnations plays the operator for moved directories that hold the only copy of a partition.
// It approves those that really belong to their node.
func (w *world) acceptIncarnations(asked *coordinator) {
	for _, u := range asked.machine.UnsettledIncarnations() {
		n := w.nodes[nodeIndex(u.Node)]
		isGenuine := n.up && n.peerAddr() == u.PeerAddr && n.disk.store == u.Store
		if u.AddressChanged && !u.Approved && isGenuine {
			w.coverage[incarnationsApproved]++
			w.admin.run(state.AcceptIncarnation{
				Node:                u.Node,
				Store:               u.Store,
				Incarnation:         u.Incarnation,
				AcceptedIncarnation: u.AcceptedIncarnation,
			})
		}
	}
}
