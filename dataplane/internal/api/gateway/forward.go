package gateway

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// atOnce is before, and never is after every other time.
	atOnce, never = replica.Time(math.MinInt64), replica.Time(math.MaxInt64)
	// noMapAwaited is forwarder.mapVersion while no operation waits for a map.
	noMapAwaited = math.MaxUint64
	// mapCheckInterval is how often a forwarder looks for a newer map while it also waits for answers.
	mapCheckInterval = 20 * time.Millisecond
)

// forwarder sends the operations of a client request to the nodes that routing chooses, until each has a
// verdict. The handler's goroutine drives all operations: a goroutine for each would take 3 µs and some KiB.
//
// A forwarder goes back to the gateway's pool when no attempt can call back any more.
type forwarder struct {
	gateway    *Gateway
	operations []forwarded
	trace      *trace // is nil unless the client asked for one
	keyBuffer  []byte // holds the key of a read
	timer      *time.Timer
	restore    string // is the ID of the restore that sends the operations, or ""

	pending    int          // this many operations have no verdict
	wakeAt     replica.Time // no operation is due before this time
	mapVersion uint64       // the operations that wait for a newer map have seen this version
	isSending  bool         // a call of Backend.Send has not returned

	// refs counts the handler and the attempts that have not ended: the backend may still use the
	// request's body. The last of them releases the body's memory.
	refs     atomic.Int32
	reserved atomic.Int64 // the body holds these bytes of requestMemory

	wake  chan struct{} // has a token if there may be results
	taken []attemptEnd  // takeEnds swaps this list with ends
	mu    sync.Mutex
	ends  []attemptEnd
}

// forwarded is an operation with the state of its attempts.
type forwarded struct {
	op       replica.Operation
	request  routing.Request
	decision routing.Decision // is the latest decision; after run, it has the verdict
	isOpen   bool             // the operation has a request ID that is open
	attempt  int              // is the number of the latest attempt; the ends of earlier ones are ignored
	target   partition.NodeID // the latest attempt went to this node
}

// attemptResult is how an attempt ended.
type attemptResult struct {
	answer   replica.Answer // is valid if delivery is Replied
	delivery routing.Delivery
}

// attemptEnd is the result of one attempt at one operation.
type attemptEnd struct {
	index, attempt int
	attemptResult
}

func newForwarder(g *Gateway) *forwarder {
	f := &forwarder{gateway: g, timer: time.NewTimer(time.Hour), wake: make(chan struct{}, 1)}
	f.timer.Stop()
	return f
}

// acquireForwarder returns a forwarder without operations. The forwarder releases the reserved bytes of
// requestMemory. Call finish at the end.
func (g *Gateway) acquireForwarder(reserved int64) *forwarder {
	f := g.forwarders.Get().(*forwarder)
	f.reserved.Store(reserved)
	f.refs.Store(1)
	return f
}

// add adds an operation. The result is valid until the next call.
func (f *forwarder) add(op replica.Operation) *forwarded {
	o := f.addEmpty()
	o.op = op
	return o
}

// addEmpty is add for a caller that fills the operation in place.
func (f *forwarder) addEmpty() *forwarded {
	f.operations = append(f.operations, forwarded{})
	return &f.operations[len(f.operations)-1]
}

// finish releases the handler's reference. After a panic, it also releases what run has left.
func (f *forwarder) finish() {
	for i := range f.operations {
		f.closeRequest(&f.operations[i])
	}
	if f.isSending { // the backend may never end this attempt
		f.gateway.requestMemory.release(f.reserved.Swap(0))
	}
	f.unref()
}

func (f *forwarder) unref() {
	if f.refs.Add(-1) > 0 {
		return
	}
	f.gateway.requestMemory.release(f.reserved.Load())
	if cap(f.operations) > 1 || f.isSending { // the pool must not keep the lists of a batch
		return
	}
	clear(f.operations)
	clear(f.ends)
	clear(f.taken)
	f.operations = f.operations[:0]
	f.ends = f.ends[:0]
	f.trace = nil
	f.restore = ""
	f.gateway.forwarders.Put(f)
}

// run makes attempts until each operation has a verdict. Each call gives the writes new request IDs.
func (f *forwarder) run(ctx context.Context, now replica.Time) {
	backend := f.gateway.backend
	for i := range f.operations {
		o := &f.operations[i]
		action := replica.Get
		if !isRead(&o.op) {
			action = o.op.Action
			o.isOpen = true
			o.op.Request, o.op.LowestOpen = backend.OpenRequest()
		}
		o.request.Reset(o.op.Partition, action, o.op.Deadline)
		o.decision = routing.Decision{}
	}
	f.pending = len(f.operations)
	for f.wakeAt = atOnce; backend.Fenced() == nil; {
		f.step(now)
		if f.pending == 0 {
			return
		}
		f.wait(ctx, now)
		now = backend.Now()
		if ctx.Err() != nil {
			break
		}
	}
	f.abandon(now)
}

// abandon ends the operations that have no verdict, with what is known of them.
func (f *forwarder) abandon(now replica.Time) {
	f.takeEnds(now)
	for i := range f.operations {
		if o := &f.operations[i]; o.decision.Step != routing.Finish {
			o.decision = o.request.Abandon(now)
			f.closeRequest(o)
		}
	}
}

// isRead reports whether an operation cannot change anything.
func isRead(op *replica.Operation) bool {
	return op.Action == replica.Get || (op.Transaction != nil && op.Transaction.IsReadOnly())
}

// wait waits until an attempt ends, an operation is due, or ctx ends.
func (f *forwarder) wait(ctx context.Context, now replica.Time) {
	if !f.hasAttemptInFlight() {
		f.waitMap(ctx, f.wakeAt.Sub(now))
		return
	}
	timeout := f.wakeAt.Sub(now)
	if f.mapVersion != noMapAwaited {
		timeout = min(timeout, mapCheckInterval)
	}
	f.timer.Reset(timeout)
	select {
	case <-f.wake:
	case <-f.timer.C:
	case <-ctx.Done():
	}
	f.timer.Stop()
	f.trace.endPhase(phaseAttempt)
}

func (f *forwarder) hasAttemptInFlight() bool {
	for i := range f.operations {
		if step := f.operations[i].decision.Step; step == routing.Send || step == routing.WaitForAnswer {
			return true
		}
	}
	return false
}

// waitMap waits for a newer map, until the timeout or the end of ctx.
func (f *forwarder) waitMap(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if f.gateway.backend.WaitMap(ctx, f.mapVersion) != nil && f.gateway.backend.Fenced() == nil {
		<-ctx.Done() // the node receives no maps now; without this wait, run would spin
	}
	f.wakeAt = atOnce
}

// step takes the next steps of the operations whose attempts have ended, or that are due.
func (f *forwarder) step(now replica.Time) {
	f.takeEnds(now)
	if now >= f.wakeAt || f.hasNewerMap() {
		f.advanceAll(now)
		return
	}
	for i := range f.taken {
		f.advance(now, f.taken[i].index)
	}
}

// takeEnds gives the results of the attempts that have ended to their operations.
func (f *forwarder) takeEnds(now replica.Time) {
	clear(f.taken)
	f.mu.Lock()
	f.taken, f.ends = f.ends, f.taken[:0]
	f.mu.Unlock()
	for i := range f.taken {
		end := &f.taken[i]
		switch o := &f.operations[end.index]; {
		case o.attempt != end.attempt:
		case end.delivery == routing.Replied:
			o.request.Answered(now, end.answer)
		default:
			o.request.Failed(now, end.delivery != routing.NeverSent)
		}
	}
}

// hasNewerMap reports whether a map has arrived that an operation waits for.
func (f *forwarder) hasNewerMap() bool {
	if f.mapVersion == noMapAwaited {
		return false
	}
	m := f.gateway.backend.Map()
	return m != nil && m.Version > f.mapVersion
}

// advanceAll takes the next step of each operation.
func (f *forwarder) advanceAll(now replica.Time) {
	f.wakeAt = never
	f.mapVersion = noMapAwaited
	for i := range f.operations {
		f.advance(now, i)
	}
}

// advance takes the next step of an operation, unless the operation has a verdict.
func (f *forwarder) advance(now replica.Time, index int) {
	o := &f.operations[index]
	if o.decision.Step == routing.Finish {
		return
	}
	m := f.gateway.backend.Map()
	if m != nil && !m.Restore.Admits(f.restore) {
		o.decision = o.request.Abandon(now) // a restore has begun or ended since the request arrived
	} else {
		o.decision = o.request.Next(now, m)
	}
	switch d := &o.decision; d.Step {
	case routing.Send:
		f.trace.startAttempt(d.To, &m.Partitions[o.op.Partition])
		f.send(index)
	case routing.WaitForMap:
		f.mapVersion = min(f.mapVersion, d.MapVersion)
	case routing.WaitForAnswer:
	case routing.Finish:
		f.pending--
		f.closeRequest(o)
		return
	}
	f.wakeAt = min(f.wakeAt, o.decision.Until)
}

// send starts an attempt. The operation's earlier attempts count no more.
func (f *forwarder) send(index int) {
	o := &f.operations[index]
	o.attempt++
	o.op.Epoch = o.decision.Epoch
	o.op.Attempt = o.decision.Attempt
	o.target = o.decision.To
	attempt := o.attempt
	f.refs.Add(1)
	f.isSending = true
	f.gateway.backend.Send(o.target, o.op, func(a replica.Answer, d routing.Delivery) {
		f.mu.Lock()
		f.ends = append(f.ends, attemptEnd{index, attempt, attemptResult{a, d}})
		f.mu.Unlock()
		select {
		case f.wake <- struct{}{}:
		default: // the channel has a token already
		}
		f.unref()
	})
	f.isSending = false
}

// closeRequest says that an operation gets no more attempts with its request ID.
func (f *forwarder) closeRequest(o *forwarded) {
	if o.isOpen {
		o.isOpen = false
		f.gateway.backend.CloseRequest(o.op.Request)
	}
}

// routeOf says which node got the last attempt at an operation.
func (g *Gateway) routeOf(o *forwarded) servedRoute {
	if o.target == g.backend.Self() {
		return routePrimary
	}
	return routeForwarded
}

func (g *Gateway) countRetries(o *forwarded) {
	if n := o.request.Attempts(); n > 1 {
		g.metrics.retries.Add(float64(n - 1))
	}
}
