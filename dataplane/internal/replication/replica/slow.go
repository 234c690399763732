package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A write waits for every in-sync replica (W3), so one slow disk or process delays all writes. Primaries measure how
// long each node takes to acknowledge entries. The SlowDetector compares these times, and avoidSlow acts on its result.
//
// A removal costs redundancy, so a partition drops at most one slow replica, only while it is being written, and never
// below min-in-sync (C7). A primary whose own disk is slow hands over instead, because no removal would help (C8).

// maxTimedBytes limits the bytes that may be on their way to a disk when an entry is timed, because a larger backlog
// is slow on any disk.
const maxTimedBytes = 1 << 20

// stopwatch measures how long a disk takes to write an entry. A stopwatch times one entry at a time.
type stopwatch struct {
	sequence uint64 // the entry that is timed, or noSequence
	since    Time
}

// start times an entry, unless another entry is being timed.
func (w *stopwatch) start(sequence uint64, now Time) {
	if w.sequence == noSequence {
		w.sequence = sequence
		w.since = now
	}
}

// stop returns the measured time, or false if no entry up to sequence is timed.
func (w *stopwatch) stop(sequence uint64, now Time) (time.Duration, bool) {
	if w.sequence == noSequence || sequence < w.sequence {
		return 0, false
	}
	w.sequence = noSequence
	return now.Sub(w.since), true
}

// measureSync measures a sync of this node's disk.
func (r *replica) measureSync() {
	if took, isTimed := r.diskTimer.stop(r.durable, r.group.now); isTimed {
		r.group.ackTimes.add(r.group.cfg.Self, took)
	}
}

// measureAck measures an acknowledgement. A learner is measured only while its node is slow, to see
// whether the node recovers. Other learners may be late only because they have a large backlog.
func (r *replica) measureAck(from Peer, pr *progress) {
	if !pr.inSync && !r.group.isSlow(pr.node) {
		pr.ackTimer = stopwatch{}
		return
	}
	if took, isTimed := pr.ackTimer.stop(pr.match, r.group.now); isTimed {
		r.group.ackTimes.add(from, took)
	}
}

// updateSpeeds passes the times since the last tick to the node's detector, and takes its result.
func (g *ExecutorGroup) updateSpeeds() {
	speeds, observations := g.cfg.DetectSlow(g.now, g.ackTimes)
	g.ackTimes = g.ackTimes[:0]
	g.out.Observations = append(g.out.Observations, observations...)
	if speeds.detections != g.speeds.detections {
		g.schedule.allDue = true
		g.beacons.due = true // the beacons recall the grants that the removal would wait for
	}
	g.speeds = speeds
}

// isSlow reports whether another node's current incarnation is slow.
func (g *ExecutorGroup) isSlow(node partition.NodeID) bool {
	return len(g.speeds.slow) > 0 && slices.Contains(g.speeds.slow, g.peers[node])
}

func (g *ExecutorGroup) hasSlowDisk() bool { return slices.Contains(g.speeds.slow, g.cfg.Self) }

// ackTime returns how long another node's current incarnation takes to acknowledge entries, or zero if unknown.
func (g *ExecutorGroup) ackTime(node partition.NodeID) time.Duration {
	return g.speeds.ackTimes[g.peers[node]]
}

// SlowNodes returns the nodes that this node's primaries measure as slow, sorted. The list includes this
// node if its disk is slow.
func (g *ExecutorGroup) SlowNodes() (nodes []partition.NodeID) {
	for _, peer := range g.speeds.slow {
		if peer == g.cfg.Self || peer == g.peers[peer.Node] {
			nodes = append(nodes, peer.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// avoidSlow proposes a change if a slow node delays writes: a primary with a slow disk hands over
// (C8), any other primary removes a slow replica (C7). The removed replica stays a learner, keeps its data,
// and is added again once its node has run at normal speed for Timings.SteadyAfter.
func (r *replica) avoidSlow() {
	if r.group.hasSlowDisk() {
		if to := r.quickerReplica(); to != noNode {
			r.handOver(to, fmt.Sprintf("the disk of %s is slow", r.self()))
		}
		return
	}

	for _, pr := range r.progress {
		if r.delaysWrites(pr) && r.mayRemoveSlow(pr) {
			ackTime := r.group.ackTime(pr.node).Round(time.Millisecond)
			r.removeReplica(pr.node, fmt.Sprintf("%s takes %v to acknowledge a write", pr.node, ackTime))
			return
		}
	}
}

// delaysWrites reports whether a replica's node is slow and the partition was written recently, so that idle partitions
// keep their replicas. The write itself need not have waited, because a stalling disk is quick for most writes.
func (r *replica) delaysWrites(pr *progress) bool {
	return r.group.isSlow(pr.node) && r.group.now.Sub(r.appendedAt) < r.group.cfg.Timings.SlowReplicaAfter
}

// mayRemoveSlow reports whether a replica may be removed because its node is slow: only the partition's
// slowest replica, only if enough others stay in sync, and only if this node's disk is not slow.
func (r *replica) mayRemoveSlow(pr *progress) bool {
	if !pr.inSync || !r.group.isSlow(pr.node) {
		return false
	}
	if r.group.hasSlowDisk() || len(r.conf.Replicas) <= r.conf.MinInSync {
		return false
	}
	if r.isMarked() { // this replica is corrupt, so the slow one may be the only intact one (C9)
		return false
	}
	return r.isFirstToRemove(pr)
}

// isFirstToRemove reports whether every other slow replica of the partition is still in sync, and no slower than pr.
func (r *replica) isFirstToRemove(pr *progress) bool {
	for _, other := range r.progress {
		if other == pr || !r.group.isSlow(other.node) {
			continue
		}
		isAlreadyRemoved := !other.inSync
		isSlower := r.group.ackTime(other.node) > r.group.ackTime(pr.node)
		if isAlreadyRemoved || isSlower {
			return false
		}
	}
	return true
}

// quickerReplica returns an in-sync replica on a node that is much quicker than this node's disk, or noNode. The
// choice depends on the partition, so that one node does not get all primaries.
func (r *replica) quickerReplica() partition.NodeID {
	g := r.group
	var quicker []partition.NodeID
	for _, pr := range r.progress {
		ackTime := g.ackTime(pr.node)
		isQuicker := ackTime > 0 && isMuchSlower(g.speeds.ackTimes[g.cfg.Self], ackTime)
		if pr.inSync && !g.isSlow(pr.node) && isQuicker {
			quicker = append(quicker, pr.node)
		}
	}

	if len(quicker) == 0 {
		return noNode
	}
	return quicker[int(r.id)%len(quicker)]
}
