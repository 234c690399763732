package simulation

import "time"

// cutLink cuts a machine off from another one. kind is kindCutOneWay or kindCutBothWays.
func (w *world) cutLink(from, kind int) {
	to := w.pick(w.net.size)
	if to == from {
		to = (to + 1) % w.net.size
	}

	d := w.drawDuration(5 * time.Second)
	both := kind == kindCutBothWays
	if both {
		w.coverage[faultCutBothWays]++
		w.net.cut(from, to, d)
		w.net.cut(to, from, d)
	} else {
		w.coverage[faultCutOneWay]++
		if w.chance(0.5) {
			from, to = to, from
		}
		w.net.cut(from, to, d)
	}

	w.logf("cut from %s to %s (both ways: %v) for %v", w.machineName(from), w.machineName(to), both, d)
	w.breakCutLinks(from, to, d)
}

// isolateNode cuts a node off from all other nodes: what it sends, what it receives, or
// both. Usually the node is cut off from the coordinators too.
func (w *world) isolateNode(n *node) {
	const nodesOnlyChance = 0.4
	const inbound, outbound, both = 0, 1, 2
	effects := [...]string{
		inbound:  "it receives nothing",
		outbound: "it sends nothing",
		both:     "it sends and receives nothing",
	}

	w.coverage[faultIsolated]++
	d := w.drawDuration(5 * time.Second)
	direction := w.pick(len(effects))
	size := w.net.size
	if w.chance(nodesOnlyChance) {
		size = len(w.nodes) // the node still reaches the coordinators
	}
	w.logf("%s is isolated for %v: %s", n.id, d, effects[direction])

	for other := range size {
		if other == n.index {
			continue
		}
		if direction != inbound {
			w.net.cut(n.index, other, d)
		}
		if direction != outbound {
			w.net.cut(other, n.index, d)
		}
		w.breakCutLinks(n.index, other, d)
	}
}

// splitNetwork splits the machines into two sides that do not reach each other. The
// coordinators are on one side.
func (w *world) splitNetwork(n *node) {
	w.coverage[faultSplit]++
	d := w.drawDuration(5 * time.Second)
	side := make([]bool, w.net.size)
	side[n.index] = true
	for range 1 + w.pick(len(w.nodes)/2) {
		side[w.pick(len(w.nodes))] = true
	}

	w.logf("network split for %v: one side is %v", d, side)
	for a := range w.net.size {
		for b := range a {
			if side[a] != side[b] {
				w.net.cut(a, b, d)
				w.net.cut(b, a, d)
				w.breakCutLinks(a, b, d)
			}
		}
	}
}

// resetConnections breaks some of a node's connections, though the network works.
// Operations on them may still arrive, after later ones.
func (w *world) resetConnections(n *node) {
	w.coverage[faultReset]++
	for other := range w.nodes {
		if other == n.index || !n.up || w.chance(0.5) {
			continue
		}
		n.process.later(0, func() { n.process.disconnect(other) })
		if o := w.nodes[other]; o.up {
			o.process.later(w.between(0, 5*time.Millisecond), func() { o.process.disconnect(n.index) })
		}
	}
}

// injectDelayStorm delays all messages for a while.
func (w *world) injectDelayStorm() {
	d := w.drawDuration(3 * time.Second)
	w.logf("all messages are delayed for %v", d)
	w.coverage[faultDelayStorm]++
	w.net.stormUntil = w.now.add(d)
}
