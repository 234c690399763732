package simulation

import (
	"slices"
	"time"
)

const (
	// slowMessageShare is the share of messages that take longer than usual, including the profile's delayed ones.
	slowMessageShare = 0.2
	// inOrderShare is the share of messages that keep their order on a network that may reorder them.
	inOrderShare = 0.8
)

// network carries all messages between machines. The nodes have the first indexes, the
// coordinators the last. It delays, loses, duplicates and reorders messages. A cut loses
// everything from one machine to another while it lasts.
type network struct {
	*environment
	size        int
	activeCuts  []int     // the number of cuts in force; the index is from*size+to
	lastArrival []instant // the arrival of the last message on links that keep the order; the index is from*size+to
	stormUntil  instant   // until then, all messages are delayed
}

func newNetwork(env *environment, size int) *network {
	return &network{
		environment: env,
		size:        size,
		activeCuts:  make([]int, size*size),
		lastArrival: make([]instant, size*size),
	}
}

func (n *network) isCut(from, to int) bool { return n.activeCuts[from*n.size+to] > 0 }

// isConnected reports whether two machines reach each other in both directions.
func (n *network) isConnected(a, b int) bool { return !n.isCut(a, b) && !n.isCut(b, a) }

// hasFaults reports whether a cut or a high delay is in force.
func (n *network) hasFaults() bool {
	return n.now < n.stormUntil || slices.ContainsFunc(n.activeCuts, func(inForce int) bool { return inForce > 0 })
}

// cut cuts one direction for a while.
func (n *network) cut(from, to int, d time.Duration) {
	if from == to {
		return
	}
	i := from*n.size + to
	n.activeCuts[i]++
	n.after(d, func() {
		if n.activeCuts[i] > 0 { // heal may have removed the cut
			n.activeCuts[i]--
		}
	})
}

// delay draws the delay of a message.
func (n *network) delay() time.Duration {
	if n.healed {
		return n.between(200*time.Microsecond, 2*time.Millisecond)
	}
	if n.now < n.stormUntil {
		return n.between(time.Millisecond, n.profile.stormDelay)
	}

	switch x := n.random.Float64(); {
	case x < n.profile.delayed/8:
		return n.between(0, 3*time.Second)
	case x < n.profile.delayed:
		return n.between(0, 500*time.Millisecond)
	case x < slowMessageShare:
		return n.between(2*time.Millisecond, 30*time.Millisecond)
	default:
		return n.between(200*time.Microsecond, 3*time.Millisecond)
	}
}

// send calls arrive after a delay, unless the message is lost. A duplicated message arrives twice.
func (n *network) send(from, to int, arrive func()) {
	if n.isCut(from, to) {
		n.coverage[messagesCut]++
		return
	}
	if !n.healed && n.chance(n.profile.loss) {
		n.coverage[messagesLost]++
		return
	}

	n.deliver(from, to, arrive)
	if !n.healed && n.chance(n.profile.duplicate) {
		n.coverage[messagesDuplicated]++
		n.after(n.delay(), arrive)
	}
}

// sendOnce is send for requests and responses, which are never duplicated.
func (n *network) sendOnce(from, to int, arrive func()) {
	if n.isCut(from, to) || (!n.healed && n.chance(n.profile.loss)) {
		n.coverage[messagesCut]++
		return
	}
	n.deliver(from, to, arrive)
}

func (n *network) deliver(from, to int, arrive func()) {
	at := n.now.add(n.delay())
	if n.profile.inOrder || n.healed || n.chance(inOrderShare) {
		last := &n.lastArrival[from*n.size+to]
		at = max(at, *last)
		*last = at
	}
	n.at(at, arrive)
}

// heal ends all cuts and delays.
func (n *network) heal() {
	clear(n.activeCuts)
	clear(n.lastArrival)
	n.stormUntil = 0
}
