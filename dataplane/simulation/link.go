package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// link is a node's connection to another node's process. A message on the link reaches that
// process or none. The link breaks when the process exits, and may break while the network
// between the two machines is cut.
type link struct {
	up     bool
	pid    uint64 // the number of the process at the other end
	id     uint64 // each connection has an ID of its own
	node   partition.NodeID
	downAt instant // when the link last broke
}

// redialInterval bounds the time between two attempts to connect.
const redialInterval = 150 * time.Millisecond

// dial connects to another machine's process, retrying until it succeeds or this process exits.
func (p *process) dial(to int) {
	w := p.n.w
	p.later(w.between(redialInterval/10, redialInterval), func() {
		l := &p.links[to]
		other := w.nodes[to]
		if l.up || other.isIdle() {
			return
		}

		accepts := other.up && !other.paused && w.net.isConnected(p.n.index, to)
		if !accepts || p.machineIndexOf(other.id) != to {
			p.dial(to)
			return
		}

		w.connectionCount++
		l.up = true
		l.pid = other.pid
		l.id = w.connectionCount
		l.node = other.id
		p.inputToAllGroups(func(g *replica.ExecutorGroup, now replica.Time) { g.SetConnected(now, other.id, true) })
	})
}

// disconnect closes the link. Operations that were sent on it may have arrived.
func (p *process) disconnect(to int) {
	l := &p.links[to]
	if !l.up {
		return
	}

	w := p.n.w
	l.up = false
	l.downAt = w.now
	w.coverage[linksBroken]++
	w.logf("%s loses its connection to %s", p.n.id, l.node)

	// The node may already be connected from another machine.
	if !slices.ContainsFunc(p.links, func(o link) bool { return o.up && o.node == l.node }) {
		p.inputToAllGroups(func(g *replica.ExecutorGroup, now replica.Time) { g.SetConnected(now, l.node, false) })
	}
	for _, q := range p.requestsTo(to) {
		q.failAttempt()
	}
	for _, o := range slices.Clone(p.outgoing) {
		if o.to == to {
			o.handleDisconnect()
		}
	}

	p.dial(to)
}

// reaches reports whether the process is connected to a node. It always reaches its own node.
func (p *process) reaches(id partition.NodeID) bool {
	return id == p.n.id || slices.ContainsFunc(p.links, func(l link) bool { return l.up && l.node == id })
}

// unreachableAfter is how long a link must be down before a heartbeat reports it, as in a real node.
const unreachableAfter = 3 * time.Second

// unreachableNodes returns the nodes whose links have been down for longer than unreachableAfter.
func (p *process) unreachableNodes() (ids []partition.NodeID) {
	for _, n := range p.n.w.regularNodes() {
		downSince := max(p.links[n.index].downAt, p.n.startedAt)
		if !n.isIdle() && !p.reaches(n.id) && p.n.w.now > downSince.add(unreachableAfter) {
			ids = append(ids, n.id)
		}
	}
	return ids
}

// disconnectPeers closes the links to a process that has exited. Usually the peers notice at
// once, by a reset. After a power loss, or through a cut, they notice after seconds of
// silence.
func (n *node) disconnectPeers(kind crashKind) {
	w := n.w
	pid := n.pid
	for _, other := range w.nodes {
		if other == n || !other.up {
			continue
		}

		p := other.process
		delay := w.between(100*time.Microsecond, 5*time.Millisecond)
		if kind == powerLoss || !w.net.isConnected(n.index, other.index) {
			delay = w.between(500*time.Millisecond, 4*time.Second)
		}
		p.later(delay, func() {
			if l := &p.links[n.index]; l.up && l.pid == pid {
				p.disconnect(n.index)
			}
		})
	}
}

// breakCutLinks breaks some of the links between two machines that are cut off from each
// other.
func (w *world) breakCutLinks(a, b int, d time.Duration) {
	if a >= len(w.nodes) || b >= len(w.nodes) {
		return // coordinators have no links
	}

	w.maybeBreakLink(a, b, d)
	w.maybeBreakLink(b, a, d)
}

// maybeBreakLink breaks one direction of a link during a cut that lasts for d, unless the link survives.
func (w *world) maybeBreakLink(from, to int, d time.Duration) {
	const survivalChance = 0.3
	n := w.nodes[from]
	if !n.up || w.chance(survivalChance) {
		return
	}

	p := n.process
	pid := n.process.links[to].pid
	p.later(w.between(10*time.Millisecond, d+d/4), func() {
		if p.links[to].pid == pid && !w.net.isConnected(from, to) {
			p.disconnect(to)
		}
	})
}
