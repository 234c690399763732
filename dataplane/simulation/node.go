package simulation

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// node is a machine that runs a data node. It outlives the node's processes.
type node struct {
	w               *world
	index           int              // the machine's index in the network
	id              partition.NodeID // the ID is empty if no process belongs on this machine (isIdle)
	clock           clock
	clockWrongUntil instant // the wall clock is wrong until then
	disk            *disk
	nodeDirectories
	binary partition.ClusterVersion // the highest cluster version of the installed binary, which the next start runs

	machine   string // the --machine label, which makes nodes fail together, or ""
	zone      string // the --zone label, or ""
	address   int    // the number of the address that the node runs at
	staysDown bool   // nothing restarts the process

	// These fields describe the latest process, and start sets all of them.
	process   *process
	pid       uint64 // pid counts the processes, over all disks
	startedAt instant
	up        bool // the process has not exited, but may be paused
	paused    bool
	deferred  []func() // events that wait for the end of the pause

	replacedPID  uint64          // the process whose node ID was given to a second process, or 0 if there was none
	pendingCrash func()          // the crash runs soon after the next write, usually before the write is synced
	throttle     learnerThrottle // the throttle of the link to learners on this node

	// awaitsForeignConfiguration is set until the node next becomes a learner: see injectForeignConfiguration.
	awaitsForeignConfiguration bool

	backpressure      replica.Backpressure
	backpressureSince instant
}

// nodeDirectories are other versions of a node's data directory. Each may be nil.
type nodeDirectories struct {
	backup         *disk   // an earlier copy of the disk
	originalDisk   *disk   // the latest version of the disk, while a restored copy is in use
	stoppedClones  []*disk // the disks of clones that were stopped before they replaced the node
	cloneStoppedAt instant // when the last of them was stopped
}

func (w *world) newNode(index int) *node {
	return &node{
		w:      w,
		index:  index,
		id:     partition.NodeID(fmt.Sprintf("n%d", index+1)),
		clock:  w.newClock(),
		disk:   w.newDisk(),
		binary: w.profile.drawBinary(w.scheduler),
	}
}

// newSpare makes the machine that clones run on.
func (w *world) newSpare() *node {
	n := w.newNode(w.profile.nodes)
	n.id = ""
	if w.profile.upgrades {
		n.binary = w.profile.newBinary()
	}
	return n
}

// start starts a process on the node's disk. It loads the copies, and then registers.
func (n *node) start() {
	if n.up || n.staysDown || n.isIdle() {
		return
	}

	w := n.w
	n.up = true
	n.paused = false
	n.deferred = nil
	n.pid++
	n.startedAt = w.now

	if n.binary < n.disk.clusterVersion {
		n.binary = w.rejectOldBinary()
	}
	n.chooseDomains()
	n.maybeSetWrongClock()
	n.maybeBackUp()
	n.disk.incarnations.startNext(w.random.Uint64())

	p := n.newProcess()
	n.process = p
	p.loadCopies()
	n.recordLastCopyStart()
	w.logf("%s starts: store %s, incarnation %v", n.id, p.self.Store, p.self.Incarnation)
	p.beginWork()
}

// beginWork runs the replicas for the first time, connects to the other nodes, and schedules all periodic work.
func (p *process) beginWork() {
	n := p.n
	w := n.w
	for _, g := range p.groups {
		g.replicas.SetBackpressure(p.now(), n.backpressure)
		g.processOutput()
	}
	for to, other := range w.nodes {
		if other.id != n.id && !other.isIdle() {
			p.dial(to)
		}
	}

	p.later(w.between(0, tickInterval), p.tick)
	p.later(w.between(time.Millisecond, 50*time.Millisecond), p.register)
	p.later(w.between(0, w.profile.flushInterval), p.flushOne)
	p.later(w.between(0, heartbeatInterval), p.heartbeat)
	p.later(0, p.feedWatches)
	p.later(scrubInterval, p.scrub)
}

// crashKind is the way in which a process ends.
type crashKind uint8

const (
	processExit crashKind = iota // the kernel resets the connections, so peers notice at once
	powerLoss                    // peers notice only the silence
)

// crash kills the process. The disk keeps what was synced, and maybe more.
func (n *node) crash(kind crashKind) {
	if !n.up {
		return
	}

	w := n.w
	w.logf("%s crashes", n.id)
	n.up = false
	n.paused = false
	n.deferred = nil
	n.disk.crash()

	for _, q := range n.process.requests {
		q.loseConnection()
	}
	n.process.loseWatchers()
	n.disconnectPeers(kind)
	w.checkDisks(n)
}

// pause suspends the process for a while. Its events are deferred until it resumes.
func (n *node) pause(d time.Duration) {
	if !n.up || n.paused {
		return
	}

	n.paused = true
	pid := n.pid
	n.w.logf("%s pauses for %v", n.id, d)
	n.w.after(d, func() {
		if n.pid == pid {
			n.resume()
		}
	})
}

// resume ends a pause, and runs the deferred events. If the network may reorder messages, it sometimes shuffles them.
func (n *node) resume() {
	if !n.up || !n.paused {
		return
	}

	w := n.w
	n.paused = false
	deferred := n.deferred
	n.deferred = nil
	w.logf("%s resumes; %d events are waiting", n.id, len(deferred))

	spread := time.Duration(0)
	if !w.profile.inOrder && w.chance(0.5) {
		spread = 2 * time.Millisecond
	}
	for _, run := range deferred {
		n.process.later(w.between(0, spread), run)
	}
}
