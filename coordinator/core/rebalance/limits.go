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
	throttle    *moveThrottle
	isThrottled bool // the throttle has held back a move that the other limits allow
}

// newMoveLimits counts the moves under way. A stuck move holds no slot, so that others begin in
// its place.
func newMoveLimits(m *partition.Map, throttle *moveThrottle, isStuck func(*partition.Move) bool) *moveLimits {
	l := &moveLimits{
		m:           m,
		remaining:   m.Rebalance.MaxConcurrentMoves,
		movesOfNode: map[partition.NodeID]float64{},
		throttle:    throttle,
	}

	for i := range m.Moves {
		if move := &m.Moves[i]; !isStuck(move) {
			l.remaining--
			l.countMove(move)
		}
	}
	return l
}

// countMove adds the weight of a move to each node that takes part in it.
func (l *moveLimits) countMove(move *partition.Move) {
	for _, id := range l.busyNodes(move) {
		l.movesOfNode[id] += l.weight(move)
	}
}

// allHandoversWeight is the combined weight of handing over every partition, measured in replica moves. A handover
// copies nothing and delays only the requests of its own partition, so its weight is proportional to the partition's
// share of the keys. Primaries thus return in the same time regardless of the number of partitions.
const allHandoversWeight = 128

// weight returns how much a move counts against a node's limit and throttle. It is at most 1.
func (l *moveLimits) weight(move *partition.Move) float64 {
	if !isHandover(move) {
		return 1
	}
	return min(1, allHandoversWeight/float64(len(l.m.Partitions)))
}

// busyNodes returns the nodes that take part in a move: the primary sends the copy, the target
// receives it, and the outgoing replica's node deletes its own.
func (l *moveLimits) busyNodes(move *partition.Move) []partition.NodeID {
	var out []partition.NodeID
	add := func(id partition.NodeID) {
		if id != "" && !slices.Contains(out, id) {
			out = append(out, id)
		}
	}

	if c, placed := l.m.Partition(move.Partition); placed {
		add(c.Primary)
		if c.InSync(move.From) {
			add(move.From)
		}
	}
	add(move.To)
	add(move.Primary)
	return out
}

// tryBegin reports whether the move may begin, and counts it if so.
func (l *moveLimits) tryBegin(move *partition.Move) bool {
	if l.remaining <= 0 {
		return false
	}

	nodes := l.busyNodes(move)
	exceedsLimit := func(id partition.NodeID) bool {
		return l.movesOfNode[id]+l.weight(move) > float64(l.m.Rebalance.MaxConcurrentMovesPerNode)
	}
	if slices.ContainsFunc(nodes, exceedsLimit) {
		return false
	}
	if slices.ContainsFunc(nodes, func(id partition.NodeID) bool { return !l.throttle.allows(id) }) {
		l.isThrottled = true
		return false
	}

	l.remaining--
	l.countMove(move)
	for _, id := range nodes {
		l.throttle.charge(id, l.weight(move))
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
func payoffRate(throttle int64) int64 {
	const oldDefault, newDefault = 8 << 20, 32 << 20
	switch {
	case throttle < oldDefault:
		return throttle
	case throttle < newDefault:
		return oldDefault
	default:
		return throttle / (newDefault / oldDefault)
	}
}

// unthrottled is the throttle that sets no limit.
const unthrottled = 0

// moveThrottle is a token bucket for each node. It spreads the moves of a node over time.
type moveThrottle struct {
	now  time.Duration // the time of the last advance
	rate int64         // the bytes per second, or unthrottled
	// debt is the cost of a node's moves minus what the throttle has paid off since, in bytes. A
	// node may begin a move while its debt is not above zero. A node without an entry is at minDebt.
	debt    map[partition.NodeID]float64
	minDebt float64 // a negative debt: the credit of a node without recent moves
}

func newMoveThrottle() *moveThrottle { return &moveThrottle{debt: map[partition.NodeID]float64{}} }

// advance pays off debts for the time since the last call, at the current throttle.
func (t *moveThrottle) advance(now time.Duration, settings partition.RebalanceSettings) {
	paid := (now - t.now).Seconds() * float64(payoffRate(settings.Throttle))
	t.now = now
	t.rate = settings.Throttle
	t.minDebt = -moveCost * float64(settings.MaxConcurrentMovesPerNode)

	for id, owed := range t.debt {
		t.debt[id] = owed - paid
		if owed-paid <= t.minDebt || settings.Throttle == unthrottled {
			delete(t.debt, id)
		}
	}
}

// allows reports whether another move of the node may begin.
func (t *moveThrottle) allows(id partition.NodeID) bool {
	return t.rate == unthrottled || t.debt[id] <= 0
}

// charge adds the cost of a move with that weight to the node's debt.
func (t *moveThrottle) charge(id partition.NodeID, weight float64) {
	owed, known := t.debt[id]
	if !known {
		owed = t.minDebt
	}
	t.debt[id] = owed + weight*moveCost
}
