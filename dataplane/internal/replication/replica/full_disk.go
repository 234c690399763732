package replica

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A full node would stop more writes than a dead one, so the primary removes it (C11). It does so only when the full
// disk actually blocks a write, and min-in-sync other replicas have room: disks of the same size fill up together, and
// a removal would then cost a replica for almost no gain.

// maxFullDiskWait is how long writes wait for the removal of a full node. Without coordinators the wait would not end.
const maxFullDiskWait = 2 * time.Second

// rejectOrQueue rejects a write, unless the removal of a full node will soon let the write succeed (C11).
func (r *replica) rejectOrQueue(op *Operation, outcome Outcome) {
	if outcome != DiskFull {
		r.respond(Response{Tag: op.Tag, Outcome: outcome})
		return
	}

	// The first blocked write starts the removal.
	if !r.isAvoidingFull() && r.removableFullNode() != noNode {
		r.avoidingFullSince = r.group.now
		r.group.beacons.due = true // the beacons recall the grants that the change would wait for
	}

	if r.isAvoidingFull() && r.group.now.Sub(r.avoidingFullSince) < maxFullDiskWait {
		r.queue = append(r.queue, *op)
		return
	}
	r.respond(Response{Tag: op.Tag, Outcome: DiskFull})
}

// isAvoidingFull reports whether a blocked write has made this primary seek the removal of a node with a full disk.
func (r *replica) isAvoidingFull() bool { return r.avoidingFullSince != NoTime }

// retryAfterFullDisk retries the writes that rejectOrQueue queued, once there is nothing left to wait for.
func (r *replica) retryAfterFullDisk() {
	if !r.isAvoidingFull() {
		return
	}

	switch {
	case r.removableFullNode() == noNode:
		r.avoidingFullSince = NoTime
		r.retryQueue()
	case r.group.now.Sub(r.avoidingFullSince) >= maxFullDiskWait:
		r.retryQueue()
	}
}

// removableFullNode returns an in-sync node with a full disk, provided that min-in-sync others have room, or else
// noNode. A corrupt primary removes no node, because the full one may hold the only intact copy (C9).
func (r *replica) removableFullNode() partition.NodeID {
	if r.isMarked() || len(r.nodesWithRoom()) < r.conf.MinInSync {
		return noNode
	}
	for _, c := range r.conf.Replicas {
		if r.group.isFull(c.Node) {
			return c.Node
		}
	}
	return noNode
}

// nodesWithRoom returns the in-sync nodes whose disks are far from full.
func (r *replica) nodesWithRoom() (nodes []partition.NodeID) {
	for _, c := range r.conf.Replicas {
		if r.group.backpressureOf(c.Node)&(DiskPressure|LowDiskSpace) == 0 {
			nodes = append(nodes, c.Node)
		}
	}
	return nodes
}

// avoidFull proposes to remove a node whose disk is full. If that is this node, the primary hands over instead, and
// the next blocked write makes its successor propose the removal (C11).
func (r *replica) avoidFull() {
	full := r.removableFullNode()
	if full == noNode {
		return
	}

	reason := fmt.Sprintf("the disk of %s is full", full)
	if full != r.self() {
		r.removeReplica(full, reason)
		return
	}

	// The choice depends on the partition, so that one node does not get all primaries.
	successors := r.nodesWithRoom()
	r.handOver(successors[int(r.id)%len(successors)], reason)
}

// isFullLearner reports whether a learner gets no entries, and is not added, because its disk is full. The primary
// still offers snapshots, because one that is smaller than the learner's copy frees space (C11).
func (r *replica) isFullLearner(pr *progress) bool {
	if r.mustWaitFor(pr) || !r.group.isFull(pr.node) || r.needsReplicas() {
		return false
	}

	// If other full disks stop the writes anyway, a learner that is only slightly behind may catch up.
	acceptsWrites := r.backpressure()&DiskPressure == 0 || r.removableFullNode() != noNode
	return acceptsWrites || r.log.bytes(pr.resumePoint(), r.log.last().Sequence) > r.group.cfg.MaxAppendBytes
}
