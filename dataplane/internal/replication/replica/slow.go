package replica

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A write waits for every in-sync replica (W3), so one slow disk or process delays all writes.
// Primaries measure how long each node takes to acknowledge entries. avoidSlow acts on these times.

const (
	// slowAck is the least acknowledgement time that counts as slow.
	slowAck = 100 * time.Millisecond
	// slowAckFactor is the factor by which a slow node is slower than the others.
	slowAckFactor = 10
	// maxTimedBytes is the most bytes that may be on the way to a disk while an entry is timed.
	// More bytes take long on any disk.
	maxTimedBytes = 1 << 20
	// slowCheckInterval is how often the nodes' times are compared.
	slowCheckInterval = time.Second
)

// delays are the acknowledgement times of all nodes, measured over all partitions of an executor group.
type delays struct {
	comparedAt Time
	disk       delay // the times of this node's disk
	nodes      map[partition.NodeID]*delay
}

// discard forgets the times of this interval, because this process was paused.
func (d *delays) discard() {
	d.disk.discard()
	for _, other := range d.nodes {
		other.discard()
	}
}

// delayOf returns the times of a node's current incarnation.
func (g *ExecutorGroup) delayOf(node partition.NodeID) *delay {
	d := g.delays.nodes[node]
	if d == nil || d.peer != g.peers[node] {
		if g.delays.nodes == nil {
			g.delays.nodes = map[partition.NodeID]*delay{}
		}
		d = &delay{peer: g.peers[node]}
		g.delays.nodes[node] = d
	}
	return d
}

// measureAck measures an acknowledgement. A learner is measured only while its node is slow, to see
// whether the node recovers. Other learners may be late only because they have a large backlog.
func (r *replica) measureAck(pr *progress) {
	d := r.group.delayOf(pr.node)
	if pr.inSync || d.slow {
		pr.ackTimer.stop(pr.match, r.group.now, d)
	} else {
		pr.ackTimer = stopwatch{}
	}
}

// compareDelays finds the slow nodes, once in each slowCheckInterval. It compares each other node
// with the median of the rest, and this node's disk with the quickest node. It forgets nodes without a
// connection: the last time of a node that has left would make the others look slow forever.
func (g *ExecutorGroup) compareDelays() {
	t := &g.cfg.Timings
	if t.SlowReplicaAfter < 0 || g.now.Sub(g.delays.comparedAt) < slowCheckInterval {
		return
	}
	g.delays.comparedAt = g.now
	disk := &g.delays.disk
	disk.endInterval()
	maps.DeleteFunc(g.delays.nodes, func(id partition.NodeID, d *delay) bool { return !d.slow && !g.connections[id].up })
	quickest := time.Duration(0)
	for _, d := range g.delays.nodes {
		d.endInterval()
		if d.ackTime > 0 && (quickest == 0 || d.ackTime < quickest) {
			quickest = d.ackTime
		}
	}
	if disk.update(disk.isMuchSlowerThan(quickest), g.now, t) {
		g.reportSlow(g.cfg.Self.Node, disk.ackTime)
	}
	nodes := make([]partition.NodeID, 0, len(g.delays.nodes))
	for id := range g.delays.nodes {
		nodes = append(nodes, id)
	}
	slices.Sort(nodes) // a fixed order lets the simulator replay runs
	for _, id := range nodes {
		if d := g.delays.nodes[id]; d.update(d.isMuchSlowerThan(g.medianExcept(d)), g.now, t) {
			g.reportSlow(id, d.ackTime)
		}
	}
}

func (g *ExecutorGroup) reportSlow(node partition.NodeID, ackTime time.Duration) {
	g.schedule.allDue = true
	g.beacons.due = true // the beacons recall the grants that the removal would wait for
	g.out.Observations = append(g.out.Observations, Observation{Kind: SlowNode, Slow: node, AckTime: ackTime})
}

// medianExcept returns the median time of all nodes, this node included, but without except and without
// slow nodes. Of two times it returns the longer: if another node takes as long, a removal does not
// help. Zero means that nothing was measured.
func (g *ExecutorGroup) medianExcept(except *delay) time.Duration {
	var others []time.Duration
	if d := &g.delays.disk; d.ackTime > 0 {
		others = append(others, d.ackTime)
	}
	for _, d := range g.delays.nodes {
		if d != except && !d.slow && d.ackTime > 0 {
			others = append(others, d.ackTime)
		}
	}
	if len(others) == 0 {
		return 0
	}
	slices.Sort(others)
	return others[len(others)/2]
}

// isSlow reports whether a node's current incarnation is slow.
func (g *ExecutorGroup) isSlow(node partition.NodeID) bool {
	d := g.delays.nodes[node]
	return d != nil && d.slow && d.peer == g.peers[node]
}

// SlowNodes returns the nodes that this executor group's primaries measure as slow, sorted. The list has this
// node if its disk is slow.
func (g *ExecutorGroup) SlowNodes() (nodes []partition.NodeID) {
	for id := range g.delays.nodes {
		if g.isSlow(id) {
			nodes = append(nodes, id)
		}
	}
	if g.delays.disk.slow {
		nodes = append(nodes, g.cfg.Self.Node)
	}
	slices.Sort(nodes)
	return nodes
}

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

// stop adds the measured time to d, if the timed entry is not after sequence.
func (w *stopwatch) stop(sequence uint64, now Time, d *delay) {
	if w.sequence != noSequence && sequence >= w.sequence {
		d.add(now.Sub(w.since))
		w.sequence = noSequence
	}
}

// delay is how long one node takes to write entries to disk, and whether the node is slow (C7).
type delay struct {
	peer         Peer
	sum, squares float64 // the sums of this interval's times and of their squares, in nanoseconds

	ackTime  time.Duration // the mean of the last interval with measurements; zero: none yet
	measured bool          // the last interval had measurements
	slowFor  time.Duration // slow intervals minus others; intervals without measurements do not count
	slowAt   Time          // the last slow interval
	slow     bool          // the node was slow for SlowReplicaAfter, and has not been steady for SteadyAfter since
}

func (d *delay) add(took time.Duration) {
	s := float64(max(took, 1)) // zero would count as no measurement
	d.sum += s
	d.squares += s * s
}

// endInterval computes ackTime, and starts the next interval. ackTime is a mean weighted by
// duration, because more requests meet a long wait than a short one. So a process that stops
// repeatedly is as slow as its stops are long.
func (d *delay) endInterval() {
	if d.measured = d.sum > 0; d.measured {
		d.ackTime = time.Duration(d.squares / d.sum)
	}
	d.discard()
}

// discard forgets the times of this interval.
func (d *delay) discard() {
	d.sum = 0
	d.squares = 0
}

func (d *delay) isMuchSlowerThan(others time.Duration) bool {
	return others > 0 && d.ackTime >= slowAck && d.ackTime >= slowAckFactor*others
}

// update counts the last interval. It reports whether the node has just become slow.
func (d *delay) update(slow bool, now Time, t *Timings) (becameSlow bool) {
	switch {
	case !d.measured:
	case slow:
		d.slowFor += slowCheckInterval
		d.slowAt = now
	default:
		d.slowFor = max(0, d.slowFor-slowCheckInterval)
	}
	if d.slow {
		d.slowFor = 0
		d.slow = now.Sub(d.slowAt) < t.SteadyAfter
		return false
	}
	d.slow = d.slowFor >= t.SlowReplicaAfter
	return d.slow
}

// avoidSlow proposes a change if a slow node delays writes: a primary with a slow disk hands over
// (C8), any other primary removes a slow replica (C7). The removed replica stays a learner, keeps its data,
// and is added again once its node is steady.
func (r *replica) avoidSlow() {
	if r.group.delays.disk.slow {
		if to := r.quickestReplica(); to != noNode {
			r.handOver(to, fmt.Sprintf("the disk of %s is slow", r.self()))
		}
		return
	}
	if pr := r.slowReplica(); pr != nil {
		r.removeReplica(pr.node, fmt.Sprintf("%s takes %v to acknowledge a write", pr.node, r.group.delayOf(pr.node).ackTime.Round(time.Millisecond)))
	}
}

// mayRemoveSlow reports whether a replica may be removed because its node is slow: only the partition's
// slowest replica, only if enough others stay in sync, and only if this node's disk is not slow.
func (r *replica) mayRemoveSlow(pr *progress) bool {
	if !pr.inSync || !r.group.isSlow(pr.node) || r.group.delays.disk.slow || len(r.conf.Replicas) <= r.conf.MinInSync {
		return false
	}
	return !slices.ContainsFunc(r.progress, func(o *progress) bool {
		return o != pr && r.group.isSlow(o.node) && (!o.inSync || r.group.delayOf(o.node).ackTime > r.group.delayOf(pr.node).ackTime)
	})
}

// slowReplica returns the slow replica that writes wait for now; nil if there is none. So a
// partition without writes keeps its replicas.
func (r *replica) slowReplica() *progress {
	for _, pr := range r.progress {
		if pr.match < r.log.last().Sequence && r.mayRemoveSlow(pr) {
			return pr
		}
	}
	return nil
}

// quickestReplica returns the in-sync replica on the quickest node, if that node is much quicker than
// this node's disk; otherwise noNode.
func (r *replica) quickestReplica() partition.NodeID {
	var best *delay
	for _, pr := range r.progress {
		d := r.group.delayOf(pr.node)
		if pr.inSync && !d.slow && d.ackTime > 0 && (best == nil || d.ackTime < best.ackTime) {
			best = d
		}
	}
	if best == nil || !r.group.delays.disk.isMuchSlowerThan(best.ackTime) {
		return noNode
	}
	return best.peer.Node
}
