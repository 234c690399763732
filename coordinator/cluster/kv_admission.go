package cluster

import (
	"context"
	"errors"
	"math"
	"slices"
	"sort"
	"sync"
	"time"
)

const (
	// targetLatency is the time for which admitted writes queue at a saturated Storage. It is half of the time after
	// which a call to the Storage makes its server look failed.
	targetLatency = 500 * time.Millisecond
	// initialWrites is how many small writes the servers may send to an idle Storage together. One that takes 40 ms
	// for each finishes them within a second.
	initialWrites = 24
	// bytesPerCost is the size of a value that counts as one more write.
	bytesPerCost = 4 << 10
	// maxQueueTime is how long a request may wait at the primary before it begins. The rest of requestTimeout
	// suffices to finish it, so callers get a rejection instead of an unknown outcome.
	maxQueueTime = requestTimeout * 4 / 5
)

// errOverloaded means that a request had no effect, because it has waited at the primary for maxQueueTime.
var errOverloaded = errors.New("the replicas are overloaded: earlier requests are still waiting")

// admission keeps a primary from sending a server more writes than its Storage can take.
//
// Every partition may have a write in flight. If a Storage commits them one by one, the last of 256 waits for
// seconds, which the primary and the coordinators cannot tell from a hung disk. So the primary allows only as many
// writes in flight at each server as that server has finished within the last targetLatency. By Little's law, they
// then take about that long, and the others wait here, where they can still be rejected without any effect.
//
// The limit doubles with each round trip while the server keeps up. Only a write that has changed the Storage counts as
// finished, because the others do not pass through its queue.
type admission struct {
	self NodeID

	mu      sync.Mutex
	windows map[NodeID]*window
	waiting []*ticket // ordered by queuedAt
}

func newAdmission(self NodeID) *admission {
	return &admission{self: self, windows: map[NodeID]*window{}}
}

// window is the state of admission for one server. It limits both the number of writes and their cost, because a
// Storage may be bound by either: one that stores a large value quickly may still be slow for as many small ones.
type window struct {
	writes, cost gauge
	updated      time.Time
	isFailing    bool // the last write has timed out, so the writes that wait must find that out too
}

// gauge measures the writes of a window in one unit.
type gauge struct {
	inFlight int
	finished float64 // decays exponentially, with targetLatency as its time constant
}

func (g *gauge) isFull(minLimit int) bool { return g.inFlight >= max(minLimit, int(g.finished)) }

func (w *window) occupy(t *ticket) {
	w.writes.inFlight++
	w.cost.inFlight += t.cost
}

func (w *window) vacate(t *ticket) {
	w.writes.inFlight--
	w.cost.inFlight -= t.cost
}

// writeResult is what a write has shown about a server's Storage.
type writeResult uint8

const (
	writeSkipped writeResult = iota // the server has rejected the write, or already had its value
	writeStored
	writeTimedOut // the primary has stopped waiting, because of its own limit or because the server is suspected
)

func resultOfWrite(isUnchanged bool, err error, hasTimedOut bool) writeResult {
	switch {
	case hasTimedOut:
		return writeTimedOut
	case err == nil && !isUnchanged:
		return writeStored
	default:
		return writeSkipped
	}
}

// costOf returns the cost of a write with these changes.
func costOf(changes ...Change) (cost int) {
	for i := range changes {
		cost += 1 + len(changes[i].Value)/bytesPerCost
	}
	return cost
}

// ticket is the place of one write in the windows of some servers.
type ticket struct {
	servers  []NodeID // those whose window the write waits for, or still occupies
	cost     int
	minLimit int       // the limit of a window without recent writes
	queuedAt time.Time // zero for a write that has begun, which goes before those that have not
	admitted chan struct{}
}

// admit waits until this server and the given ones have room for a write. The caller must release the ticket.
//
// Writes are admitted in the order in which they reached the primary, at queuedAt. In the order of these calls, a write
// that has waited for the turn of its partition would pass through the whole queue once more for each write before it,
// and be rejected although the average wait is a third of maxQueueTime.
func (a *admission) admit(
	ctx context.Context, m *Map, servers []NodeID, cost int, queuedAt time.Time,
) (*ticket, error) {
	t := &ticket{
		servers:  servers,
		cost:     cost,
		minLimit: max(2, initialWrites/len(m.Nodes)),
		queuedAt: queuedAt,
		admitted: make(chan struct{}),
	}

	a.mu.Lock()
	isAdmitted := a.tryAdmit(t, time.Now())
	if !isAdmitted {
		firstYounger := sort.Search(len(a.waiting), func(i int) bool { return a.waiting[i].queuedAt.After(queuedAt) })
		a.waiting = slices.Insert(a.waiting, firstYounger, t)
	}
	a.mu.Unlock()
	if isAdmitted {
		return t, nil
	}

	select {
	case <-t.admitted:
		return t, nil
	case <-ctx.Done():
		a.release(t)
		return nil, context.Cause(ctx)
	}
}

// tryAdmit occupies all windows of a ticket or none, so that a write that waits for a dead server holds up no write
// of other servers. The caller holds mu.
func (a *admission) tryAdmit(t *ticket, now time.Time) bool {
	isFull := func(server NodeID) bool {
		w := a.window(server, now)
		return !w.isFailing && (w.writes.isFull(t.minLimit) || w.cost.isFull(t.minLimit))
	}
	if isFull(a.self) || slices.ContainsFunc(t.servers, isFull) {
		return false
	}

	for _, server := range t.servers {
		a.windows[server].occupy(t)
	}
	close(t.admitted)
	return true
}

// extend adds the cost of another change to an admitted write, if all servers have room for it now. A round therefore
// grows only as far as the servers keep up, even if their Storage takes as long for each change as for a call.
func (a *admission) extend(t *ticket, cost int) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	now := time.Now()
	own := a.window(a.self, now).cost
	own.inFlight += t.cost // the write takes its place at this server later
	isFull := func(server NodeID) bool { return a.window(server, now).cost.isFull(t.minLimit) }
	if own.isFull(t.minLimit) || slices.ContainsFunc(t.servers, isFull) {
		return false
	}

	t.cost += cost
	for _, server := range t.servers {
		a.windows[server].cost.inFlight += cost
	}
	return true
}

// window returns a server's window as of now. The caller holds mu.
func (a *admission) window(server NodeID, now time.Time) *window {
	w := a.windows[server]
	if w == nil {
		w = &window{updated: now}
		a.windows[server] = w
	}

	if elapsed := now.Sub(w.updated); elapsed > 0 {
		decay := math.Exp(-elapsed.Seconds() / targetLatency.Seconds())
		w.writes.finished *= decay
		w.cost.finished *= decay
		w.updated = now
	}
	return w
}

// finish records the result of a write at one server, and frees its place there. It ignores a nil ticket, and a
// server that the ticket does not occupy.
func (a *admission) finish(t *ticket, server NodeID, result writeResult) {
	if t == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()

	i := slices.Index(t.servers, server)
	if i < 0 {
		return
	}
	t.servers = slices.Delete(t.servers, i, i+1)

	now := time.Now()
	w := a.window(server, now)
	w.vacate(t)
	if result == writeStored {
		w.writes.finished++
		w.cost.finished += float64(t.cost)
	}
	w.isFailing = result == writeTimedOut
	a.admitWaiting(now)
}

// release ends the wait of a ticket, or frees the places that it still occupies. It ignores a nil ticket.
func (a *admission) release(t *ticket) { a.releaseExcept(t, nil) }

// releaseExcept is like release, but the ticket keeps its places at some servers.
func (a *admission) releaseExcept(t *ticket, kept []*Node) {
	if t == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()

	select {
	case <-t.admitted:
	default:
		a.waiting = slices.DeleteFunc(a.waiting, func(other *ticket) bool { return other == t })
		return
	}

	occupied := len(t.servers)
	t.servers = slices.DeleteFunc(t.servers, func(server NodeID) bool {
		isKept := slices.ContainsFunc(kept, func(n *Node) bool { return n.ID == server })
		if !isKept {
			a.windows[server].vacate(t)
		}
		return !isKept
	})
	if len(t.servers) < occupied {
		a.admitWaiting(time.Now())
	}
}

// admitWaiting admits the writes that have room now. Each partition has at most one that waits. The caller holds mu.
func (a *admission) admitWaiting(now time.Time) {
	remaining := a.waiting[:0]
	for _, t := range a.waiting {
		if !a.tryAdmit(t, now) {
			remaining = append(remaining, t)
		}
	}
	clear(a.waiting[len(remaining):])
	a.waiting = remaining
}
