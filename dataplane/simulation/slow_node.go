package simulation

import "time"

// slowNode makes a node slow for a while. It is never silent for long enough to count as
// failed.
func (w *world) slowNode(n *node, d time.Duration) {
	w.coverage[faultSlowNode]++
	until := w.now.add(d)
	if w.chance(0.5) {
		w.logf("every sync at %s takes 0.7 s for %v", n.id, d)
		n.disk.verySlowUntil = until
		return
	}
	w.logf("%s pauses for 0.7 s of every 0.8 s for %v", n.id, d)
	w.stutter(n, until)
}

// stutter pauses a node for 0.7 s of every 0.8 s until an instant.
func (w *world) stutter(n *node, until instant) {
	if !w.allowsFaults() || w.now >= until {
		return
	}
	n.pause(700 * time.Millisecond)
	w.after(800*time.Millisecond, func() { w.stutter(n, until) })
}
