package memnet

import (
	"syscall"
	"time"
)

// Cut delays everything that one host sends to another until the route is healed. Meanwhile
// the two hosts cannot open connections.
func (n *Network) Cut(from, to string) {
	n.updateFault(from, to, func(f *fault) { f.cut = true })
}

// CutBoth cuts both directions between two hosts.
func (n *Network) CutBoth(a, b string) {
	n.Cut(a, b)
	n.Cut(b, a)
}

// Heal ends all faults between two hosts, in both directions.
func (n *Network) Heal(a, b string) {
	n.updateFault(a, b, func(f *fault) { *f = fault{} })
	n.updateFault(b, a, func(f *fault) { *f = fault{} })
}

// HealAll ends all faults between hosts. Paused hosts remain paused.
func (n *Network) HealAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.faults)
	n.wakeAll()
}

// Delay delays everything that one host sends to another by d.
func (n *Network) Delay(from, to string, d time.Duration) {
	n.updateFault(from, to, func(f *fault) { f.delay = d })
}

// Throttle limits what one host sends to another, in bytes per second. Zero means no limit.
// To the sender, this looks like a slow reader.
func (n *Network) Throttle(from, to string, bytesPerSecond int) {
	n.updateFault(from, to, func(f *fault) { f.rate = bytesPerSecond })
}

// Drop loses the next write on every connection from one host to another. Because a stream
// cannot have gaps, this breaks the connection.
func (n *Network) Drop(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for f := range n.flows {
		if f.route == (route{from, to}) {
			f.dropNext = true
		}
	}
}

// Break resets all connections between two hosts, so that both ends get ECONNRESET.
func (n *Network) Break(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for f := range n.flows {
		if f.route == (route{a, b}) || f.route == (route{b, a}) {
			f.fail(syscall.ECONNRESET)
		}
	}
}

// Pause delays everything that a host sends and receives until Resume is called.
func (n *Network) Pause(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.paused[host] = struct{}{}
	n.wakeAll()
}

// Resume lets a paused host send and receive again. Everything that was delayed arrives.
func (n *Network) Resume(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.paused, host)
	n.wakeAll()
}

// ResumeAll resumes all paused hosts.
func (n *Network) ResumeAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.paused)
	n.wakeAll()
}

// isBlocked reports whether a route is cut or one of its hosts is paused. The caller holds mu.
func (n *Network) isBlocked(r route) bool {
	_, isSenderPaused := n.paused[r.from]
	_, isReceiverPaused := n.paused[r.to]
	return isSenderPaused || isReceiverPaused || n.faults[r].cut
}

func (n *Network) updateFault(from, to string, update func(f *fault)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := route{from, to}
	f := n.faults[r]
	update(&f)
	n.faults[r] = f
	n.wakeAll()
}

// wakeAll wakes all blocked operations, because the faults have changed. The caller holds mu.
func (n *Network) wakeAll() {
	n.changed.Broadcast()
	for f := range n.flows {
		f.cond.Broadcast()
	}
}
