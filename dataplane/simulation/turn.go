package simulation

import (
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
)

// A turn is a short time in which a primary delays other writes of some keys, so that one node can read them and
// write them back.

// maxWriteBackDelay is the longest time between taking a turn and sending the write that ends it.
const maxWriteBackDelay = 50 * time.Millisecond

// startInTurn takes a turn for a write's keys, as a node does for a contended command. Usually the write then ends
// the turn. Otherwise the node cancels the turn before it writes, or sends nothing more, as if it had crashed.
// The simulation's checks ignore turns, because a turn affects only when other writes run.
func (q *request) startInTurn() {
	// One draw from [0, 1) chooses the outcome. Without faults, a turn is cancelled instead of abandoned.
	const abandonBelow, cancelBelow = 0.1, 0.3

	w := q.world()
	id := w.drawID()
	q.routeInOrder(q.turnOperations(replica.TakeTurn, id), func() {
		switch x := w.random.Float64(); {
		case x < abandonBelow && w.allowsFaults():
			w.coverage[turnsAbandoned]++
		case x < cancelBelow:
			w.coverage[turnsCancelled]++
			q.routeInOrder(q.turnOperations(replica.CancelTurn, id), q.start)
		default:
			w.coverage[turnsUsed]++
			q.op.Turn = replica.Turn{ID: id, Ends: true}
			q.p.later(w.drawDuration(maxWriteBackDelay), q.start)
		}
	})
}

// turnOperations returns an operation for each partition of the request, in the order of locks (rule X10).
func (q *request) turnOperations(action replica.Action, turnID uint64) (ops []replica.Operation) {
	keys := [][]byte{q.op.Key}
	if q.op.Transaction != nil {
		keys = slices.Collect(q.op.Transaction.Keys)
	}

	parts := transaction.ReadOf(slices.Values(keys)).Split(q.world().settings.Partitions)
	for _, id := range slices.Sorted(maps.Keys(parts)) {
		op := replica.NewOperation(action, &parts[id].Transaction)
		op.Partition = id
		op.Turn.ID = turnID
		op.Deadline = q.op.Deadline
		ops = append(ops, op)
	}
	return ops
}

// routeInOrder sends each operation once the previous one has succeeded or failed, and then calls done.
// The operations write nothing, so they are routed like reads.
func (q *request) routeInOrder(ops []replica.Operation, done func()) {
	if len(ops) == 0 {
		done()
		return
	}

	next := &request{
		p:         q.p,
		call:      q.call,
		op:        ops[0],
		onVerdict: func(routing.Decision) { q.routeInOrder(ops[1:], done) },
	}
	next.open(replica.Get)
	next.advance()
}
