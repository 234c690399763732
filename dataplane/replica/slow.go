package replica

import (
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A write waits for every in-sync replica (W3), so one slow disk or process delays all writes.
// Primaries measure how long each node takes to acknowledge entries. avoid_slow.go acts on it.

const (
	// slowAck is the least acknowledgement time that counts as slow.
	slowAck = 100 * time.Millisecond
	// slowAckFactor is how many times as long as the others' it must be.
	slowAckFactor = 10
	// maxTimedBytes is the most bytes that may be on the way to a disk while an entry is timed.
	// More bytes take long on any disk.
	maxTimedBytes = 1 << 20
	// slowCheckInterval is how often the nodes' times are compared.
	slowCheckInterval = time.Second
)

// delays are the acknowledgement times of all nodes, measured over all partitions of a group.
type delays struct {
	comparedAt Time
	disk       delay // of this node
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
func (g *Shard) delayOf(node partition.NodeID) *delay {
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

// measureAck measures an acknowledgement. Learners are measured only while their node is slow, to
// see whether it still is. Otherwise they may be late only because they have much to catch up with.
func (r *replica) measureAck(pr *progress) {
	d := r.g.delayOf(pr.node)
	if pr.inSync || d.slow {
		pr.ackTimer.stop(pr.match, r.g.now, d)
	} else {
		pr.ackTimer = stopwatch{}
	}
}

// compareDelays finds the slow nodes, once in each slowCheckInterval. It compares each other node
// with the median of the rest, and this node's disk with the quickest node. It forgets nodes without a
// connection: the last time of a node that has left would make the others look slow for ever.
func (g *Shard) compareDelays() {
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
		if d.endInterval(); d.ackTime > 0 && (quickest == 0 || d.ackTime < quickest) {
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
	slices.Sort(nodes) // so that the simulator can replay runs
	for _, id := range nodes {
		if d := g.delays.nodes[id]; d.update(d.isMuchSlowerThan(g.medianExcept(d)), g.now, t) {
			g.reportSlow(id, d.ackTime)
		}
	}
}

func (g *Shard) reportSlow(node partition.NodeID, ackTime time.Duration) {
	g.beacons.due = true // recalls the grants that the removal would wait for
	g.out.Findings = append(g.out.Findings, Finding{Kind: SlowNode, Slow: node, AckTime: ackTime})
}

// medianExcept returns the median time of all nodes, this one included, but without one node and
// without those known to be slow. Of two times it returns the longer: if another node takes as
// long, a removal does not help. Zero means that nothing was measured.
func (g *Shard) medianExcept(except *delay) time.Duration {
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
func (g *Shard) isSlow(node partition.NodeID) bool {
	d := g.delays.nodes[node]
	return d != nil && d.slow && d.peer == g.peers[node]
}

// SlowNodes returns the nodes that this group's primaries measure as slow, sorted. This node is
// among them if its disk is slow.
func (g *Shard) SlowNodes() (nodes []partition.NodeID) {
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
