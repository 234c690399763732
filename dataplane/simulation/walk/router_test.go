package walk

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/twophase"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// router is the request layer of a process: it runs drivers, and routes their operations. It implements twophase.Node.
type router struct {
	n       *node
	current *partition.Map
	open    []*route // the list is sorted by request ID
}

// route is an operation that has no verdict yet.
type route struct {
	routing.Request
	op   replica.Operation
	done func(routing.Decision)
}

// Self often names a node without replicas. All three have every replica, so few reads would use Inspect otherwise.
func (r *router) Self() partition.NodeID {
	return pick(r.n.w, []partition.NodeID{r.n.self.Node, "elsewhere"})
}

func (r *router) Now() replica.Time   { return r.n.now }
func (r *router) Map() *partition.Map { return r.current }

func (r *router) Reaches(id partition.NodeID) bool {
	return r.n.cutFrom != r.n.w.node(id) || r.n.w.IntN(2) == 0
} // it may not know yet

// HotKey chooses any key. Only the transactions of commitsAt have all keys. They must not wait for a tick.
func (r *router) HotKey(t *transaction.Transaction) []byte {
	if len(t.Then) == len(r.n.w.keys) || r.n.w.IntN(2) == 0 {
		return nil
	}
	return pick(r.n.w, slices.Collect(t.Keys))
}

func (r *router) IsWide(int) bool { return r.n.w.IntN(4) == 0 }

func (r *router) NewTransactionID() entry.TransactionID { return entry.TransactionID(r.newRequestID()) }

func (r *router) newRequestID() entry.RequestID {
	self := r.n.self
	return entry.RequestID{Origin: self.Store, Incarnation: self.Incarnation.Number, IncarnationID: self.Incarnation.ID, Counter: r.n.w.newNumber()}
}

// begin sends a client's transaction.
func (r *router) begin(t *clientTransaction) *call {
	w := r.n.w
	w.notef("%s begins %s", r.n, t)
	c := &call{clientTransaction: t, begin: len(w.reference.history) - 1}
	op := replica.Operation{Action: replica.Transact, Transaction: &t.Transaction, Idempotency: t.idempotency, Deadline: r.n.now.Add(t.timeout)}
	if t.Spans(len(w.sets)) {
		r.drive(twophase.Begin(r, len(w.sets), op), c)
	} else {
		op.Partition = partition.Of(t.HomeKey(), len(w.sets))
		r.route(op, c, func(verdict routing.Decision) { w.checkResult(c, verdict) })
	}
	return c
}

func (r *router) recover(o replica.Overdue) {
	r.n.w.notef("%s recovers try %d in %s", r.n, o.Step.ID.Counter, o.Partition)
	r.drive(twophase.Recover(r, o), nil)
}

// drive routes a driver's round. c is nil if no client waits.
func (r *router) drive(d *twophase.Driver, c *call) {
	if c != nil && d.Result() != nil {
		r.n.w.checkResult(c, d.Result().Decision)
		c = nil
	}

	left := len(d.Round())
	if c != nil && left == 0 {
		r.n.w.failf(violation.Internal, "the driver of transaction %d ends without a result", c.number)
	}

	verdicts := make([]routing.Decision, left)
	advance := func() {
		d.Advance(verdicts)
		r.drive(d, c)
	}
	for i, op := range d.Round() {
		if op.Part != nil {
			part, err := transaction.DecodePart(op.Part.Encode())
			if err != nil {
				r.n.w.failf(violation.Internal, "%w", err)
			}
			op.Part = part
			op.Transaction = &part.Transaction
		}

		r.route(op, c, func(verdict routing.Decision) {
			verdicts[i] = verdict
			left--
			if left == 0 {
				r.n.later(driverEvent, advance)
			}
		})
	}
}

func (r *router) route(op replica.Operation, c *call, done func(routing.Decision)) {
	op.Request = r.newRequestID()
	r.n.w.reference.calls[op.Request] = c
	q := &route{op: op, done: done}
	q.Reset(op.Partition, op.Action, op.Deadline)
	r.open = append(r.open, q)
	r.next(q)
}

func (r *router) setMap(m *partition.Map) {
	if r.current == nil || m.Version > r.current.Version {
		r.current = m
		r.poll()
	}
}

// poll continues the operations that wait for a time or a map.
func (r *router) poll() {
	for _, q := range slices.Clone(r.open) {
		r.next(q)
	}
}

func (r *router) next(q *route) {
	switch d := q.Next(r.n.now, r.current); d.Step {
	case routing.Send:
		r.send(q, d)
	case routing.Finish:
		r.open = slices.DeleteFunc(r.open, func(o *route) bool { return o == q })
		q.done(d)
	default:
	}
}

// send sends an attempt. Its time counts from its arrival, however late that is.
func (r *router) send(q *route, d routing.Decision) {
	w := r.n.w
	to := w.sets[q.op.Partition].member(d.To)
	if to.group == nil || to.cutFrom == r.n {
		q.Failed(r.n.now, false)
		return
	}

	op := q.op
	op.Epoch = d.Epoch
	op.Attempt = d.Attempt
	op.LowestOpen = r.open[0].op.Request.Counter
	timeLeft := op.Deadline.Sub(r.n.now)
	attempt := q.Attempts()
	before := to.set.committed
	op.Tag = func(a replica.Response) {
		to.checkStepResponse(&op, &a, before)
		w.later(operationEvent, func() { r.receive(q, attempt, a) })
	}

	deliver := to.bind(func() {
		if !to.dropsInput || to.router == r {
			op.Deadline = to.now.Add(timeLeft)
			to.group.Propose(to.now, op)
		}
	})
	w.later(operationEvent, deliver)
	// Q4 needs a transport that delivers each attempt at a client's write at most once. Only routing duplicates those.
	if op.Action != replica.Decide && op.Action != replica.Transact && !op.Action.IsTurn() {
		w.sentOperations = append(w.sentOperations, deliver)
	}
}

func (r *router) receive(q *route, attempt int, a replica.Response) {
	if r.n.router == r && attempt == q.Attempts() && slices.Contains(r.open, q) {
		q.Responded(r.n.now, a)
		r.next(q)
	}
}
