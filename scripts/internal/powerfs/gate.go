package powerfs

import (
	"sync"
	"syscall"
)

// power is the state of the power supply.
type power int

const (
	powerOn  power = iota
	powerCut       // operations wait, and change nothing
	powerOff       // operations fail
)

// gate makes operations wait while the power is cut, and fail while it is off. Every
// operation enters the gate before it reads or changes anything.
type gate struct {
	mu      sync.RWMutex
	power   power
	losses  int           // an operation that began before a loss must not continue after it
	changed chan struct{} // set closes the channel when the power changes
}

// enter waits while the power is cut. If errno is 0, the caller must call leave, and no
// loss happens until then.
func (g *gate) enter() (losses int, errno syscall.Errno) {
	g.mu.RLock()
	switch g.power {
	case powerOn:
		return g.losses, 0
	case powerCut:
		changed := g.changed
		g.mu.RUnlock()
		<-changed
	default:
		g.mu.RUnlock()
	}
	return 0, syscall.EIO // the calling process has lost its power
}

func (g *gate) leave() { g.mu.RUnlock() }

// set changes the power once no operation is between enter and leave. do, if not nil,
// runs before any other operation.
func (g *gate) set(to power, do func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if do != nil {
		do()
	}
	if g.power == to {
		return
	}
	g.power = to
	if to == powerOff {
		g.losses++
	}
	close(g.changed)
	g.changed = make(chan struct{})
}
