package gateway

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Call is a request of a client that speaks another protocol than HTTP. It takes the same way through routing,
// counts in the same metrics, and fails with the status that HTTP would have. The caller judges rights. A Call is
// immutable.
type Call struct {
	gateway  *Gateway
	ctx      context.Context
	from     string
	timeout  time.Duration
	deadline replica.Time
}

// Result is the result of an operation of a Call.
type Result struct {
	Answer  replica.Answer     // is set if Failure is nil; a missing key or a failed condition is an answer too
	Failure *httpguard.Refusal // has the status 429, 503, 504 or 507
}

// Backend returns the node behind the gateway.
func (g *Gateway) Backend() Backend { return g.backend }

// Limits returns the limits for clients.
func (g *Gateway) Limits() Limits { return g.limits }

// NewCall begins a request of the client at an address. All methods of the call return within the timeout, counted
// from now, or when ctx ends.
func (g *Gateway) NewCall(ctx context.Context, from string, timeout time.Duration) Call {
	return Call{gateway: g, ctx: ctx, from: from, timeout: timeout, deadline: g.backend.Now().Add(timeout)}
}

// TimeLeft returns the time until the call's deadline. A little later, the call abandons operations without an answer.
func (c *Call) TimeLeft() time.Duration {
	return c.deadline.Sub(c.gateway.backend.Now()) - c.answerTime()
}

// answerTime is the part of the timeout that is left for the primary's answer to an operation that has timed out.
func (c *Call) answerTime() time.Duration { return min(c.timeout/16, routing.DeadlineGrace) }

func (c *Call) context() (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.ctx, c.deadline.Sub(c.gateway.backend.Now()))
}

// Map returns the newest map, if the cluster serves clients. It waits for the node's first map.
func (c *Call) Map() (*partition.Map, *httpguard.Refusal) {
	m, p := c.servingMap()
	return m, p.failure()
}

func (c *Call) servingMap() (*partition.Map, *problem) {
	if backend := c.gateway.backend; backend.Map() == nil && backend.Fenced() == nil {
		ctx, cancel := c.context()
		defer cancel()
		_ = backend.WaitMap(ctx, 0) // a map may arrive in the same moment as an error
	}
	m, p := c.gateway.placedMap()
	if p == nil && m.Restore.IsRunning() {
		return nil, restoring
	}
	return m, p
}

// Do runs operations side by side, each for itself, and sets their results. It sets the partitions and the
// deadlines of the operations. The node may keep their keys and values.
func (c *Call) Do(ops []replica.Operation, results []Result) {
	began := time.Now()
	running := Reservation{budget: &c.gateway.runningOperations}
	defer running.Release()
	m, p := c.servingMap()
	if p == nil && len(ops) > 1 && !running.Grow(c.ctx, len(ops), c.TimeLeft()) {
		p = overloaded
	}
	if p == nil {
		c.run(len(m.Partitions), ops, results)
	}
	took := time.Since(began).Seconds()
	for i := range ops {
		if p != nil {
			results[i] = Result{Failure: p.failure()}
		}
		if results[i].Answer.OmittedSize == 0 || ops[i].MaxValueSize == SizeOnly { // otherwise the operation comes again
			c.count(kindOf(&ops[i]), results[i].outcome(), took)
		}
	}
}

// SizeOnly is the MaxValueSize of a read that needs no value.
const SizeOnly = 1

// run answers reads from this node's replicas if possible, and forwards the other operations.
func (c *Call) run(partitions int, ops []replica.Operation, results []Result) {
	g := c.gateway
	sent := make([]int, 0, 16)
	for i := range ops {
		op := &ops[i]
		op.Partition = partition.Of(firstKey(op), partitions)
		op.Deadline = c.deadline.Add(-c.answerTime())
		if op.Action == replica.Get {
			if a, ok := g.backend.Read(op); ok {
				results[i] = Result{Answer: a}
				c.countServed(op, &a, routeLocal, partitions)
				continue
			}
		}
		sent = append(sent, i)
	}
	if len(sent) == 0 {
		return
	}
	f := g.acquireForwarder(0)
	defer f.finish()
	f.operations = slices.Grow(f.operations, len(sent))
	for _, i := range sent {
		f.add(ops[i])
	}
	ctx, cancel := c.context()
	defer cancel()
	f.run(ctx, g.backend.Now())
	for n, i := range sent {
		o := &f.operations[n]
		if results[i] = c.result(o); results[i].Failure == nil {
			c.countServed(&ops[i], &results[i].Answer, g.routeOf(o), partitions)
		}
		g.countRetries(o)
	}
}

func (c *Call) result(o *forwarded) Result {
	switch d := &o.decision; {
	case d.Verdict == routing.OutcomeUnknown:
		return Result{Failure: outcomeUnknown.failure()}
	case d.Verdict != routing.Answered:
		if d.Reason == routing.Abandoned && c.TimeLeft() <= 0 {
			d.Reason = routing.NoAnswer
		}
		return Result{Failure: unavailable.with(c.gateway.unavailableReason(o, c.timeout)).failure()}
	case d.Answer.Outcome == replica.Overloaded, d.Answer.Outcome == replica.DiskFull:
		return Result{Failure: answerProblem(&d.Answer).failure()}
	default:
		return Result{Answer: d.Answer}
	}
}

// List returns a page of the keys of some partitions. The memory of the page is reserved in memory.
func (c *Call) List(q listing.Query, partitions []partition.ID, memory *Reservation) (page listing.Page, failure *httpguard.Refusal) {
	q.MaxBytes = maxNodePage
	failure = c.query(func(ctx context.Context) (err error) {
		page, err = listing.GatherFrom(ctx, c.gateway.backend, &q, partitions, func(bytes int) bool {
			memory.Shrink(bytes)
			return memory.Grow(ctx, bytes, memoryTimeout)
		})
		return err
	})
	return page, failure
}

// Count returns the number of keys in some partitions.
func (c *Call) Count(partitions []partition.ID) (keys int64, failure *httpguard.Refusal) {
	failure = c.query(func(ctx context.Context) (err error) {
		keys, err = listing.Count(ctx, c.gateway.backend, partitions)
		return err
	})
	return keys, failure
}

// query runs a read of many partitions.
func (c *Call) query(read func(context.Context) error) *httpguard.Refusal {
	began := time.Now()
	_, p := c.servingMap()
	if p == nil {
		ctx, cancel := c.context()
		defer cancel()
		p = listProblem(read(ctx))
	}
	r := Result{Failure: p.failure()}
	c.count(kindList, r.outcome(), time.Since(began).Seconds())
	return r.Failure
}

// listProblem returns the problem for an error of package listing, or nil.
func listProblem(err error) *problem {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, listing.ErrNoMemory):
		return overloaded
	}
	return unavailable.with(err.Error())
}

func (c *Call) count(kind requestKind, o outcome, seconds float64) {
	c.gateway.metrics.requests[kind][o].Inc()
	c.gateway.metrics.duration[kind].Observe(seconds)
}

// countServed counts an operation that got an answer, also for the load of its key.
func (c *Call) countServed(op *replica.Operation, a *replica.Answer, route servedRoute, partitions int) {
	c.gateway.metrics.served[route].Inc()
	activity.Count(c.gateway.activity, firstKey(op), activity.Operation{
		Partition: op.Partition, Partitions: partitions, IsRead: isRead(op), ValueBytes: len(op.Value) + len(a.Value), From: c.from,
	})
}

func (r *Result) outcome() outcome {
	switch {
	case r.Failure != nil:
		return outcomeOf(r.Failure.Status)
	case r.Answer.Outcome == replica.NotFound:
		return outcomeNotFound
	case r.Answer.Outcome == replica.PreconditionFailed:
		return outcomePrecondition
	}
	return outcomeOK
}

func kindOf(op *replica.Operation) requestKind {
	if op.Transaction != nil && op.Transaction.IsReadOnly() {
		return kindReadTransaction
	}
	return [...]requestKind{replica.Get: kindGet, replica.Put: kindPut, replica.Delete: kindDelete, replica.Touch: kindPatch, replica.Transact: kindTransaction}[op.Action]
}

// firstKey returns the key of an operation. The first operation of a transaction stands for all.
func firstKey(op *replica.Operation) []byte {
	if op.Transaction != nil {
		return op.Transaction.Then[0].Key
	}
	return op.Key
}

// failure returns the problem for a Call, or nil if p is nil.
func (p *problem) failure() *httpguard.Refusal {
	if p == nil {
		return nil
	}
	return new(p.refusal())
}
