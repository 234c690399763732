package cluster

import (
	"context"
	"errors"
	"sync"

	"github.com/holdfast-io/holdfast/partition"
)

// DropHook deletes this node's data of a partition: see Client.OnDrop. The context is cancelled when the
// node may need the data again, when the Client is closed, and after Config.HookTimeout.
type DropHook func(ctx context.Context, id partition.ID) error

// errDropping means that a partition's data cannot be used while the drop hook is running.
var errDropping = errors.New("its old data is still being deleted")

// OnDrop registers the hook that deletes this node's data of a partition that has moved to other
// nodes. There is one such hook: a second call replaces the first.
//
// The client calls the hook for each partition in which this process has had a role, and for the
// partitions in ProtocolConfig.StoredReplicas, as soon as
//
//   - the map gives this node no role in the partition,
//   - the other in-sync replicas satisfy the replication factor, and
//   - no function of Write and no other hook uses the data.
//
// The client does not call the hook if the partition's lineage has changed, because that means that the
// cluster has lost data which this copy may still contain.
//
// While the hook runs, Accept and Write fail for the partition. If the node gets a new replica of the
// partition, copies to and from this node begin after the hook has returned. If the hook returns an error or
// panics, the hook is called again after a delay of 100 ms to 10 s, unless the node has a role in the partition
// by then. At most 8 partitions are copied or deleted concurrently.
//
// An application with a ProtocolConfig.Store must mark its copy as incomplete on disk before it starts deleting. At
// the next start, it must list an incomplete copy in StoredReplicas with Epoch and Lineage 0.
//
// A read outside Write may run at the same time and find nothing. After such a read, look the
// partition up again, and retry the read if the partition's epoch has changed.
//
// With a Config.Storage, the client deletes the data itself, and then calls the hook.
func (c *Client) OnDrop(hook DropHook) {
	if c.kv != nil {
		hook = c.kv.withDrop(hook)
	}

	c.hooks.setDropHook(hook)
	c.redeliver() // the delivery calls the hook for the copies that are unneeded already
}

func (h *partitionHooks) setDropHook(hook DropHook) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.dropHook = hook
}

// updateDrops starts to delete the data that is not needed any more, and cancels the contexts of hooks
// whose data may be needed again. The caller holds mu.
func (h *partitionHooks) updateDrops() {
	if h.mu.dropHook == nil || h.c.ctx.Err() != nil {
		return
	}

	for id, cancel := range h.mu.drops {
		needed := h.c.mayNeedCopy(id)
		if needed && cancel != nil {
			cancel()
		}
	}

	for _, id := range h.c.unneededCopies() {
		if _, exists := h.mu.drops[id]; !exists {
			h.mu.drops[id] = nil // the entry prevents a second goroutine; there is no hook to cancel yet
			h.wg.Go(func() { h.runDrop(id) })
		}
	}
}

// runDrop calls the drop hook for a partition until it has deleted the data, or until the data is
// needed or in use.
func (h *partitionHooks) runDrop(id partition.ID) {
	retry := newHookRetry()
	for {
		err := h.attemptDrop(id)
		if err == nil {
			return
		}

		h.c.log.Warn("drop hook failed; it is called again unless this node needs the partition",
			"partition", id.String(), "err", err)
		h.c.pause(retry.NextBackOff())
	}
}

// attemptDrop waits for a free slot and calls the drop hook once. It returns the hook's error, and nil if there is
// nothing to retry: the data is deleted or must not be deleted now, or the client is closed.
func (h *partitionHooks) attemptDrop(id partition.ID) error {
	select {
	case h.slots <- struct{}{}:
	case <-h.c.ctx.Done():
		return nil
	}
	release := sync.OnceFunc(func() { <-h.slots }) // a hook that times out releases its slot early

	ctx, hook, ok := h.beginDrop(id)
	if !ok {
		release()
		return nil
	}
	err := h.c.callHook(ctx, "drop "+id.String(), release, func(ctx context.Context, _ *hookCall) error {
		return hook(ctx, id)
	})
	release()

	deleted := err == nil
	h.endDrop(id, deleted)
	return err
}

// beginDrop marks the copy as being deleted, and returns the hook to call with its context. It returns false if the
// copy must not be deleted now, in which case runDrop must return.
func (h *partitionHooks) beginDrop(id partition.ID) (context.Context, DropHook, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	mayDrop := h.c.ctx.Err() == nil && h.mu.dropHook != nil
	if !mayDrop || !h.c.tryMarkDropping(id) {
		delete(h.mu.drops, id)
		return nil, nil, false
	}

	// A Write may have found this node to be the primary before the map changed, and must not begin after the hook has
	// deleted the data. refresh prevents that by ending a leadership that the newest map contradicts.
	_, _ = h.c.leaderships.refresh(id)

	ctx, cancel := context.WithCancel(h.c.ctx)
	h.mu.drops[id] = cancel
	return ctx, h.mu.dropHook, true
}

// endDrop records the result of the drop hook, and lets a copy begin if this node has become a learner again.
func (h *partitionHooks) endDrop(id partition.ID, deleted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	cancel := h.mu.drops[id]
	cancel()
	if deleted {
		delete(h.mu.drops, id)
	} else {
		h.mu.drops[id] = nil // runDrop retries
	}

	h.c.clearDropping(id, deleted)
	if task := h.mu.tasks[id]; task != nil {
		h.startWorker(task)
	}
	h.c.copyRequests.wakeUp()
}
