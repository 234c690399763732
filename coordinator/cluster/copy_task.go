package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// copyTask is the copy of one partition that this node makes as a learner. It passes through three states:
//
//   - Requested: the node asks the primary to open a copy.
//   - Opened: the primary has assigned a sequence, and runHooks calls each hook until it succeeds.
//   - Finished: all hooks have succeeded, which the node reports to the primary.
//
// In any state, restart discards the progress and begins another attempt. partitionHooks.mu guards the fields.
type copyTask struct {
	// event is the argument of the hooks. Its Sequence identifies the copy that the primary
	// has opened; until then, Sequence is noSequence.
	event      CopyEvent
	needed     bool // the map still names this node as a learner
	attempt    int  // incremented whenever the copied data may be incomplete
	hooksDone  int  // the number of hooks that have returned nil in this attempt
	progress   byteProgress
	running    bool               // a goroutine runs the hooks
	cancelHook context.CancelFunc // cancels the running hook; nil while none runs
	restarted  chan struct{}      // closed by restart to end the running goroutine's backoff
}

// isOpened reports whether the primary has opened the copy, which means that all earlier writes are in the primary's
// data and all later ones are sent to this node.
func (task *copyTask) isOpened() bool { return task.event.Sequence != noSequence }

// remainsValid reports whether the copy may continue in a new epoch. That requires the same lineage and the same
// incarnation of the primary, because no other process knows the copy. If the primary considers the copy invalid
// nevertheless, it opens another one with a higher sequence.
func (task *copyTask) remainsValid(cur *partition.Configuration, from *Node) bool {
	return task.needed && cur.Lineage == task.event.New.Lineage && sameIncarnation(from, task.event.CopyFrom)
}

// restart invalidates everything that was copied. sequence identifies the next copy; it is noSequence if
// the primary has not opened one.
func (task *copyTask) restart(sequence uint64) {
	task.event.Sequence = sequence
	task.attempt++
	task.hooksDone = 0
	task.progress = byteProgress{}

	if task.cancelHook != nil {
		task.cancelHook()
	}
	if task.restarted != nil {
		close(task.restarted)
		task.restarted = nil
	}
}

// cancelCopy stops a copy that this node no longer needs.
func (task *copyTask) cancelCopy() {
	task.needed = false
	task.restart(noSequence)
}

// runHooks calls the hooks of a partition one after the other. Each partition has at most
// one such goroutine.
func (h *partitionHooks) runHooks(task *copyTask) {
	retry := newHookRetry()
	for {
		step, ok := h.beginStep(task)
		if !ok {
			return
		}

		err := h.callInSlot(step.ctx, step.hook, step.event, func(p byteProgress) { h.setProgress(task, step, p) })
		isSameAttempt := h.endStep(task, step, err)

		switch {
		case err == nil:
			retry.Reset()
			h.c.copyRequests.wakeUp()
		case isSameAttempt:
			h.c.log.Warn("partition hook failed; retrying",
				"partition", step.event.Partition.String(), "epoch", step.event.Epoch, "err", err)
			select {
			case <-h.c.ctx.Done():
			case <-step.restarted:
			case <-time.After(retry.NextBackOff()):
			}
		default:
			retry.Reset() // another attempt has started
		}
	}
}

// copyStep is one call of a hook, with the state of its task when the call began.
type copyStep struct {
	ctx       context.Context
	cancel    context.CancelFunc
	hook      CopyHook
	event     CopyEvent
	attempt   int
	restarted <-chan struct{}
}

// beginStep prepares the call of a task's next hook, and protects the data from deletion until endStep. If it
// returns false, the task's goroutine must exit.
func (h *partitionHooks) beginStep(task *copyTask) (copyStep, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if !h.hasWork(task) || h.c.ctx.Err() != nil {
		task.running = false
		return copyStep{}, false
	}
	if !h.c.copies.useForCopy(task.event.Partition, task.event.New.Lineage) {
		task.running = false // the drop hook is running; endDrop starts a new goroutine
		return copyStep{}, false
	}

	ctx, cancel := context.WithCancel(h.c.ctx)
	task.cancelHook = cancel
	if task.restarted == nil {
		task.restarted = make(chan struct{})
	}
	return copyStep{
		ctx:       ctx,
		cancel:    cancel,
		hook:      h.mu.copyHooks[task.hooksDone],
		event:     task.event,
		attempt:   task.attempt,
		restarted: task.restarted,
	}, true
}

// setProgress records the progress that a hook reports, unless the task has been restarted since the step began.
func (h *partitionHooks) setProgress(task *copyTask, step copyStep, p byteProgress) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if task.attempt == step.attempt {
		task.progress = p
	}
}

// endStep records the result of a hook. The hook counts as done only if the task was not restarted meanwhile.
func (h *partitionHooks) endStep(task *copyTask, step copyStep, hookErr error) (isSameAttempt bool) {
	step.cancel()
	succeeded := hookErr == nil
	if succeeded {
		h.c.copies.markHeld(step.event.Partition)
	}
	h.c.releaseCopy(step.event.Partition)

	h.mu.Lock()
	defer h.mu.Unlock()
	task.cancelHook = nil
	isSameAttempt = task.attempt == step.attempt
	if isSameAttempt && succeeded {
		task.hooksDone++
	}
	return isSameAttempt
}

// callInSlot calls one hook as soon as one of the maxConcurrentHooks slots is free. A hook that times out gives up its
// slot even if it keeps running.
func (h *partitionHooks) callInSlot(ctx context.Context, hook CopyHook, e CopyEvent, report func(byteProgress)) error {
	select {
	case h.slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	release := sync.OnceFunc(func() { <-h.slots })
	defer release()

	return h.c.callHook(ctx, e.Partition.String(), release, func(ctx context.Context, call *hookCall) error {
		e.reportProgress = func(p byteProgress) {
			call.noteProgress()
			report(p)
		}
		return hook(ctx, e)
	})
}
