package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// A primary serves a partition in rounds. In each, it sends one update to all targets, and then stores the update
// itself. The calls that arrive during a round share the next one, so a single caller never waits for others to come.

// A round ends at one of these limits, if admission has not ended it earlier.
const (
	maxRoundCalls = 256
	maxRoundBytes = 1 << 20
)

// call is a request that its primary serves in a round.
type call struct {
	request  *kvRequest
	queuedAt time.Time
	state    callState // guarded by callQueue.mu

	done   chan struct{} // closed once result and err are set
	result Change
	err    error
}

// callState is the progress of a call. Until the call has begun, its caller can withdraw it without any effect.
type callState uint8

const (
	callWaiting   callState = iota
	callTaken               // the call has a round, which may still wait, for example for a handover
	callBegun               // the round may have sent the call's change
	callWithdrawn           // the caller has given up
)

// callQueue contains the calls that wait for a round of one partition.
type callQueue struct {
	mu        sync.Mutex
	waiting   []*call
	isServing bool // a goroutine runs kvReplica.serveRounds
}

// add appends a call. If it returns true, the caller must start the goroutine that serves the queue.
func (q *callQueue) add(c *call) (needsServer bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, c)
	needsServer = !q.isServing
	q.isServing = true
	return needsServer
}

// first returns the oldest call. If it returns nil, the goroutine that serves the queue must end.
func (q *callQueue) first() *call {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.isServing = len(q.waiting) > 0
	if !q.isServing {
		return nil
	}
	return q.waiting[0]
}

// withdraw removes a call, and returns false if the call is already past the given state.
func (q *callQueue) withdraw(c *call, latest callState) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if c.state > latest {
		return false
	}
	c.state = callWithdrawn
	q.waiting = slices.DeleteFunc(q.waiting, func(other *call) bool { return other == c })
	return true
}

// take removes the calls of a round: the first one, the later writes while hasRoom allows them, and the reads of the
// first one's key. Reads of further keys could each add a value of any size. If first was withdrawn, there are none.
func (q *callQueue) take(first *call, maxCalls int, hasRoom func(*Change) bool) (calls []*call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if first.state != callWaiting {
		return nil
	}

	size := 0
	takesWrites := first.request.isWrite()
	q.waiting = slices.DeleteFunc(q.waiting, func(c *call) bool {
		change := &c.request.Change
		var joins bool
		switch {
		case c == first:
			joins = true
		case len(calls) == maxCalls:
		case c.request.isWrite():
			takesWrites = takesWrites && size < maxRoundBytes && hasRoom(change) // no write overtakes another
			joins = takesWrites
		default:
			joins = change.Key == first.request.Change.Key
		}

		if joins {
			c.state = callTaken
			size += len(change.Key) + len(change.Value)
			calls = append(calls, c)
		}
		return joins
	})
	return calls
}

// begin returns the calls of a round that were not withdrawn, and makes withdrawing them impossible.
func (q *callQueue) begin(calls []*call) []*call {
	q.mu.Lock()
	defer q.mu.Unlock()
	calls = slices.DeleteFunc(calls, func(c *call) bool { return c.state == callWithdrawn })
	for _, c := range calls {
		c.state = callBegun
	}
	return calls
}

// serveInRound runs a request at its primary. Once its round has begun, the round continues even if ctx is done,
// because callers with short deadlines would otherwise keep a dead target from ever being marked as failed. queuedAt
// is when the request began to wait at this server.
func (k *kv) serveInRound(ctx context.Context, id PartitionID, r *kvRequest, queuedAt time.Time) (Change, error) {
	if err := ctx.Err(); err != nil {
		return Change{}, err
	}

	own := k.replica(id)
	c := &call{request: r, queuedAt: queuedAt, done: make(chan struct{})}
	if own.calls.add(c) {
		k.workers.start(own.serveRounds)
	}

	queueLimit := time.NewTimer(time.Until(queuedAt.Add(maxQueueTime)))
	defer queueLimit.Stop()
	for {
		select {
		case <-c.done:
			return c.result, c.err
		case <-queueLimit.C:
			if own.calls.withdraw(c, callWaiting) {
				return Change{}, errOverloaded
			}
		case <-ctx.Done():
			if own.calls.withdraw(c, callTaken) {
				return Change{}, ctx.Err()
			}
			return Change{}, fmt.Errorf("%w: %w", ErrOutcomeUnknown, ctx.Err())
		}
	}
}

// serveRounds runs rounds until no call waits.
func (r *kvReplica) serveRounds() {
	for first := r.calls.first(); first != nil; first = r.calls.first() {
		if err := r.serveRound(first); err != nil && r.calls.withdraw(first, callWaiting) {
			first.err = err
			close(first.done)
		}
	}
}

// serveRound runs the round of the oldest call, once the replicas have room for it. It returns an error only if the
// round has taken no calls.
func (r *kvReplica) serveRound(first *call) error {
	k := r.k
	if err := r.turn.Acquire(k.c.ctx, 1); err != nil {
		return err
	}
	defer r.turn.Release(1)

	p, err := k.c.GetPartitionByID(r.id)
	if err != nil {
		return err
	}

	rd := &round{own: r, isShared: k.hasVersion6()}
	if first.request.isWrite() { // a read needs no ticket, because it rarely changes a Storage
		others := slices.DeleteFunc(p.Configuration.Nodes(), func(id NodeID) bool { return id == k.c.NodeID() })
		rd.admitted, err = k.admission.admit(k.c.ctx, k.c.Map(), others, costOf(first.request.Change), first.queuedAt)
		if err != nil {
			return err
		}
		defer k.admission.release(rd.admitted)
	}

	maxCalls := 1
	if rd.isShared {
		maxCalls = maxRoundCalls
	}
	hasRoom := func(change *Change) bool { return k.admission.extend(rd.admitted, costOf(*change)) }
	if rd.calls = r.calls.take(first, maxCalls, hasRoom); len(rd.calls) > 0 {
		rd.run(p)
	}
	return nil
}

// round is one Protocol.Write of a primary, for one or more calls.
type round struct {
	own      *kvReplica
	isShared bool    // all servers understand updates with any number of changes
	admitted *ticket // nil if the round has no write
	calls    []*call

	changes     []Change // the last value of each key
	isEvaluated bool
}

// run makes the write, and ends all calls. The caller holds the partition's turn.
func (rd *round) run(p *Partition) {
	k := rd.own.k
	ctx, cancel := context.WithTimeout(withRetries(k.c.ctx), requestTimeout)
	defer cancel()

	var sequence uint64
	err := k.c.Protocol().Write(ctx, p, func(ctx context.Context, w *Write) error {
		sequence = w.Sequence
		return rd.attempt(ctx, w)
	})
	if err == nil {
		if err = rd.own.settle(ctx, sequence); err != nil {
			err = fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
		}
	}

	k.c.requests.Add(uint64(max(len(rd.calls), 1) - 1)) // Write has counted one
	for _, c := range rd.calls {
		// After a conflict, the new value was sent nowhere, so the outcome is known even if Write has failed.
		c.err = cmp.Or(c.err, err)
		close(c.done)
	}
}

// attempt is the function of the round's Write.
func (rd *round) attempt(ctx context.Context, w *Write) error {
	at := originOf(w.Partition)
	if !rd.isEvaluated { // Write may call this function again, and every call must make the same write
		rd.calls = rd.own.calls.begin(rd.calls)
		if err := rd.evaluate(ctx, at); err != nil {
			return err
		}
		rd.isEvaluated = true
	}

	update := kvRequest{Partition: rd.own.id, Origin: at, Sequence: w.Sequence}
	switch {
	case rd.isShared:
		update.Kind = roundRequest
		update.Changes = rd.changes
		update.Settled = rd.own.settled.Load()
	case len(rd.changes) == 0:
		return nil
	default:
		update.Kind = replicateRequest
		update.Change = rd.changes[0]
	}

	if err := rd.own.k.replicate(ctx, w, &update, rd.admitted); err != nil {
		return err
	}
	return rd.store(ctx, &update)
}

// evaluate runs the calls in their order, and collects their changes.
//
// A read replicates the value that it found, as in ABD (Attiya, Bar-Noy and Dolev, 1995), so that no later primary can
// return an older value. A new primary therefore need not reconcile the replicas first.
func (rd *round) evaluate(ctx context.Context, at origin) (err error) {
	rd.changes = nil
	for _, c := range rd.calls {
		r := c.request
		if r.Kind == scanRequest { // the round only confirms that this server is the primary
			continue
		}

		var current Change
		i := slices.IndexFunc(rd.changes, func(earlier Change) bool { return earlier.Key == r.Change.Key })
		if i >= 0 {
			current = rd.changes[i]
		} else if r.Kind != writeRequest {
			if current, err = rd.own.get(ctx, at, r.Change.Key); err != nil {
				return err
			}
		}

		next := r.Change
		switch {
		case !r.isWrite():
			c.result = current
			next = current
		case c.err != nil, r.Expected != nil && !current.hasSameValue(r.Expected):
			c.err = errConflict
			continue
		}

		if i >= 0 {
			rd.changes[i] = next
		} else {
			rd.changes = append(rd.changes, next)
		}
	}
	return nil
}

// store applies the round's update at the primary. A write takes a place there only now, because it would otherwise
// hold up the writes of all other partitions while it waits for a dead target.
func (rd *round) store(ctx context.Context, update *kvRequest) error {
	if rd.admitted == nil {
		_, err := rd.own.apply(ctx, update)
		return err
	}

	// The wait for promises comes first for the same reason.
	if err := rd.own.awaitOrigin(ctx, update.Origin); err != nil {
		return err
	}
	k := rd.own.k
	self := k.c.NodeID()
	admitted, err := k.admission.admit(ctx, k.c.Map(), []NodeID{self}, costOf(rd.changes...), time.Time{} /* queuedAt */)
	if err != nil {
		return err
	}

	isUnchanged, err := rd.own.apply(ctx, update)
	k.admission.finish(admitted, self, resultOfWrite(isUnchanged, err, false /* hasTimedOut */))
	return err
}

// replicate sends an update to all targets. If it returns nil, each target has stored it or is marked as failed.
func (k *kv) replicate(ctx context.Context, w *Write, update *kvRequest, admitted *ticket) error {
	limited, cancel := context.WithTimeout(ctx, replicateTimeout)
	defer cancel()

	// A learner that receives no writes, such as a dead server, finishes none, so its window would never grow.
	targets := w.Targets()
	k.admission.releaseExcept(admitted, targets)

	results := make(chan error, len(targets))
	send := func(target *Node) error {
		reply, err := k.peers.call(limited, target, *update)
		hasTimedOut := err != nil && (limited.Err() != nil || k.c.hasFailed(target))
		k.admission.finish(admitted, target.ID, resultOfWrite(reply.IsUnchanged, err, hasTimedOut))
		if err == nil {
			return nil
		}
		if errors.Is(err, ErrStaleEpoch) || ctx.Err() != nil {
			return err // neither another epoch nor a cancelled write is the target's fault
		}

		k.c.log.Warn("replica did not store a write; it must copy the partition again",
			"partition", w.Partition.ID, "node", target.ID, "err", err)
		w.MarkFailed(target)
		return nil
	}
	for i, target := range targets {
		if i == len(targets)-1 {
			results <- send(target)
		} else {
			k.workers.start(func() { results <- send(target) })
		}
	}

	var firstErr error
	for range targets {
		firstErr = cmp.Or(firstErr, <-results)
	}
	return firstErr
}
