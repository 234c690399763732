package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/ownership"
	"github.com/holdfast-io/holdfast/partition"
)

var (
	// ErrLeaseExpired is the cause of an Ownership's context that was cancelled because the coordinators
	// could not renew the lease in time.
	ErrLeaseExpired = errors.New("the lease expired: the coordinators did not renew it in time")
	errReleased     = errors.New("the ownership was released")
)

// Ownership is a partition that only this node owns. See [Client.Own].
type Ownership struct {
	owners *owners
	held   *ownership.Ownership // the lease protocol's record of this ownership
	ctx    ownerContext
}

// Token returns the fencing token of this ownership. A later owner of the partition, on any node,
// has a higher one.
func (o *Ownership) Token() uint64 { return o.held.Token }

// Partition returns the number of the partition.
func (o *Ownership) Partition() partition.ID { return o.held.Partition }

// Context returns a context that is cancelled when the ownership ends. context.Cause returns the reason:
// ErrLeaseExpired, ErrNotPrimary, ErrFenced, or the cause of the context that was passed to Own.
//
// The context's Err method reads the clock, so it returns an error as soon as another node could own the partition,
// even after the process or the machine was suspended. The Done channel and derived contexts may react a little
// later. If a virtual machine was paused by its host, Err may be late too; use Token to guard against that.
func (o *Ownership) Context() context.Context { return o.ctx }

// Release gives the partition back and cancels the context. Call Release when all work of the ownership has
// stopped: another node may own the partition at once. Release does not block, and may be called more
// than once.
func (o *Ownership) Release() { o.owners.release(o) }

// end cancels the context. If end is called more than once, the context keeps the first cause.
func (o *Ownership) end(cause error) { o.ctx.cancel(cause) }

// ownerContext is a context whose Err also reads the clock.
type ownerContext struct {
	context.Context
	cancel context.CancelCauseFunc
	held   *ownership.Ownership
	clock  func() time.Duration
}

// Err implements context.Context.
func (c ownerContext) Err() error {
	if err := c.Context.Err(); err != nil {
		return err
	}
	if !c.held.IsValid(c.clock()) {
		c.cancel(ErrLeaseExpired)
	}
	return c.Context.Err()
}

// Own makes this node the only owner of a partition, for work that must not run twice at the same
// time. It waits until this node is the partition's primary and no earlier owner can act any more,
// or until ctx is done. The ownership ends
//
//   - when ctx is done,
//   - when another node becomes the primary,
//   - when the coordinators do not renew the lease for 3 seconds. This happens if this node is cut off
//     from the coordinators, or if the coordinators have no leader.
//
// Then the work must stop, and the application calls [Ownership.Release]. Without Release, another node
// owns the partition about 4 seconds later.
//
// [Client.IsPrimary] can be true at two nodes for a moment. The context of an Ownership cannot be
// valid at two nodes. But a message or a write to a disk may still be on its way when the context
// is done. If such late effects matter, send [Ownership.Token] along, and let the receiver reject tokens lower than
// the highest one it has seen.
//
// Ownership is also exclusive within a process: a second call of Own waits for Release.
//
// The error wraps the cause of ctx, or ErrFenced.
func (c *Client) Own(ctx context.Context, p *Partition) (*Ownership, error) {
	switch {
	case p == nil:
		return nil, fmt.Errorf("own a partition: %w", ErrNotPlaced)
	case c.config.isFollower:
		return nil, fmt.Errorf("own %s: a follower owns nothing; use Join", p.ID)
	}

	for {
		o, err := c.owners.acquire(ctx, p.Number)
		if err != nil {
			return nil, fmt.Errorf("own %s: %w", p.ID, err)
		}
		if o.ctx.Err() == nil {
			return o, nil
		}
		o.Release() // the ownership ended before it could be returned
	}
}
