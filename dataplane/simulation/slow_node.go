package simulation

import "time"

// A disk that stalls stops for stallTime in every stallPeriod.
const (
	stallTime   = 600 * time.Millisecond
	stallPeriod = 3 * time.Second
)

// slowNode makes a node slow for a while. It is never silent for long enough to count as
// failed.
func (w *world) slowNode(n *node, d time.Duration) {
	w.coverage[faultSlowNode]++
	until := w.now.add(d)
	switch w.pick(3) {
	case 0:
		w.logf("every sync at %s takes 0.7 s for %v", n.id, d)
		n.disk.verySlowUntil = until
	case 1:
		w.logf("the disk of %s stops for %v of every %v for %v", n.id, stallTime, stallPeriod, d)
		n.disk.stallsUntil = until
	default:
		w.logf("%s pauses for 0.7 s of every 0.8 s for %v", n.id, d)
		n.stutter(until)
	}
}

// stutter pauses a node for 0.7 s of every 0.8 s until an instant.
func (n *node) stutter(until instant) {
	w := n.w
	if !w.allowsFaults() || w.now >= until {
		return
	}
	n.pause(700 * time.Millisecond)
	w.after(800*time.Millisecond, func() { n.stutter(until) })
}
