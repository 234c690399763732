package replica

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Backpressure is the set of resources that a node lacks for more writes. It does not affect
// safety: a rejected write was not logged.
type Backpressure uint8

const (
	// MemoryPressure means that too many bytes in memory are not flushed to a file yet.
	MemoryPressure Backpressure = 1 << iota
	// DiskPressure means that the disk is nearly full.
	DiskPressure
	// LargeValuePressure means that there is no memory for more large values.
	LargeValuePressure
	// LowDiskSpace means that the disk may soon be full. No write is rejected for it.
	LowDiskSpace

	// NoBackpressure means that the node lacks nothing.
	NoBackpressure Backpressure = 0
	// AllBackpressure has all bits set.
	AllBackpressure = MemoryPressure | DiskPressure | LargeValuePressure | LowDiskSpace
)

// SetBackpressure sets what this node lacks. The next replies to beacons tell the primaries on other nodes.
func (g *ExecutorGroup) SetBackpressure(now Time, b Backpressure) {
	g.advanceClock(now)
	g.backpressure = b
}

// backpressureOf returns what this node lacks, or what another node's current incarnation has last reported.
func (g *ExecutorGroup) backpressureOf(node partition.NodeID) Backpressure {
	if node == g.cfg.Self.Node {
		return g.backpressure
	}
	reply := g.beacons.lastReplies[node]
	if reply.backpressure == NoBackpressure || reply.from != g.peers[node] {
		return NoBackpressure
	}
	return reply.backpressure
}

func (g *ExecutorGroup) isFull(node partition.NodeID) bool {
	return g.backpressureOf(node)&DiskPressure != 0
}

// backpressure returns what this node lacks, or any other node that must log this primary's entries. A
// secondary cannot reject entries, so the primary rejects the write.
func (r *replica) backpressure() Backpressure {
	b := r.group.backpressure
	for _, pr := range r.progress {
		if r.mustWaitFor(pr) {
			b |= r.group.backpressureOf(pr.node)
		}
	}
	return b
}

// notRejected is the result of rejection for a write that may be logged.
const notRejected Outcome = 0

// rejection returns the outcome of a write that is rejected, or notRejected. Deletes are
// accepted on a full disk, because their entries are small and free space later. A Touch logs the
// value again, which may be large.
func (b Backpressure) rejection(op *Operation) Outcome {
	switch {
	case b&DiskPressure != 0 && op.Action != Delete:
		return DiskFull
	case b&MemoryPressure != 0, b&LargeValuePressure != 0 && (len(op.Value) >= LargeValue || op.Action == Touch):
		return Overloaded
	}
	return notRejected
}

// rejectionOf is rejection for the writes of a transaction.
func (b Backpressure) rejectionOf(writes []entry.Entry) Outcome {
	size := 0
	deletesOnly := true
	for i := range writes {
		size += len(writes[i].Value)
		deletesOnly = deletesOnly && writes[i].Kind == entry.Delete
	}
	switch {
	case b&DiskPressure != 0 && !deletesOnly:
		return DiskFull
	case b&MemoryPressure != 0, b&LargeValuePressure != 0 && size >= LargeValue:
		return Overloaded
	}
	return notRejected
}

// maxFullDiskWait is how long writes wait for the removal of a full node. Without coordinators the wait would not end.
const maxFullDiskWait = 2 * time.Second

// rejectOrQueue rejects a write, unless the removal of a full node will soon let the write succeed (C11).
func (r *replica) rejectOrQueue(op *Operation, outcome Outcome) {
	if outcome == DiskFull && !r.isAvoidingFull() && r.removableFullNode() != noNode {
		r.avoidingFullSince = r.group.now
		r.group.beacons.due = true // the beacons recall the grants that the change would wait for
	}
	if outcome == DiskFull && r.isAvoidingFull() && r.group.now.Sub(r.avoidingFullSince) < maxFullDiskWait {
		r.queue = append(r.queue, *op)
		return
	}
	r.respond(Response{Tag: op.Tag, Outcome: outcome})
}

func (r *replica) isAvoidingFull() bool { return r.avoidingFullSince != NoTime }

// checkFullDisks ends the waits of rejectOrQueue.
func (r *replica) checkFullDisks() {
	switch {
	case !r.isAvoidingFull():
	case r.removableFullNode() == noNode:
		r.avoidingFullSince = NoTime
		r.retryQueue()
	case r.group.now.Sub(r.avoidingFullSince) >= maxFullDiskWait:
		r.retryQueue()
	}
}

// removableFullNode returns an in-sync node with a full disk, if min-in-sync others have room; otherwise noNode. A
// marked primary keeps all other replicas (C9).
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

// avoidFull proposes to remove a full node. A full primary hands over, and the next write makes its successor
// remove it (C11).
func (r *replica) avoidFull() {
	full := r.removableFullNode()
	reason := fmt.Sprintf("the disk of %s is full", full)
	switch full {
	case noNode:
	case r.self():
		successors := r.nodesWithRoom()
		r.handOver(successors[int(r.id)%len(successors)], reason)
	default:
		r.removeReplica(full, reason)
	}
}

// isFullLearner reports whether a learner gets no entries, and is not added, because its disk is full. The primary
// still offers snapshots, because one that is smaller than the learner's copy frees space (C11).
func (r *replica) isFullLearner(pr *progress) bool {
	if r.mustWaitFor(pr) || !r.group.isFull(pr.node) || r.needsReplicas() {
		return false
	}
	takesWrites := r.backpressure()&DiskPressure == 0 || r.removableFullNode() != noNode
	return takesWrites || r.log.bytes(pr.resumePoint(), r.log.last().Sequence) > r.group.cfg.MaxAppendBytes
}
