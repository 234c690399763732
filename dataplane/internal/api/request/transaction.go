package request

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/twophase"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/budget"
)

// resultOverhead is roughly what the encoding of a result adds to each value, in bytes.
const resultOverhead = 128

// operationsPerPart is the number of operations charged for each partition of a large transaction: its Prepare, its
// Finish, and its request for a turn, in which the primary briefly delays competing writes.
const operationsPerPart = 3

// notSent is the verdict of an operation that this node has given up before its first attempt.
var notSent = routing.Decision{Step: routing.Finish, Verdict: routing.Unavailable, Reason: routing.Abandoned}

// drivenTransaction is a transaction across partitions. Its driver, which runs two-phase commit in rounds of
// operations, has a separate goroutine, so that it removes its locks even if the client disconnects.
//
// The goroutine passes the keyGate, reserves its share of the node's budgets, runs rounds until the driver has a
// result, publishes that result to the request's handler, and then runs the rounds that clean up. The handler may
// abandon the transaction at any point before the result, after which no further Decide is sent.
type drivenTransaction struct {
	service    *Service
	op         replica.Operation
	partitions int          // the number of partitions in the cluster
	abandonAt  replica.Time // the result is due at this time
	isLate     bool         // the transaction has spent most of its time waiting at the keyGate

	// The handler may read result and targets when done is closed.
	done    chan struct{}
	result  twophase.Result
	targets map[partition.ID]partition.NodeID // nil without a trace

	mu          sync.Mutex
	isAbandoned bool // the handler does not wait any more
	mayCommit   bool // the driver's latest round is a Decide that can write, so the transaction may have committed
}

// startDriver takes charge of a Transact operation whose keys are in several partitions: it starts a driver or, if the
// node is fenced or closing, fails the operation. It returns false if the caller must route the operation as usual.
func (f *Forwarder) startDriver(ctx context.Context, o *Forwarded) bool {
	s := f.service
	m := s.Backend.Map()
	isPlaced := m != nil && len(m.Partitions) > 0
	if isPlaced && !o.Op.Transaction.Spans(len(m.Partitions)) {
		return false
	}

	// This verdict stands if no driver starts.
	o.Decision = notSent
	if !isPlaced { // the node was fenced after the request had arrived
		return true
	}

	t := &drivenTransaction{
		service:    s,
		op:         o.Op,
		partitions: len(m.Partitions),
		done:       make(chan struct{}),
		abandonAt:  min(f.abandonAt, o.Op.Deadline.Add(routing.DeadlineGrace)),
	}
	if f.Tracer != nil {
		t.targets = map[partition.ID]partition.NodeID{}
	}

	f.refs.Add(1) // the driver keeps the request's body
	run := func() {
		defer f.unref()
		t.run(ctx)
	}
	if s.drivers.start(run) {
		o.driven = t
	} else { // the service is closing
		f.unref()
	}
	return true
}

// awaitDriver sets the verdict of an operation that has a driver.
func (f *Forwarder) awaitDriver(ctx context.Context, o *Forwarded) {
	t := o.driven
	select {
	case <-t.done:
	case <-ctx.Done():
	}

	// Prefer the driver's result, even if the request has been cancelled as well.
	select {
	case <-t.done:
		o.Decision = t.result.Decision
		o.Op.Partition = t.result.Partition
		if f.Tracer != nil {
			f.Tracer.EndTransaction(t.targets, t.result.Tries)
		}
	default:
		o.Decision = t.abandon()
	}
}

// run drives the transaction to its end. ctx belongs to the request.
func (t *drivenTransaction) run(ctx context.Context) {
	s := t.service
	driver := twophase.Begin(s.driverNode(), t.partitions, t.op)
	leaveGate := t.passGate(ctx, driver.Round())
	if leaveGate == nil {
		t.reject(routing.Decision{Step: routing.Finish, Verdict: routing.Unavailable, Reason: routing.Contended})
		return
	}
	defer leaveGate()

	running := s.RunningOperations.NewReservation()
	defer running.Release()
	parts := s.TransactionParts.NewReservation()
	defer parts.Release()

	if !t.reserve(ctx, running, parts) {
		overloaded := replica.Response{Outcome: replica.Overloaded}
		t.reject(routing.Decision{Step: routing.Finish, Verdict: routing.Responded, Response: overloaded})
		return
	}

	for driver.Result() == nil {
		driver.Advance(t.route(ctx, driver.Round()))
	}
	t.publish(*driver.Result())
	leaveGate() // competitors need not wait for the cleanup; the deferred call then does nothing

	// The remaining rounds only clean up, so the client does not wait for them.
	for len(driver.Round()) > 0 {
		driver.Advance(s.routeRound(s.drivers.ctx, driver.Round(), never, nil))
	}
}

// reserve waits for the transaction's shares of MaxRunningOperations and MaxTransactionParts, and reports whether it
// has obtained both.
func (t *drivenTransaction) reserve(ctx context.Context, running, parts *budget.Reservation) bool {
	partCount := countParts(t.op.Transaction, t.partitions)

	// Wait only for a quarter of the time, because a large transaction that begins just before its deadline would
	// do most of its work in vain.
	if !running.Grow(ctx, t.runningOperations(partCount), t.timeLeft()/4) {
		return false
	}
	return parts.Grow(ctx, min(partCount, MaxTransactionParts/2), t.timeLeft())
}

// runningOperations returns the transaction's share of MaxRunningOperations, without which many large transactions
// would compete for the CPUs until all timed out. The share is capped to leave room for pipelines. A transaction that
// already holds a turn is exempt, because the admitted ones may be waiting for that turn.
func (t *drivenTransaction) runningOperations(parts int) int {
	items := t.op.Transaction.ItemCount()
	holdsTurn := t.op.Turn.ID != 0
	if items <= SmallTransaction || holdsTurn {
		return 0
	}
	return min(items+operationsPerPart*parts, MaxRunningOperations*3/4)
}

// passGate waits at the node's keyGate if the first round asks many partitions for a turn. It returns the function that
// leaves the gate, or nil if the wait has timed out or was cancelled.
func (t *drivenTransaction) passGate(ctx context.Context, firstRound []replica.Operation) (leave func()) {
	if len(firstRound) < wideTransaction || !firstRound[0].Action.BeginsTurn() {
		return func() {}
	}

	var keys [][]byte
	for i := range firstRound {
		keys = slices.AppendSeq(keys, firstRound[i].Transaction.Keys)
	}

	timeout := t.timeLeft()
	leave = t.service.gate.enter(ctx, keys, timeout)
	t.isLate = t.timeLeft() < timeout/2
	return leave
}

func (t *drivenTransaction) timeLeft() time.Duration {
	return t.op.Deadline.Sub(t.service.Backend.Now())
}

// reject ends a transaction that has waited in vain to begin.
func (t *drivenTransaction) reject(verdict routing.Decision) {
	t.publish(twophase.Result{Decision: verdict, Partition: t.op.Partition})
}

// countParts returns the number of partitions that a transaction spans.
func countParts(t *transaction.Transaction, partitions int) int {
	seen := map[partition.ID]bool{}
	for key := range t.Keys {
		seen[partition.Of(key, partitions)] = true
	}
	return len(seen)
}

// route runs a round that precedes the result, and returns its verdicts. Only rounds that involve no locks are
// cancelled with the request, because an abandoned Prepare could lock its keys after the abort.
func (t *drivenTransaction) route(ctx context.Context, round []replica.Operation) []routing.Decision {
	action := round[0].Action
	if action != replica.Finish { // Finish removes the locks, so it runs even if the handler has given up
		if !t.announceRound(action) {
			return slices.Repeat([]routing.Decision{notSent}, len(round))
		}
	}

	involvesLocks := action == replica.Prepare || action == replica.Decide || action == replica.Finish
	if involvesLocks {
		ctx = t.service.drivers.ctx
	}
	if action == replica.Get {
		return t.readLocally(round)
	}
	return t.service.routeRound(ctx, round, t.abandonAt, t.targets)
}

// readLocally serves a round of Gets from this node's replicas. It never forwards them, because the driver's
// fallback is cheaper: it needs only one operation per partition.
func (t *drivenTransaction) readLocally(round []replica.Operation) []routing.Decision {
	backend := t.service.Backend
	verdicts := slices.Repeat([]routing.Decision{notSent}, len(round))
	if m := backend.Map(); m == nil || m.BlocksClients() {
		return verdicts
	}

	for i := range round {
		resp, isServed := backend.Read(&round[i])
		if !isServed {
			break
		}
		verdicts[i] = routing.Decision{Step: routing.Finish, Verdict: routing.Responded, Response: resp}
		if t.targets != nil {
			t.targets[round[i].Partition] = backend.Self()
		}
	}
	return verdicts
}

// announceRound records whether the next round may commit, and reports whether the handler still waits.
func (t *drivenTransaction) announceRound(next replica.Action) (isAwaited bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mayCommit = next == replica.Decide && !t.op.Transaction.IsReadOnly()
	return !t.isAbandoned
}

// abandon prevents any further Decide, and returns what is known of the outcome (X6).
func (t *drivenTransaction) abandon() routing.Decision {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isAbandoned = true
	verdict := notSent
	if t.mayCommit {
		verdict.Verdict = routing.OutcomeUnknown
	}
	return verdict
}

// refineReason replaces the driver's reason for a failure if this node knows a more specific one.
func (t *drivenTransaction) refineReason(r *twophase.Result) {
	d := &r.Decision
	if d.Reason == routing.Abandoned && t.service.Backend.Now() >= t.abandonAt {
		d.Reason = routing.NoResponse
	}
	if t.hasLostToCompetitors(d, r.Tries) {
		d.Reason = routing.Contended
	}
}

// publish passes the result to the handler.
func (t *drivenTransaction) publish(r twophase.Result) {
	t.refineReason(&r)

	resp := &r.Decision.Response
	// The partitions report only the sizes of omitted values, whereas MaxValueSize limits the whole encoded result.
	if resp.OmittedSize > 0 {
		longestBranch := max(len(t.op.Transaction.Then), len(t.op.Transaction.Else))
		resp.OmittedSize += resultOverhead * (1 + longestBranch)
	}
	resp.OmitLongValue(t.op.MaxValueSize)

	if !t.op.Action.BeginsTurn() { // a request for a turn only precedes the client's transaction
		t.service.Metrics.countTransaction(&r)
	}
	t.result = r
	close(t.done)
}

// hasLostToCompetitors reports whether the transaction has timed out in a queue, which suggests too many competitors.
// It returns false while any partition is down, because the transaction ahead may be waiting for that partition.
func (t *drivenTransaction) hasLostToCompetitors(d *routing.Decision, tries int) bool {
	hasTimedOut := d.Verdict == routing.Unavailable && d.Reason != routing.Abandoned
	// A primary reports NotReady if the deadline falls between the locks of two competitors. A try after a conflict
	// queues for its locks, and may get them too late for any reason to be reported.
	hasWaited := t.isLate || tries > 1 || d.Reason == routing.KeyLocked || d.Reason == routing.NotReady
	if !hasTimedOut || !hasWaited {
		return false
	}

	node := t.service.driverNode()
	m := node.Map()
	isDown := func(c partition.Configuration) bool { return !twophase.AcceptsWrites(node, &c) }
	return m != nil && !slices.ContainsFunc(m.Partitions, isDown)
}

// Blame returns the detail of an operation's failure. For a transaction across partitions, it adds the partition
// that has caused the failure.
func (o *Forwarded) Blame(detail string) string {
	if o.driven == nil || o.Decision.Reason == routing.Abandoned {
		return detail
	}
	return o.Op.Partition.String() + ": " + detail
}

// failure applies Blame to the detail of an Error.
func (o *Forwarded) failure(e *Error) *Error {
	if o.driven == nil {
		return e
	}
	return &Error{e.Kind, o.Blame(e.Detail)}
}
