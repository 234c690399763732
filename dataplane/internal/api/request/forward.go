package request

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
	// atOnce is before every other time, and never is after every other time.
	atOnce = replica.Time(math.MinInt64)
	never  = replica.Time(math.MaxInt64)
	// noMapAwaited is Forwarder.mapVersion while no operation waits for a map.
	noMapAwaited = math.MaxUint64
	// MapCheckInterval is how often a forwarder looks for a newer map while it also waits for responses.
	MapCheckInterval = 20 * time.Millisecond
	// maxPooledOperations limits the capacity of a pooled forwarder. A typical pipeline fits, a large batch does not.
	maxPooledOperations = 40
)

// Forwarder sends the operations of a client request to the nodes that package routing chooses. It retries until each
// operation has a verdict: a replica has responded, the partition is unavailable, or the outcome is unknown. The
// goroutine of the request's handler runs all operations, because one for each would cost 3 µs and several KiB.
//
// Run alternates between step and wait. step asks routing what each operation does next: send an attempt, wait for a
// response, wait for a newer map, or finish. The backend reports the end of each attempt through addEnd, from any
// goroutine, and the next step passes it on to routing.
//
// A forwarder goes back to the service's pool when no attempt can call back any more.
type Forwarder struct {
	Operations []Forwarded
	Tracer     Tracer // nil unless the client asked for a trace
	Restore    string // the ID of the restore that sends the operations, or ""
	KeyBuffer  []byte // space for the key of a read, which is reused with the forwarder

	service *Service
	timer   *time.Timer

	abandonAt  replica.Time // when Run gives up; a context with a timeout would need a second timer
	pending    int          // the number of operations without a verdict
	wakeAt     replica.Time // no operation is due before this time
	mapVersion uint64       // the lowest map version seen by an operation that waits for a newer one, or noMapAwaited
	isSending  bool         // a call of Backend.Send has not returned

	// refs counts the users of the request's body: the handler, the attempts that have not ended, and the drivers of
	// transactions. The last of them releases the body's memory.
	refs     atomic.Int32
	reserved atomic.Int64 // the body's share of RequestMemory, in bytes

	wake      chan struct{} // signals that results may be available
	takenEnds []attemptEnd  // the ends that the handler is processing; takeEnds swaps this list with ends

	mu          sync.Mutex
	ends        []attemptEnd // the ends that the backend has reported since takeEnds
	awaitedEnds int          // the length of ends at which the handler wakes; zero while it is not waiting
}

// Tracer observes the attempts of a Forwarder.
type Tracer interface {
	// StartAttempt is called before an attempt is sent to a node.
	StartAttempt(to partition.NodeID, c *partition.Configuration)
	// EndAttemptWait is called after each wait for an attempt.
	EndAttemptWait()
	// EndTransaction is called instead of the other two for a transaction across partitions. targets maps each
	// partition to the node that received its last attempt. tries is zero if the transaction took no locks.
	EndTransaction(targets map[partition.ID]partition.NodeID, tries int)
}

// Forwarded is an operation with the state of its attempts.
type Forwarded struct {
	Op       replica.Operation
	Decision routing.Decision // the latest decision, which contains the verdict after Run

	request routing.Request
	isOpen  bool             // the operation's request ID is still open
	attempt int              // the number of the latest attempt; the results of earlier ones are ignored
	target  partition.NodeID // the node to which the latest attempt was sent

	driven *drivenTransaction // nil unless the operation is a transaction across partitions
}

func (o *Forwarded) hasVerdict() bool { return o.Decision.Step == routing.Finish }

// attemptEnd is the result of one attempt at one operation.
type attemptEnd struct {
	index    int              // the index in Forwarder.Operations
	attempt  int              // the value of Forwarded.attempt when the attempt was sent
	response replica.Response // valid if delivery is Replied
	delivery routing.Delivery
}

// isFinal guesses whether the operation needs no further attempt. Routing makes the real decision, so a wrong guess
// only delays a retry until the operation is due.
func (e *attemptEnd) isFinal() bool {
	switch e.response.Outcome {
	case replica.Done, replica.Found, replica.NotFound, replica.PreconditionFailed, replica.Decided, replica.Voted:
		return e.delivery == routing.Replied && e.attempt == 1
	default:
		return false
	}
}

func newForwarder(s *Service) *Forwarder {
	f := &Forwarder{service: s, timer: time.NewTimer(time.Hour), wake: make(chan struct{}, 1)}
	f.timer.Stop() // wait sets the real duration
	return f
}

// NoBody is the argument of AcquireForwarder for a request that has reserved no memory for a body.
const NoBody = 0

// AcquireForwarder returns an empty forwarder, which takes over the duty to release the reserved bytes of
// RequestMemory. The caller must call Finish.
func (s *Service) AcquireForwarder(reserved int64) *Forwarder {
	f := s.forwarders.Get().(*Forwarder)
	f.reserved.Store(reserved)
	f.refs.Store(1)
	f.abandonAt = never
	return f
}

// Add adds an operation. The result is valid until the next call.
func (f *Forwarder) Add(op replica.Operation) *Forwarded {
	o := f.AddEmpty()
	o.Op = op
	return o
}

// AddEmpty is Add for a caller that fills the operation in place.
func (f *Forwarder) AddEmpty() *Forwarded {
	f.Operations = append(f.Operations, Forwarded{})
	return &f.Operations[len(f.Operations)-1]
}

// Finish releases the handler's reference. After a panic, it also releases what Run has left.
func (f *Forwarder) Finish() {
	for i := range f.Operations {
		f.closeRequest(&f.Operations[i])
	}
	if f.isSending { // Backend.Send has panicked, so the backend may never end this attempt
		f.service.RequestMemory.Release(f.reserved.Swap(0))
	}
	f.unref()
}

// unref drops a reference. The last one releases the body's memory, and returns the forwarder to the pool.
func (f *Forwarder) unref() {
	if f.refs.Add(-1) > 0 {
		return
	}
	f.service.RequestMemory.Release(f.reserved.Load())

	// isSending remains set only if Backend.Send has panicked, after which the forwarder is not safe to reuse.
	if cap(f.Operations) > maxPooledOperations || f.isSending {
		return
	}

	clear(f.Operations)
	clear(f.ends)
	clear(f.takenEnds)
	f.Operations = f.Operations[:0]
	f.ends = f.ends[:0]
	f.Tracer = nil
	f.Restore = ""
	f.service.forwarders.Put(f)
}

// Run makes attempts until each operation reaches a verdict. Each call assigns new request IDs to the writes.
// If a transaction spans several partitions, Run sets its Op.Partition to the partition that decided it, or to the one
// that caused the failure.
func (f *Forwarder) Run(ctx context.Context, now replica.Time) {
	f.pending = 0
	for i := range f.Operations {
		o := &f.Operations[i]
		o.driven = nil
		maySpanPartitions := o.Op.Action == replica.Transact || o.Op.Action.IsTurn()
		if maySpanPartitions && f.startDriver(ctx, o) {
			continue
		}

		f.pending++
		f.openRequest(o)
	}

	f.makeAttempts(ctx, now)
	for i := range f.Operations {
		if o := &f.Operations[i]; o.driven != nil {
			f.awaitDriver(ctx, o)
		}
	}
}

// openRequest prepares an operation for its first attempt. A write receives a request ID, which closeRequest releases.
func (f *Forwarder) openRequest(o *Forwarded) {
	action := replica.Get // a read-only transaction is routed like any other read
	if !IsRead(&o.Op) {
		action = o.Op.Action
		o.isOpen = true
		o.Op.Request, o.Op.LowestOpen = f.service.Backend.OpenRequest()
	}
	o.request.Reset(o.Op.Partition, action, o.Op.Deadline)
	o.Decision = routing.Decision{}
}

// makeAttempts returns when each operation has a verdict, except for transactions across partitions, whose drivers make
// their own attempts. It gives up early if the node is fenced, because a node that another incarnation has replaced
// must not serve requests.
func (f *Forwarder) makeAttempts(ctx context.Context, now replica.Time) {
	backend := f.service.Backend
	f.wakeAt = atOnce
	for backend.Fenced() == nil {
		f.step(now)
		if f.pending == 0 {
			return
		}

		f.wait(ctx, now)
		now = backend.Now()
		if ctx.Err() != nil || now >= f.abandonAt {
			break
		}
	}
	f.abandon(now)
}

// abandon gives each unfinished operation a verdict based on what is known so far.
func (f *Forwarder) abandon(now replica.Time) {
	f.takeEnds(now)
	for i := range f.Operations {
		if o := &f.Operations[i]; !o.hasVerdict() {
			o.Decision = o.request.Abandon(now)
			f.closeRequest(o)
		}
	}
}

// IsRead reports whether an operation cannot change anything.
func IsRead(op *replica.Operation) bool {
	if op.Action == replica.Transact {
		return op.Transaction.IsReadOnly()
	}
	return op.Action == replica.Get || op.Action.IsTurn()
}

// wait waits until all attempts have ended, an operation may need a retry or is due, or ctx is done.
func (f *Forwarder) wait(ctx context.Context, now replica.Time) {
	timeout := min(f.wakeAt, f.abandonAt).Sub(now)
	if !f.hasAttemptInFlight() {
		f.waitMap(ctx, timeout)
		return
	}
	if f.mapVersion != noMapAwaited {
		timeout = min(timeout, MapCheckInterval)
	}

	// addEnd signals when the last attempt ends. If that has happened already, the signal must come from here.
	f.mu.Lock()
	f.awaitedEnds = f.pending
	if len(f.ends) >= f.awaitedEnds {
		f.signal()
	}
	f.mu.Unlock()

	f.timer.Reset(timeout)
	select {
	case <-f.wake:
	case <-f.timer.C:
	case <-ctx.Done():
	}
	f.timer.Stop()

	if f.Tracer != nil {
		f.Tracer.EndAttemptWait()
	}
}

func (f *Forwarder) hasAttemptInFlight() bool {
	for i := range f.Operations {
		if step := f.Operations[i].Decision.Step; step == routing.Send || step == routing.WaitForResponse {
			return true
		}
	}
	return false
}

// waitMap waits for a newer map, until the timeout or until ctx is done.
func (f *Forwarder) waitMap(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := f.service.Backend.WaitMap(ctx, f.mapVersion)
	if err != nil && f.service.Backend.Fenced() == nil {
		<-ctx.Done() // the node receives no maps now; without this wait, Run would spin
	}
	f.wakeAt = atOnce
}

// step takes the next steps of the operations whose attempts have ended, or that are due.
func (f *Forwarder) step(now replica.Time) {
	f.takeEnds(now)
	if now >= f.wakeAt || f.hasNewerMap() {
		f.advanceAll(now)
		return
	}
	for i := range f.takenEnds {
		f.advance(now, f.takenEnds[i].index)
	}
}

// takeEnds gives the results of the attempts that have ended to their operations.
func (f *Forwarder) takeEnds(now replica.Time) {
	clear(f.takenEnds)
	f.takenEnds = f.takenEnds[:0]
	f.mu.Lock()
	f.takenEnds, f.ends = f.ends, f.takenEnds
	f.awaitedEnds = 0
	f.mu.Unlock()

	for i := range f.takenEnds {
		end := &f.takenEnds[i]
		switch o := &f.Operations[end.index]; {
		case o.attempt != end.attempt: // a later attempt has superseded this one
		case end.delivery == routing.Replied:
			o.request.Responded(now, end.response)
		default:
			maybeSent := end.delivery != routing.NeverSent
			o.request.Failed(now, maybeSent)
		}
	}
}

// hasNewerMap reports whether a map has arrived that an operation waits for.
func (f *Forwarder) hasNewerMap() bool {
	if f.mapVersion == noMapAwaited {
		return false
	}
	m := f.service.Backend.Map()
	return m != nil && m.Version > f.mapVersion
}

// advanceAll takes the next step of each operation.
func (f *Forwarder) advanceAll(now replica.Time) {
	f.wakeAt = never
	f.mapVersion = noMapAwaited
	for i := range f.Operations {
		f.advance(now, i)
	}
}

// advance takes the next step of an operation, unless the operation has a verdict.
func (f *Forwarder) advance(now replica.Time, index int) {
	o := &f.Operations[index]
	if o.hasVerdict() {
		return
	}

	// A restore does not stop the operations that end a transaction, because keys would stay locked (X7).
	m := f.service.Backend.Map()
	if m != nil && !m.Admits(f.Restore) && !o.Op.Action.EndsTransaction() {
		o.Decision = o.request.Abandon(now) // a restore has begun or ended since the request arrived
	} else {
		o.Decision = o.request.Next(now, m)
	}

	switch d := &o.Decision; d.Step {
	case routing.Send:
		if f.Tracer != nil {
			f.Tracer.StartAttempt(d.To, &m.Partitions[o.Op.Partition])
		}
		o.Op.SetClusterVersion(m.ClusterVersion)
		f.send(index)
	case routing.WaitForMap:
		f.mapVersion = min(f.mapVersion, d.MapVersion)
	case routing.WaitForResponse: // only wakeAt changes
	case routing.Finish:
		f.pending--
		f.closeRequest(o)
		return
	}
	f.wakeAt = min(f.wakeAt, o.Decision.Until)
}

// send starts an attempt. The operation's earlier attempts no longer count.
func (f *Forwarder) send(index int) {
	o := &f.Operations[index]
	o.attempt++
	o.Op.Epoch = o.Decision.Epoch
	o.Op.Attempt = o.Decision.Attempt
	o.target = o.Decision.To
	if o.Op.HasExpiresAt() {
		o.Op.UpdateTTLs(time.Now())
	}

	attempt := o.attempt
	f.refs.Add(1)
	f.isSending = true
	f.service.Backend.Send(o.target, o.Op, func(resp replica.Response, d routing.Delivery) {
		f.addEnd(&attemptEnd{index: index, attempt: attempt, response: resp, delivery: d})
		f.unref()
	})
	f.isSending = false
}

// addEnd passes the end of an attempt to the handler. The handler responds only when all operations have a verdict, so
// a pipeline without retries wakes it once.
func (f *Forwarder) addEnd(end *attemptEnd) {
	f.mu.Lock()
	f.ends = append(f.ends, *end)
	isLast := len(f.ends) == f.awaitedEnds
	f.mu.Unlock()
	if isLast || !end.isFinal() {
		f.signal()
	}
}

func (f *Forwarder) signal() {
	select {
	case f.wake <- struct{}{}:
	default: // a signal is already pending
	}
}

// closeRequest declares that no more attempts will be made with the operation's request ID.
func (f *Forwarder) closeRequest(o *Forwarded) {
	if o.isOpen {
		o.isOpen = false
		f.service.Backend.CloseRequest(o.Op.Request)
	}
}

// RouteOf reports whether this node or another one received the last attempt at an operation.
func (s *Service) RouteOf(o *Forwarded) Route {
	if o.target == s.Backend.Self() {
		return RoutePrimary
	}
	return RouteForwarded
}
