package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

var (
	// ErrOutcomeUnknown means that a Put, Delete, Update or Protocol.Write failed after its write had begun. Some
	// replicas may have stored the write, so it may take effect or not.
	ErrOutcomeUnknown = errors.New("the outcome of the write is unknown")
	// ErrTooFewInSync means that fewer than min-in-sync replicas are in sync. The partition
	// accepts no writes meanwhile.
	ErrTooFewInSync = errors.New("too few in-sync replicas")

	// errNotStored means that a replica was promoted or restarted during a write, and was not among its targets.
	errNotStored = errors.New("an in-sync replica did not store the write")
)

// Write is one write of a partition's primary. It is valid until the function that received it
// returns, and safe for concurrent use.
type Write struct {
	// Partition is the partition as it is configured in Epoch.
	Partition *Partition
	// Epoch is the fencing token. Targets reject the write if Accept rejects the epoch.
	Epoch partition.Epoch
	// Sequence orders the writes of a partition. The sequence rises with every write, across all
	// primaries, and is never issued twice; there are gaps. Store each value with its
	// Sequence, and never replace a value that has a higher one.
	Sequence uint64

	l       *leadership
	targets []*Node
}

// Targets returns the nodes that must store the write besides this one: the in-sync
// replicas, and the learners that have requested a copy. The list must not be modified.
func (w *Write) Targets() []*Node { return w.targets }

// MarkFailed reports that a target did not store the write, because it is unreachable or
// failed. If a target rejected the epoch, return that error from the function
// instead.
//
// A failed learner starts its copy again. A failed in-sync replica is removed from the
// partition, and no Write of the partition returns nil before the map shows the removal.
func (w *Write) MarkFailed(node *Node) { w.l.markFailed(w, node) }

// markFailed implements Write.MarkFailed.
func (l *leadership) markFailed(w *Write, node *Node) {
	l.mu.Lock()
	defer l.mu.Unlock()

	lr := l.mu.learners[node.ID]
	mayBeInSync := l.mu.p.Configuration.InSync(node.ID) || (lr != nil && lr.maybeInSync)
	switch {
	case l.mu.ended || node.ID == l.c.config.NodeID:
		return
	case mayBeInSync:
		l.mu.failedNodes[node.ID] = true
		l.notify()
		l.c.leaderships.wakeUp() // leaderships.run proposes the removal
	case lr != nil && sameIncarnation(lr.node, node):
		// A write from before the current copy does not matter, because the copy includes it.
		if lr.receivesWrites() && w.Sequence >= lr.copySequence {
			lr.reset(time.Now())
		}
	}
}

// Write replicates one write of a partition. This node must be the primary. Write calls
// function, which sends the write to all of w.Targets and then stores the write locally. If Write
// returns nil, the write can be acknowledged: every in-sync replica has stored it, and it will
// be present on every later primary.
//
// If Write returns an error, check errors.Is(err, ErrOutcomeUnknown) first. If the result is true,
// the write may have happened. The error also wraps the cause, for example:
//
//   - the error of function
//   - ctx's error: ctx was done while a failed replica was being removed
//   - ErrNotPrimary: another node became primary
//   - ErrTooFewInSync, or an error that names an in-sync replica without the write
//
// If the result is false, function was not called and the write did not happen. The error wraps
// ctx's error, the error of the takeover hook, or one of these:
//
//   - ErrNotPrimary: this node is not the primary
//   - ErrStaleEpoch: p was looked up before this node became the primary
//   - ErrTooFewInSync, ErrFenced, ErrNotPlaced
//
// Write may wait: for the takeover hook, for the removal of a failed replica, and for up to
// a second during a handover, or five if the node leaves. With the context of a request of [HTTPForwarder], which
// retries at the next primary, it returns ErrNotPrimary instead of waiting for Leave.
//
// Several Writes of a partition may run concurrently and in any order. If two writes need an order, hold a
// lock around them. The context of function is cancelled with ctx, and when this node is not the primary any more.
//
// Write calls function again, with another Sequence, if function returns ErrStaleEpoch or
// ErrNotReplica from a target and this node is still the primary. Targets reject writes for a moment after
// each change of the partition. Every call must make the same write: a function must not, for
// example, read a request's body that the first call has read already.
func (pr Protocol) Write(ctx context.Context, p *Partition, function func(ctx context.Context, w *Write) error) error {
	c := pr.c
	if p == nil {
		return fmt.Errorf("write: %w", ErrNotPlaced)
	}

	l, err := c.leaderships.refresh(p.Number)
	if err != nil {
		return fmt.Errorf("write: %w", err)
	}
	if p.Epoch < l.firstEpoch { // another node may have been the primary since the caller looked p up
		return fmt.Errorf("write %s: looked up at epoch %d, primary since epoch %d: %w",
			p.ID, p.Epoch, l.firstEpoch, ErrStaleEpoch)
	}
	if !c.lease.isValid() {
		return fmt.Errorf("write %s: %w: %w", p.ID, ErrNotPrimary, ErrLeaseExpired)
	}

	c.requests.Add(1)
	if err := l.ensureTakenOver(ctx); err != nil {
		return fmt.Errorf("write %s: take over: %w", p.ID, err)
	}

	called, err := l.write(ctx, regularWrite, function)
	if err != nil {
		if called {
			return fmt.Errorf("write %s: %w: %w", p.ID, ErrOutcomeUnknown, err)
		}
		return fmt.Errorf("write %s: %w", p.ID, err)
	}

	// If the lease has expired during the write, an ephemeral cluster may have restarted the partition empty on
	// another node, so the write must not be acknowledged.
	if !c.lease.isValid() {
		return fmt.Errorf("write %s: %w: %w", p.ID, ErrOutcomeUnknown, ErrLeaseExpired)
	}
	return nil
}

const (
	// rejectedRetryPeriod is how long Write retries a write that a target rejects.
	rejectedRetryPeriod = time.Second
	// rejectedRetryPause is the longest pause between two attempts.
	rejectedRetryPause = 20 * time.Millisecond
)

// writeKind decides the targets of a write.
type writeKind uint8

const (
	regularWrite  writeKind = iota // the in-sync replicas, and the learners that have requested a copy
	takeoverWrite                  // only the in-sync replicas
)

// write makes one write. called reports whether the function was called.
//
// After each change of the partition, the primary and the targets learn the new epoch at slightly
// different times, and a target may reject the write meanwhile. The write is then retried with a
// new sequence, unless another node is the primary.
func (l *leadership) write(
	ctx context.Context, kind writeKind, function func(ctx context.Context, w *Write) error,
) (called bool, err error) {
	if !l.c.copies.use(l.id) {
		return false, fmt.Errorf("%w: %w", ErrNotPrimary, errDropping)
	}
	defer l.c.releaseCopy(l.id)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w, err := l.begin(ctx, cancel, kind, false /* isRetry */)
	if err != nil {
		return false, err
	}
	defer func() { l.finish(w) }() // a closure, because each retry replaces w

	var retryDeadline time.Time // zero until the first attempt has failed
	for {
		if err = function(ctx, w); err == nil {
			return true, l.waitReplicated(ctx, w)
		}

		// The period starts only now, because the first attempt may have waited for a failed target whose
		// removal raised the epoch.
		if retryDeadline.IsZero() {
			retryDeadline = time.Now().Add(rejectedRetryPeriod)
		}
		isRejected := errors.Is(err, ErrStaleEpoch) || errors.Is(err, ErrNotReplica)
		if !isRejected || time.Now().After(retryDeadline) {
			return true, err
		}
		if !l.waitAfterRejection(ctx, w.Epoch) {
			return true, err
		}

		next, beginErr := l.begin(ctx, cancel, kind, true /* isRetry */)
		if beginErr != nil {
			return true, errors.Join(err, beginErr)
		}
		l.finish(w) // the old attempt ends only now, because a handover waits until no write is open
		w = next
	}
}

// waitAfterRejection waits for an epoch after the given one, or for rejectedRetryPause. It returns
// false if no further attempt can succeed.
func (l *leadership) waitAfterRejection(ctx context.Context, epoch partition.Epoch) bool {
	l.mu.Lock()
	changed := l.mu.changed
	hasLaterEpoch := l.mu.p.Epoch > epoch
	ended := l.mu.ended
	l.mu.Unlock()

	if !hasLaterEpoch && !ended {
		select {
		case <-changed:
		case <-ctx.Done():
		case <-time.After(rejectedRetryPause):
		}
	}
	return !ended && ctx.Err() == nil
}

// begin opens a write. It waits while a failed replica is being removed, while a handover
// pauses new writes, and while the epoch has no sequences left. The pause does not apply to a
// retried write, because the handover waits for that write. cancel must cancel ctx, and is called if the leadership
// ends while the write is open.
func (l *leadership) begin(
	ctx context.Context, cancel context.CancelFunc, kind writeKind, isRetry bool,
) (*Write, error) {
	for {
		w, retry, err := l.tryBegin(ctx, cancel, kind, isRetry)
		if err != nil {
			return nil, err
		}
		if w != nil {
			return w, nil
		}

		var pauseEnded <-chan time.Time
		if retry.pause > 0 {
			pauseEnded = time.After(retry.pause)
		}
		select {
		case <-retry.changed:
		case <-pauseEnded:
		case <-ctx.Done(): // the next tryBegin returns the error
		case <-l.c.ctx.Done():
			return nil, errClosed
		}
	}
}

// beginRetry tells a write that cannot begin yet when to try again: at the first of these two events.
type beginRetry struct {
	changed <-chan struct{} // closed at the next change of the leadership
	pause   time.Duration   // the rest of a handover's pause, if it is above zero
}

// tryBegin opens a write if that is possible now. If it returns neither a write nor an error, the caller must retry.
func (l *leadership) tryBegin(
	ctx context.Context, cancel context.CancelFunc, kind writeKind, isRetry bool,
) (*Write, beginRetry, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	p := l.mu.p
	var pause, leavePause time.Duration
	if !isRetry {
		leavePause = l.c.leavePauseRemaining()
		pause = max(leavePause, l.pauseRemaining(time.Now()))
	}

	awaitsRemoval := len(l.mu.failedNodes) > 0
	switch {
	case ctx.Err() != nil:
		return nil, beginRetry{}, ctx.Err()
	case l.c.ctx.Err() != nil:
		return nil, beginRetry{}, errClosed
	case l.mu.ended, leavePause > 0 && hasRetries(ctx):
		return nil, beginRetry{}, ErrNotPrimary
	case awaitsRemoval || pause > 0:
		return nil, beginRetry{changed: l.mu.changed, pause: pause}, nil
	case len(p.Configuration.Replicas) < p.Configuration.MinInSync:
		return nil, beginRetry{}, l.tooFewInSync()
	}

	sequence := l.nextSequence()
	if sequence == noSequence {
		l.c.leaderships.wakeUp() // this epoch has no sequences left, so leaderships.run proposes the next one
		return nil, beginRetry{changed: l.mu.changed}, nil
	}

	w := &Write{Partition: p, Epoch: p.Epoch, Sequence: sequence, l: l, targets: p.replicas}
	if kind == regularWrite {
		w.targets = l.targets(p)
	}
	l.mu.open[w] = cancel
	return w, beginRetry{}, nil
}

// tooFewInSync returns ErrTooFewInSync with the numbers. The caller holds mu.
func (l *leadership) tooFewInSync() error {
	return fmt.Errorf("%w: %d, want at least %d", ErrTooFewInSync, len(l.mu.p.Configuration.Replicas),
		l.mu.p.Configuration.MinInSync)
}

// targets returns the nodes that must store a write. The caller holds mu.
func (l *leadership) targets(p *Partition) []*Node {
	targets := slices.Clip(p.replicas)
	for _, n := range p.learners {
		if lr := l.mu.learners[n.ID]; lr != nil && lr.receivesWrites() {
			targets = append(targets, n)
		}
	}
	return targets
}

// waitReplicated is called after a write's function has returned nil. It waits until the map names no
// in-sync replica that lacks the write.
func (l *leadership) waitReplicated(ctx context.Context, w *Write) error {
	for {
		l.mu.Lock()
		changed := l.mu.changed
		err := l.checkAcknowledgeable(w)
		awaitsRemoval := len(l.mu.failedNodes) > 0
		l.mu.Unlock()
		if err != nil {
			return err
		}
		if !awaitsRemoval {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("wait for an epoch without the failed replica: %w", ctx.Err())
		case <-l.c.ctx.Done():
			return errClosed
		}
	}
}

// checkAcknowledgeable returns an error if a write can never be acknowledged. The caller holds mu.
func (l *leadership) checkAcknowledgeable(w *Write) error {
	p := l.mu.p
	if l.mu.ended {
		return ErrNotPrimary
	}
	if len(l.mu.failedNodes) > 0 {
		return nil // the outcome depends on the epoch that removes the failed nodes
	}

	if len(p.Configuration.Replicas) < p.Configuration.MinInSync {
		return l.tooFewInSync()
	}

	// p.replicas omits the primary, and any replica whose node is not in the map. The latter cannot be checked below.
	if len(p.replicas)+1 != len(p.Configuration.Replicas) {
		return fmt.Errorf("the map lacks a node of the replicas %v", p.Configuration.Replicas)
	}

	// A replica that was promoted or restarted during the write may not have been among its targets.
	for _, n := range p.replicas {
		if !slices.ContainsFunc(w.targets, func(t *Node) bool { return sameIncarnation(t, n) }) {
			return fmt.Errorf("%w: the incarnation of %s in epoch %d", errNotStored, n.ID, p.Epoch)
		}
	}
	return nil
}

// finish closes a write and opens the copies that waited for the write.
func (l *leadership) finish(w *Write) {
	l.mu.Lock()
	delete(l.mu.open, w)
	if len(l.mu.open) == 0 && l.hasPausedInEpoch() {
		l.c.leaderships.wakeUp() // a handover was waiting for this write
	}
	opened := l.openCopies()
	l.mu.Unlock()

	for to, list := range opened {
		l.c.sendHints(l.c.maps.BestCoordinator(), to, list)
	}
}
