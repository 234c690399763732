package rebalance

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// moveLimits decides how many more moves may begin.
type moveLimits struct {
	m           *partition.Map
	remaining   int                          // the moves that may still begin in the cluster
	movesOfNode map[partition.NodeID]float64 // the weight of the moves under way that each node takes part in
	begun       map[partition.ID]bool        // the partitions that begin a move in this round
	throttle    *moveThrottle
}

// newMoveLimits counts the moves under way. A stuck move holds no slot, so that others begin in
// its place.
func newMoveLimits(m *partition.Map, throttle *moveThrottle, isStuck func(*partition.Move) bool) *moveLimits {
	r := &moveLimits{
		m:           m,
		remaining:   m.Rebalance.MaxConcurrentMoves,
		movesOfNode: map[partition.NodeID]float64{},
		begun:       map[partition.ID]bool{},
		throttle:    throttle,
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
		r.movesOfNode[id] += r.weight(v)
	}
}

// allHandoversWeight is the combined weight of handing over every partition, measured in replica moves. A handover
// copies nothing and delays only the requests of its own partition, so its weight is proportional to the partition's
// share of the keys. Primaries thus return in the same time regardless of the number of partitions.
const allHandoversWeight = 128

// weight returns how much a move counts against a node's limit and throttle. It is at most 1.
func (r *moveLimits) weight(v *partition.Move) float64 {
	if v.Primary == "" {
		return 1
	}
	return min(1, allHandoversWeight/float64(len(r.m.Partitions)))
}

// busyNodes returns the nodes that take part in a move: the primary sends the copy, the target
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
	if r.remaining <= 0 || r.begun[v.Partition] {
		return false
	}
	for _, id := range r.busyNodes(v) {
		if r.movesOfNode[id]+r.weight(v) > float64(r.m.Rebalance.MaxConcurrentMovesPerNode) || !r.throttle.allows(id) {
			return false
		}
	}

	r.remaining--
	r.begun[v.Partition] = true
	r.countMove(v)
	for _, id := range r.busyNodes(v) {
		r.throttle.charge(id, r.weight(v))
	}
	return true
}

// moveCost is the minimum that a move is charged against the throttle, in bytes. A move changes
// the map about three times, and each new epoch costs a round trip between the partition's replicas.
// That slows clients as much as copying 4 MiB. Without this cost, 30 small moves began in a
// second, and writes became several times slower. An idle cluster is exempt: see idleness.
const moveCost = 4 << 20

// payoffRate returns how many bytes of debt a throttle pays off per second. Between 8 and 32 MiB/s, the defaults of
// old and new clusters, the rate stays at two moves per second, because the higher default is meant to speed up large
// partitions rather than to change the map more often.
func payoffRate(throttle int64) int64 { return max(min(throttle, 2*moveCost), throttle/4) }

// moveThrottle is a token bucket for each node. It spreads the moves of a node over time.
type moveThrottle struct {
	now  time.Duration
	rate int64 // the bytes per second, or 0 for no limit
	// debt is the cost of a node's moves minus what the throttle has paid off since, in bytes. A
	// node may begin a move while its debt is not above zero.
	debt    map[partition.NodeID]float64
	minDebt float64 // a negative debt: the credit of a node without recent moves
}

func newMoveThrottle() *moveThrottle { return &moveThrottle{debt: map[partition.NodeID]float64{}} }

// advance pays off debts for the time since the last call, at the current throttle.
func (p *moveThrottle) advance(now time.Duration, r partition.RebalanceSettings) {
	paid := (now - p.now).Seconds() * float64(payoffRate(r.Throttle))
	p.now = now
	p.rate = r.Throttle
	p.minDebt = -moveCost * float64(r.MaxConcurrentMovesPerNode)

	for id, owed := range p.debt {
		p.debt[id] = owed - paid
		if owed-paid <= p.minDebt || r.Throttle == 0 {
			delete(p.debt, id)
		}
	}
}

// allows reports whether another move of the node may begin.
func (p *moveThrottle) allows(id partition.NodeID) bool { return p.rate == 0 || p.debt[id] <= 0 }

// charge adds the cost of a move with that weight to the node's debt.
func (p *moveThrottle) charge(id partition.NodeID, weight float64) {
	owed, known := p.debt[id]
	if !known {
		owed = p.minDebt
	}
	p.debt[id] = owed + weight*moveCost
}

// cooldown tracks when each partition last changed. If a move begins right after another
// change, the partition's primary may receive both at the same time. The primary then misses an epoch,
// must take over again, and commits nothing until its old promises expire (rules C6 and L6).
type cooldown struct {
	lastMap   *partition.Map
	epochs    []partition.Epoch
	changedAt []time.Duration // when the epoch was first seen
}

// observe compares the map with the last one. A partition seen for the first time has no cooldown.
func (s *cooldown) observe(now time.Duration, m *partition.Map) {
	if s.lastMap == m {
		return
	}
	s.lastMap = m

	for i := range m.Partitions {
		switch epoch := m.Partitions[i].Epoch; {
		case i == len(s.epochs):
			s.epochs = append(s.epochs, epoch)
			s.changedAt = append(s.changedAt, now-time.Hour) // any time before the cooldown will do
		case s.epochs[i] != epoch:
			s.epochs[i] = epoch
			s.changedAt[i] = now
		}
	}
}

// unchangedSince reports whether the partition has not changed after that time.
func (s *cooldown) unchangedSince(id partition.ID, at time.Duration) bool {
	return s.changedAt[id] <= at
}
