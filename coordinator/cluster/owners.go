package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/partition"
)

// owners tracks this process's ownerships, and the calls of Own that are waiting for one.
type owners struct {
	c            *Client
	wake         chan struct{}      // Own and Release signal when they want a renewal
	closing      context.Context    // done once no new ownership may begin
	startClosing context.CancelFunc // cancels closing
	mu           struct {
		sync.Mutex
		holder     *ownership.Holder             // the state of the lease protocol
		waiting    map[partition.ID][]*ownerCall // the oldest call comes first
		unreleased map[partition.ID]*Ownership   // the ownerships that the application has not released yet
		changed    chan struct{}                 // closed when unreleased or holder changes
		renewals   renewals
	}
}

// ownerCall is a call of Own that waits for its ownership.
type ownerCall struct {
	ctx     context.Context
	granted chan *Ownership // buffers one ownership; closed by fence
	fenced  error           // valid once granted is closed
}

func (o *owners) init(c *Client) {
	o.c = c
	o.wake = make(chan struct{}, 1)
	o.closing, o.startClosing = context.WithCancel(c.ctx)

	o.mu.holder = ownership.NewHolder(c.config.NodeID, c.config.Protocol.Incarnation, randomID)
	o.mu.waiting = map[partition.ID][]*ownerCall{}
	o.mu.unreleased = map[partition.ID]*Ownership{}
	o.mu.changed = make(chan struct{})
}

// acquire waits until this node owns the partition.
func (o *owners) acquire(ctx context.Context, id partition.ID) (*Ownership, error) {
	call := &ownerCall{ctx: ctx, granted: make(chan *Ownership, 1)}
	if err := o.startWaiting(id, call); err != nil {
		return nil, err
	}
	signal(o.wake)

	select {
	case granted, ok := <-call.granted:
		if !ok {
			return nil, call.fenced
		}
		return granted, nil
	case <-ctx.Done():
	case <-o.closing.Done():
	}

	reason := o.stopWaiting(id, call)
	if ctx.Err() == nil {
		return nil, errClosed
	}
	return nil, fmt.Errorf("%w: %w", reason, context.Cause(ctx))
}

// startWaiting queues a call of Own. It checks Fenced under the lock, so that fence cannot miss the call.
func (o *owners) startWaiting(id partition.ID, call *ownerCall) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.c.Fenced(); err != nil {
		return err
	}

	o.mu.waiting[id] = append(o.mu.waiting[id], call)
	o.mu.renewals.hurry(o.c.config.Clock())
	return nil
}

// stopWaiting withdraws a call of Own, and returns what the call was waiting for. An ownership that has
// just begun is released.
func (o *owners) stopWaiting(id partition.ID, call *ownerCall) error {
	o.mu.Lock()
	o.mu.waiting[id] = slices.DeleteFunc(o.mu.waiting[id], func(other *ownerCall) bool { return other == call })
	if len(o.mu.waiting[id]) == 0 {
		delete(o.mu.waiting, id)
	}
	isUnreleased := o.mu.unreleased[id] != nil
	o.mu.Unlock()

	select {
	case granted := <-call.granted:
		if granted != nil { // nil means that fence has closed the channel
			o.release(granted)
		}
	default:
	}
	signal(o.wake)
	return o.explainWait(id, isUnreleased)
}

// explainWait returns why this process cannot own a partition yet.
func (o *owners) explainWait(id partition.ID, isUnreleased bool) error {
	p, _ := o.c.Map().Partition(id)
	switch {
	case isUnreleased:
		return errors.New("this process has not released its last ownership")
	case p == nil || p.Primary == "":
		return errors.New("the partition has no primary")
	case p.Primary != o.c.config.NodeID:
		return fmt.Errorf("node %s is the primary", p.Primary)
	default:
		return errors.New("the coordinators have not replied, or the last owner's lease has not expired")
	}
}

// mayOwn reports whether this process may begin an ownership of the partition now. The caller holds mu, which ensures
// that an ownership is either rejected here, or is found and ended by a concurrent closeAll, fence or endMoved.
func (o *owners) mayOwn(m *partition.Map, id partition.ID) bool {
	p, placed := m.Partition(id)
	isPrimary := placed && p.Primary == o.c.config.NodeID
	return isPrimary && o.closing.Err() == nil && o.c.maps.Fenced() == nil
}

// begin hands a new ownership to the oldest call of Own, or gives it back if no call may have it. The caller holds mu.
func (o *owners) begin(held *ownership.Ownership) {
	calls := o.mu.waiting[held.Partition]
	if len(calls) == 0 || !o.mayOwn(o.c.Map(), held.Partition) {
		o.mu.holder.Release(held)
		return
	}

	ctx, cancel := context.WithCancelCause(calls[0].ctx)
	granted := &Ownership{
		owners: o,
		held:   held,
		ctx:    ownerContext{Context: ctx, cancel: cancel, held: held, clock: o.c.config.Clock},
	}
	o.mu.unreleased[held.Partition] = granted
	calls[0].granted <- granted

	o.mu.waiting[held.Partition] = calls[1:]
	if len(calls) == 1 {
		delete(o.mu.waiting, held.Partition)
	}
	context.AfterFunc(ctx, func() { o.revoke(granted) })
}

// revoke tells the coordinators that an ownership has ended although its work may still be running.
func (o *owners) revoke(own *Ownership) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.unreleased[own.held.Partition] == own {
		o.mu.holder.Revoke(own.held)
		o.mu.renewals.hurry(o.c.config.Clock())
		signal(o.wake)
	}
}

// release implements Ownership.Release. Unlike revoke, it declares that the work has stopped, so that the next owner
// can begin at once.
func (o *owners) release(own *Ownership) {
	o.mu.Lock()
	if o.mu.unreleased[own.held.Partition] == own {
		delete(o.mu.unreleased, own.held.Partition)
		o.mu.holder.Release(own.held)
		o.mu.renewals.hurry(o.c.config.Clock())
		o.notifyChanged()
		signal(o.wake)
	}
	o.mu.Unlock()

	own.end(errReleased)
}

// notifyChanged wakes waitReleased. The caller holds mu.
func (o *owners) notifyChanged() {
	close(o.mu.changed)
	o.mu.changed = make(chan struct{})
}

// endAll ends all ownerships with the same cause.
func (o *owners) endAll(cause error) {
	o.endEach(func(partition.ID) error { return cause })
}

// endEach ends each ownership for which cause returns an error.
func (o *owners) endEach(cause func(id partition.ID) error) {
	o.mu.Lock()
	unreleased := slices.Collect(maps.Values(o.mu.unreleased))
	o.mu.Unlock()

	for _, own := range unreleased {
		if err := cause(own.held.Partition); err != nil {
			own.end(err)
		}
	}
}

// fence ends all ownerships and all calls of Own, because this process is not a node any more.
func (o *owners) fence(reason error) {
	o.mu.Lock()
	for _, calls := range o.mu.waiting {
		for _, call := range calls {
			call.fenced = reason
			close(call.granted)
		}
	}
	clear(o.mu.waiting)
	o.mu.Unlock()

	o.endAll(reason)
}

// closeAll ends all ownerships, and prevents new ones.
func (o *owners) closeAll() {
	o.startClosing()
	o.endAll(errClosed)
}

// waitReleased must be called after closeAll. It returns when the coordinators know that the application has released
// its ownerships, when the lease has expired, or when ctx is done.
func (o *owners) waitReleased(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, ownership.Lease)
	defer cancel()

	for {
		o.mu.Lock()
		o.updateWanted() // nothing is wanted any more
		changed := o.mu.changed
		done := o.hasReleasedAll() || o.mu.holder.Remaining(o.c.config.Clock()) == 0
		o.mu.Unlock()
		if done {
			return
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// hasReleasedAll reports whether the application has released its ownerships, and nothing is left to tell the
// coordinators. A fenced process sends them no renewals. The caller holds mu.
func (o *owners) hasReleasedAll() bool {
	mustTellCoordinators := o.c.maps.Fenced() == nil && !o.mu.holder.IsIdle()
	return len(o.mu.unreleased) == 0 && !mustTellCoordinators
}
