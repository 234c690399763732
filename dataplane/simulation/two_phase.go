package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/twophase"
	"github.com/holdfast-io/holdfast/partition"
)

// wideChance is the probability that a driver treats a transaction as wide, and so first asks the primaries to delay
// other writes of its keys.
const wideChance = 0.3

// transactionDriver does what the request layer does around a twophase.Driver, which runs two-phase commit in rounds
// of operations.
type transactionDriver struct {
	p            *process
	call         *call // nil if the driver recovers an unfinished transaction, for which no client waits
	driver       *twophase.Driver
	hasResponded bool

	locks            []replica.Operation // the Prepares whose votes the driver has received
	hasFinishFailed  bool                // a Finish before the result had no response
	hasCleanupFailed bool                // an operation after the result had no response
}

// Self implements twophase.Node.
func (d *transactionDriver) Self() partition.NodeID { return d.p.n.id }

// HotKey implements twophase.Node. It chooses at random, because the protocol must be safe with any key.
func (d *transactionDriver) HotKey(t *transaction.Transaction) []byte {
	w := d.p.n.w
	if w.chance(0.5) {
		return nil
	}
	keys := slices.Collect(t.Keys)
	return keys[w.pick(len(keys))]
}

// IsWide implements twophase.Node. It chooses at random, because the protocol must be safe either way.
func (d *transactionDriver) IsWide(int) bool { return d.p.n.w.chance(wideChance) }

// Now implements twophase.Node.
func (d *transactionDriver) Now() replica.Time { return d.p.now() }

// Map implements twophase.Node.
func (d *transactionDriver) Map() *partition.Map {
	if d.p.isFenced() {
		return nil
	}
	return d.p.currentMap
}

// Reaches implements twophase.Node.
func (d *transactionDriver) Reaches(id partition.NodeID) bool { return d.p.reaches(id) }

// NewTransactionID implements twophase.Node.
func (d *transactionDriver) NewTransactionID() entry.TransactionID {
	id := d.p.newRequestID()
	d.p.n.w.callsByRequest[id] = d.call
	return entry.TransactionID(id)
}

// spansPartitions reports whether the call is a transaction that needs a driver.
func (c *call) spansPartitions() bool {
	return c.transaction != nil && c.transaction.Spans(c.w.settings.Partitions)
}

func (p *process) beginTransaction(c *call, op replica.Operation) {
	d := &transactionDriver{p: p, call: c}
	d.driver = twophase.Begin(d, p.n.w.settings.Partitions, op)
	d.runRound()
}

// recoverTransaction starts a driver that completes or aborts a transaction which another driver left unfinished.
func (p *process) recoverTransaction(o replica.Overdue) {
	p.later(0, func() {
		d := &transactionDriver{p: p}
		d.driver = twophase.Recover(d, o)
		d.runRound()
	})
}

// handleOverdue starts the recovery that a replica asks for (rule X9).
func (p *process) handleOverdue(o replica.Overdue) {
	switch {
	case o.IsPreempted:
		p.n.w.coverage[locksPreempted]++
	case o.Partition == o.Step.Home:
		p.n.w.coverage[commitRecordsOverdue]++
	default:
		p.n.w.coverage[locksOverdue]++
	}
	p.recoverTransaction(o)
}

// maybeRecoverEarly lets a recovery at any node race with the driver of an entry that has just been committed, because
// correctness must not depend on a timeout. It skips retries whose lock timeout has already been doubled, or their
// locks would outlast the schedule.
func (w *world) maybeRecoverEarly(id partition.ID, e *entry.Entry) {
	isUnfinished := e.Kind == entry.Prepare || e.Kind == entry.Decide
	if !isUnfinished || e.Step().Timeout > twophase.LockTimeout {
		return
	}
	if !w.allowsFaults() || !w.chance(w.profile.earlyRecoveries) {
		return
	}

	w.after(w.drawDuration(60*time.Millisecond), func() {
		if n := w.nodes[w.pick(w.profile.nodes)]; n.up {
			w.coverage[recoveriesEarly]++
			n.process.recoverTransaction(replica.Overdue{Partition: id, Step: *e.Step()})
		}
	})
}

// runRound responds if there is a result, and routes the operations of the next round.
func (d *transactionDriver) runRound() {
	w := d.p.n.w
	if r := d.driver.Result(); r != nil && !d.hasResponded {
		d.respond(r)
	}

	round := d.driver.Round()
	if len(round) == 0 && d.call != nil {
		d.checkEnd()
	}
	if w.allowsFaults() && w.chance(w.profile.stoppedDrivers) {
		w.coverage[driversStopped]++
		return
	}
	d.routeAll(round)
}

// routeAll routes the operations of a round concurrently, and runs the next round once all have a verdict.
func (d *transactionDriver) routeAll(round []replica.Operation) {
	verdicts := make([]routing.Decision, len(round))
	open := len(round)
	for i, op := range round {
		d.route(op, func(verdict routing.Decision) {
			d.recordVerdict(&op, &verdict)
			verdicts[i] = verdict
			open--
			if open == 0 {
				d.driver.Advance(verdicts)
				d.runRound()
			}
		})
	}
}

// route routes one operation, sometimes late.
func (d *transactionDriver) route(op replica.Operation, onVerdict func(routing.Decision)) {
	p := d.p
	w := p.n.w
	delay := time.Duration(0)
	if w.allowsFaults() && w.chance(w.profile.lateSteps) {
		delay = w.drawDuration(1500 * time.Millisecond)
	}

	p.later(delay, func() { d.start(&request{p: p, call: d.call, op: op, onVerdict: onVerdict}) })
}

// start executes the request for one of the driver's operations.
func (d *transactionDriver) start(q *request) {
	p := d.p
	w := p.n.w
	switch q.op.Action {
	case replica.Get:
		w.coverage[transactionGets]++
		q.open(replica.Get)
		p.readLocally(q)
	case replica.TakeTurn, replica.TryTurn, replica.CancelTurn:
		w.coverage[turnsOfDrivers]++
		q.open(replica.Get)
		q.advance()
	default: // a step of two-phase commit
		q.op.Request = p.newRequestID()
		if q.op.Action == replica.Decide {
			w.callsByRequest[q.op.Request] = d.call
		}
		q.open(q.op.Action)
		q.advance()
	}
}

func (d *transactionDriver) respond(r *twophase.Result) {
	w := d.p.n.w
	d.hasResponded = true
	d.call.tries = r.Tries

	if r.Tries > 1 {
		w.coverage[transactionsRetried]++
	}
	if d.call.isRead() && r.Decision.Verdict == routing.Responded {
		if r.Tries == 0 {
			w.coverage[readsWithoutLocks]++
		} else {
			w.coverage[readsWithLocks]++
		}
	}

	d.call.respond(r.Decision.Verdict, r.Decision.Response)
}
