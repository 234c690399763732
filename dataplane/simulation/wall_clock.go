package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// The wall clocks of the coordinators show the true time. A node may start with a wrong one, which is corrected later.
// All wrong clocks agree with each other, which is the worst case, because together they may have a majority.

// wallClockStart is the true time at which a schedule begins.
var wallClockStart = time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)

// These are the votes that package clusterclock gives to a server.
const nodeVotes, coordinatorVotes = 3, 2

// maybeSetWrongClock sometimes makes the wall clock of a starting node wrong for a while.
func (n *node) maybeSetWrongClock() {
	w := n.w
	if w.profile.wrongClocks > 0 && !w.healed && w.chance(w.profile.wrongClocks) {
		w.coverage[faultWrongClock]++
		n.clockWrongUntil = w.now.add(w.between(time.Second, 10*time.Second))
		w.logf("the wall clock of %s is wrong by %v", n.id, w.profile.clockError)
	}
}

func (n *node) hasWrongClock() bool { return n.w.now < n.clockWrongUntil }

// clusterTime implements replica.Config.ClusterTime. Without a majority, the result is the node's own clock.
func (p *process) clusterTime() (_ time.Time, at replica.Time, isConfirmed bool) {
	w := p.n.w
	var right, wrong int
	for _, n := range w.nodes[:w.profile.nodes] {
		switch {
		case !n.up || !w.net.isConnected(p.n.index, n.index):
		case n.hasWrongClock():
			wrong += nodeVotes
		default:
			right += nodeVotes
		}
	}
	for i := range coordinatorCount {
		if w.net.isConnected(p.n.index, len(w.nodes)+i) {
			right += coordinatorVotes
		}
	}

	all := w.profile.nodes*nodeVotes + coordinatorCount*coordinatorVotes
	trueTime := wallClockStart.Add(time.Duration(w.now))
	switch {
	case 2*right > all:
		return trueTime, p.now(), true
	case 2*wrong > all:
		w.hadWrongMajority = true
		return trueTime.Add(w.profile.clockError), p.now(), true
	case p.n.hasWrongClock():
		return trueTime.Add(w.profile.clockError), p.now(), false
	default:
		return trueTime, p.now(), false
	}
}
