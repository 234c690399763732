package rebalance

import (
	"slices"

	"github.com/holdfast-io/holdfast/partition"
)

// moveLimits decides how many more moves may begin.
type moveLimits struct {
	m           *partition.Map
	remaining   int                      // moves that may still begin in the cluster
	movesOfNode map[partition.NodeID]int // moves under way that each node works for
	begun       map[partition.ID]bool    // partitions that begin a move in this round
	throttle    *moveThrottle
	room        room
}

// newMoveLimits counts the moves under way. A stuck move holds no slot, so that others begin in
// its place.
func newMoveLimits(m *partition.Map, throttle *moveThrottle, isStuck func(*partition.Move) bool) *moveLimits {
	r := &moveLimits{
		m: m, remaining: m.Rebalance.MaxConcurrentMoves, movesOfNode: map[partition.NodeID]int{},
		begun: map[partition.ID]bool{}, throttle: throttle,
	}
	for i := range m.Moves {
		if v := &m.Moves[i]; !isStuck(v) {
			r.remaining--
			r.countMove(v)
		}
	}
	return r
}

func (r *moveLimits) countMove(v *partition.Move) {
	for _, id := range r.busyNodes(v) {
		r.movesOfNode[id]++
	}
}

// busyNodes returns the nodes that work for a move: the primary sends the copy, the target
// receives it, and the outgoing replica's node deletes its own.
func (r *moveLimits) busyNodes(v *partition.Move) []partition.NodeID {
	var out []partition.NodeID
	add := func(id partition.NodeID) {
		if id != "" && !slices.Contains(out, id) {
			out = append(out, id)
		}
	}
	if c, placed := r.m.Partition(v.Partition); placed {
		add(c.Primary)
		if c.InSync(v.From) {
			add(v.From)
		}
	}
	add(v.To)
	add(v.Primary)
	return out
}

// tryBegin reports whether the move may begin, and counts it if so.
func (r *moveLimits) tryBegin(v *partition.Move) bool {
	if r.remaining <= 0 || r.begun[v.Partition] || !r.room.fits(v.To) {
		return false
	}
	for _, id := range r.busyNodes(v) {
		if r.movesOfNode[id] >= r.m.Rebalance.MaxConcurrentMovesPerNode || !r.throttle.allows(id) {
			return false
		}
	}
	r.remaining--
	r.begun[v.Partition] = true
	r.room.take(v.To)
	r.countMove(v)
	for _, id := range r.busyNodes(v) {
		r.throttle.charge(id)
	}
	return true
}
