package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// DefaultReleaseTimeout is the default of Config.ReleaseTimeout.
const DefaultReleaseTimeout = 30 * time.Second

// ReleaseEvent says that this node is about to hand a partition over to another primary.
type ReleaseEvent struct {
	Partition partition.ID
	Epoch     partition.Epoch // the epoch in the newest map
}

// OnReleaseEvent registers a hook for partitions that this node will hand over: a rebalancing move
// needs another primary, or the application calls Leave. The node is still the primary, and may finish its
// work and write. The handover waits until all such hooks have returned nil, but not longer than
// Config.ReleaseTimeout. Then the hook's context is cancelled. The hooks of several partitions may run
// concurrently.
//
// No hook runs before a failover. Hooks are not called with Config.ManagesReplication.
func (c *Client) OnReleaseEvent(hook func(ctx context.Context, e ReleaseEvent) error) {
	c.releases.mu.Lock()
	defer c.releases.mu.Unlock()
	c.releases.hooks = append(c.releases.hooks, hook)
}

// OnRelease registers a hook for partitions that this node will hand over. It is a short form of
// OnReleaseEvent.
func (c *Client) OnRelease(hook func(id partition.ID)) {
	c.OnReleaseEvent(func(_ context.Context, e ReleaseEvent) error {
		hook(e.Partition)
		return nil
	})
}

// releases calls the hooks of OnRelease before handovers.
type releases struct {
	c     *Client
	mu    sync.Mutex
	hooks []func(ctx context.Context, e ReleaseEvent) error
	calls map[partition.ID]*releaseCall
	ended bool // no hook starts any more
}

// releaseCall is what the hooks do before one handover.
type releaseCall struct {
	reason   uint64 // the move's StartVersion, or forLeave
	done     bool   // the handover need not wait
	returned bool   // all hooks have returned
}

// forLeave is the reason of a handover because of Leave.
const forLeave = ^uint64(0)

// isDone reports whether a partition can be handed over. It starts the hooks when it is called for the
// first time with a reason.
func (r *releases) isDone(p *partition.Configuration, reason uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.hooks) == 0 || r.ended {
		return true
	}
	call := r.calls[p.ID]
	if call == nil || (call.reason != reason && call.returned) { // two hooks never run at a time
		call = &releaseCall{reason: reason}
		if r.calls == nil {
			r.calls = make(map[partition.ID]*releaseCall)
		}
		r.calls[p.ID] = call
		r.c.hooks.wg.Go(func() { r.run(call, ReleaseEvent{Partition: p.ID, Epoch: p.Epoch}) })
	}
	return call.done
}

// end is called before Close waits for all hooks.
func (r *releases) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ended = true
}

// run calls all hooks, and retries failed ones until Config.ReleaseTimeout expires.
func (r *releases) run(call *releaseCall, e ReleaseEvent) {
	ctx, cancel := context.WithTimeout(r.c.ctx, r.c.config.ReleaseTimeout)
	defer cancel()
	if r.c.copies.use(e.Partition) { // the hook of OnDrop waits
		defer r.c.releaseCopy(e.Partition)
	}
	finish := func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		call.done = true
		r.c.leaderships.wakeUp()
	}
	defer context.AfterFunc(ctx, finish)()
	r.mu.Lock()
	hooks := r.hooks
	r.mu.Unlock()
	for _, hook := range hooks {
		for {
			err := r.c.callHook(ctx, "release of "+e.Partition.String(), func() {}, func(ctx context.Context, _ *hookCall) error { return hook(ctx, e) })
			if err == nil || ctx.Err() != nil {
				break
			}
			r.c.log.Warn("release hook failed; retrying", "partition", e.Partition.String(), "err", err)
			r.c.pause(hookRetryMin)
		}
	}
	finish()
	r.mu.Lock()
	call.returned = true
	r.mu.Unlock()
}

// allDone is isDone for all partitions whose primary is this node.
func (r *releases) allDone(m *partition.Map, reason uint64) bool {
	done := true
	for i := range m.Partitions {
		if p := &m.Partitions[i]; p.Primary == r.c.config.NodeID {
			done = r.isDone(p, reason) && done
		}
	}
	return done
}
