package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// pickNode draws the target of a fault. It prefers primaries, especially those that are taking over.
func (w *world) pickNode() *node {
	const takeoverChance, primaryChance = 0.2, 0.5

	if w.chance(takeoverChance) {
		for _, n := range w.nodes {
			if n.up && n.process.isTakingOver() {
				return n
			}
		}
	}

	m := w.raft.machine.Map()
	if m.Placed() && w.chance(primaryChance) {
		if p := m.Partitions[w.pick(len(m.Partitions))].Primary; p != "" {
			return w.machineOf(p)
		}
	}
	return w.nodes[w.pick(w.profile.nodes)]
}

// isTakingOver reports whether the node is taking over a partition.
func (p *process) isTakingOver() (found bool) {
	p.statuses(func(s replica.Status) {
		if s.Role >= replica.Waiting && s.Role < replica.Serving { // these roles are the stages of a takeover
			found = true
		}
	})
	return found
}

// injectFault injects a fault of a random kind.
func (w *world) injectFault(number int) {
	n := w.pickNode()
	kind := &faultTable[w.drawFaultKind()]
	f := Fault{Number: number, At: time.Duration(w.now), What: kind.name}
	if kind.atNode != nil {
		f.What += " at " + string(n.id)
	}
	w.injectedFaults = append(w.injectedFaults, f)

	if kind.atNode != nil {
		kind.atNode(w, n)
		return
	}
	kind.anywhere(w)
}

// injectPause pauses a node. kind is kindPause, or kindLongPause for a pause that outlasts the leases.
func (w *world) injectPause(n *node, kind int) {
	counted := faultPause
	duration := w.drawDuration(900 * time.Millisecond)
	if kind == kindLongPause {
		counted = faultLongPause
		duration = w.between(w.timings.Lease, 4*time.Second)
	}

	if n.up && !n.paused {
		w.coverage[counted]++
		n.pause(duration)
	}
}

// injectCrash crashes a node now, or between its next write and the sync of that write.
func (w *world) injectCrash(n *node, kind crashKind) {
	crash := func() {
		if !n.up {
			return
		}
		if kind == powerLoss {
			w.coverage[faultPowerLoss]++
			n.cutPowerOfNeighbors()
		} else {
			w.coverage[faultCrash]++
		}
		n.crash(kind)
		n.startAfter(w.drawDuration(5 * time.Second))
	}

	if w.chance(0.5) {
		n.pendingCrash = crash
		return
	}
	crash()
}

// crashAll crashes all nodes at the same instant.
func (w *world) crashAll() {
	w.coverage[faultCrashAll]++
	for _, n := range w.nodes {
		if n.up {
			n.crash(powerLoss)
			n.startAfter(w.drawDuration(2 * time.Second))
		}
	}
}

// startAfter starts a node after a delay, unless the node has been started meanwhile.
func (n *node) startAfter(d time.Duration) {
	pid := n.pid
	n.w.after(d, func() {
		if n.pid == pid {
			n.start()
		}
	})
}

func (w *world) injectClockRate(n *node) {
	if w.profile.clockSkew {
		w.coverage[faultClockRate]++
		n.clock.setRate(w.now, w.profile.drawRate(w.scheduler))
	}
}

func (w *world) injectSlowDisk(n *node) {
	d := w.drawDuration(4 * time.Second)
	w.logf("the disk of %s is slow for %v", n.id, d)
	w.coverage[faultSlowDisk]++
	n.disk.slowUntil = w.now.add(d)
}

// applyBackpressure leaves a node short of memory or disk space for a while, even across restarts.
func (w *world) applyBackpressure(n *node) {
	d := w.drawDuration(4 * time.Second)

	// Draw any combination of shortages. Half of the time, replace it with one of the two strongest slowdowns.
	b := replica.Backpressure(1 + w.pick(int(replica.AllBackpressure)))
	if w.pick(2) == 0 { // simulated clients write too little for the lower levels
		b = replica.NoBackpressure.WithSlowdown(replica.MaxSlowdown - replica.Slowdown(w.pick(2)))
	}
	w.setBackpressure(n, b, d)
}

func (w *world) setBackpressure(n *node, b replica.Backpressure, d time.Duration) {
	w.coverage[faultBackpressure]++
	n.backpressure = b
	n.backpressureSince = w.now

	w.logf("%s is short of memory or disk space (%d) for %v", n.id, n.backpressure, d)
	n.reportBackpressure()
	w.after(d, func() {
		n.backpressure = replica.NoBackpressure
		n.reportBackpressure()
	})
}

// isTouchOnFullDisk reports whether a request is a touch that cannot have been logged before the node's disk was full.
func (n *node) isTouchOnFullDisk(q *request) bool {
	isNewTouch := q.op.Action == replica.Touch && q.op.Idempotency == nil && q.call.startedAt > n.backpressureSince
	return isNewTouch && n.backpressure&replica.DiskPressure != 0
}

// reportBackpressure passes the machine's backpressure to the node's replicas.
func (n *node) reportBackpressure() {
	if n.up {
		n.process.later(0, func() {
			n.process.inputToAllGroups(func(g *replica.ExecutorGroup, now replica.Time) {
				g.SetBackpressure(now, n.backpressure)
			})
		})
	}
}

// injectSpuriousChange makes the coordinators change a partition needlessly: they move its
// primary (kindMovePrimary), or remove a replica that works (kindFalseSuspicion).
func (w *world) injectSpuriousChange(kind int) {
	m := w.raft.machine.Map()
	if !m.Placed() || w.raft.restore.mapBehind {
		return
	}
	c := &m.Partitions[w.pick(len(m.Partitions))]
	if len(c.Replicas) < 2 {
		return
	}

	change := partition.Change{
		Partition: c.ID,
		Epoch:     c.Epoch,
		Replicas:  slices.Clone(c.Replicas),
		Reason:    "injected fault",
	}
	remove := kind == kindFalseSuspicion
	victim := w.pick(len(c.Replicas))
	if remove {
		w.coverage[faultFalseSuspicion]++
		change.Replicas = slices.Delete(change.Replicas, victim, victim+1)
	} else {
		w.coverage[faultMovePrimary]++
	}

	change.Primary = change.Replicas[w.pick(len(change.Replicas))].Node
	if _, stays := partition.FindReplica(change.Replicas, c.Primary); stays && remove {
		change.Primary = c.Primary
	}
	w.raft.propose(state.ChangePartitions{Changes: []partition.Change{change}})
}

// heal ends all faults. Every process runs, and the network works.
func (w *world) heal() {
	w.checkOnlyFaults()
	w.logf("all faults end")
	w.healed = true
	w.healedAt = w.now
	w.net.heal()
	w.raft.heal()

	for _, n := range w.nodes {
		n.restoreOriginalDisk()
		if n == w.spare() {
			w.resolveClone()
		}
		n.disk.slowUntil = 0
		n.disk.verySlowUntil = 0
		n.backpressure = replica.NoBackpressure
		n.start()
		n.reportBackpressure()
		n.resume()
	}
}
