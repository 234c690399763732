package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// maxConcurrentHooks limits the number of partitions whose hooks run concurrently.
	maxConcurrentHooks = 8
	// hookRetryMin and hookRetryMax limit the delay after a failed hook.
	hookRetryMin, hookRetryMax = 100 * time.Millisecond, 10 * time.Second
)

// CopyEvent describes a partition that this node must copy.
type CopyEvent struct {
	Partition partition.ID
	Epoch     partition.Epoch
	Reason    string                   // an explanation for operators
	CopyFrom  *Node                    // the partition's primary
	CopyTo    *Node                    // this node
	Old, New  *partition.Configuration // Old is nil if the client does not know the earlier configuration
	// Sequence separates the data to copy from new writes. The primary sends every write
	// with this sequence or a higher one to this node. Every acknowledged write below it is
	// in the primary's data. The hook must therefore replace all local data below Sequence with the
	// primary's, and keep the rest.
	Sequence uint64

	reportProgress func(byteProgress)
}

// byteProgress is how much of a partition a hook has copied.
type byteProgress struct{ copied, total int64 }

// ReportProgress reports how many bytes the hook has copied, and how many there are in all, or
// 0 if that is unknown. Operators see both in "holdfast moves". A hook that runs for longer
// than Config.HookTimeout must report progress, or its context is cancelled and the coordinators
// cancel the move.
func (e CopyEvent) ReportProgress(copied, total int64) {
	if e.reportProgress != nil {
		e.reportProgress(byteProgress{copied, total})
	}
}

// CopyHook copies a partition to this node: see Protocol.OnCopy. The context
// is cancelled when the copy is not needed any more, when the Client is closed, and after
// Config.HookTimeout without progress.
type CopyHook func(ctx context.Context, e CopyEvent) error

// OnCopy registers a hook that copies a partition from its primary to this node.
// The client calls the hook when this node is a learner of the partition and the primary has
// opened a copy. Once all registered hooks have returned nil, the primary proposes this
// node as an in-sync replica.
//
// Each partition has its own goroutine, and at most 8 partitions are copied concurrently.
// If the hook returns an error or panics, it is called again after a delay of 100 ms to 10 s.
// It is also called again, with a higher Sequence, if the copy may have become
// incomplete. A hook that is registered late is called for the current copies too.
func (pr Protocol) OnCopy(hook CopyHook) {
	c := pr.c
	c.hooks.addCopyHook(hook)
	c.redeliver()
	c.copyRequests.wakeUp()
}

// partitionHooks runs the hooks that copy and delete partitions.
type partitionHooks struct {
	c     *Client
	slots chan struct{} // holds one token for each running hook
	wg    sync.WaitGroup
	mu    struct {
		sync.Mutex
		copyHooks []CopyHook
		tasks     map[partition.ID]*copyTask
		lastMap   *partition.Map // the source of CopyEvent.Old; empty before the first map

		dropHook DropHook // nil until OnDrop is called
		// drops contains the partitions for which runDrop is running. The function cancels the context of
		// the running hook; it is nil while none runs.
		drops map[partition.ID]context.CancelFunc
	}
}

func (h *partitionHooks) init(c *Client) {
	h.c = c
	h.slots = make(chan struct{}, maxConcurrentHooks)
	h.mu.tasks = make(map[partition.ID]*copyTask)
	h.mu.lastMap = &partition.Map{}
	h.mu.drops = make(map[partition.ID]context.CancelFunc)
}

func (h *partitionHooks) addCopyHook(hook CopyHook) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.copyHooks = append(slices.Clip(h.mu.copyHooks), hook)
}

// handleMap starts and ends copies according to a new map.
func (h *partitionHooks) handleMap(m *partition.Map) {
	if h.c.config.isFollower {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.mu.lastMap
	h.mu.lastMap = m

	for i := range m.Partitions {
		h.updateTask(last, m, &m.Partitions[i])
	}

	if h.c.namesSelf(m) {
		h.c.copies.addRoles(m, h.c.config.NodeID)
	}
	h.updateDrops()
}

// updateTask starts, updates or ends the copy of a partition whose configuration in m is cur. The caller holds mu.
func (h *partitionHooks) updateTask(last, m *partition.Map, cur *partition.Configuration) {
	task := h.mu.tasks[cur.ID]
	switch {
	case h.mustCopy(m, cur):
		if task == nil {
			task = &copyTask{}
			h.mu.tasks[cur.ID] = task
		}
		before, _ := last.Partition(cur.ID)
		h.ensureCopy(task, m, cur, before)
	case task != nil && task.running:
		task.cancelCopy() // the task stays until its goroutine has exited, so that hooks never overlap
	case task != nil:
		delete(h.mu.tasks, cur.ID)
	}
}

// mustCopy reports whether this incarnation must copy the partition: it is a learner, and
// there is a primary to copy from.
func (h *partitionHooks) mustCopy(m *partition.Map, cur *partition.Configuration) bool {
	r, found := partition.FindReplica(cur.Learners, h.c.config.NodeID)
	isLearner := found && r.Store == h.c.config.Protocol.Store && h.c.namesSelf(m)
	return isLearner && cur.Primary != "" && h.c.maps.Fenced() == nil
}

// ensureCopy starts to copy a partition, or updates the copy to a new epoch. The caller holds mu.
func (h *partitionHooks) ensureCopy(task *copyTask, m *partition.Map, cur, before *partition.Configuration) {
	from, known := m.Node(cur.Primary)
	to, _ := m.Node(h.c.config.NodeID)
	if !known {
		return
	}

	isEventOutdated := cur.Epoch != task.event.Epoch || !task.needed
	if isEventOutdated {
		if !task.remainsValid(cur, from) {
			task.restart(noSequence)
		}
		task.needed = true
		task.event = CopyEvent{
			Partition: cur.ID,
			Epoch:     cur.Epoch,
			Reason:    "this node is a learner of the partition",
			// Clones keep a long-running hook from holding the whole map in memory.
			CopyFrom: from.Clone(),
			CopyTo:   to.Clone(),
			Old:      before.Clone(),
			New:      cur.Clone(),
			Sequence: task.event.Sequence,
		}
		h.c.copyRequests.wakeUp()
	}
	h.startWorker(task)
}

// startWorker starts a goroutine for a partition's hooks if one is needed. The caller holds
// mu.
func (h *partitionHooks) startWorker(task *copyTask) {
	if h.hasWork(task) && !task.running && h.c.ctx.Err() == nil {
		task.running = true
		h.wg.Go(func() { h.runHooks(task) })
	}
}

// hasWork reports whether hooks of a partition must be called. The caller holds mu.
func (h *partitionHooks) hasWork(task *copyTask) bool {
	return task.needed && task.hooksDone < len(h.mu.copyHooks) && task.isOpened()
}

// copyOpened handles the primary's hint that a copy is open. It ends an earlier copy of the
// partition and calls the hooks for this one.
func (h *partitionHooks) copyOpened(from protocol.NodeIncarnation, hint protocol.CopyHint) {
	h.mu.Lock()
	defer h.mu.Unlock()

	task := h.mu.tasks[hint.Partition]
	if task == nil || !task.needed {
		return
	}
	isFromPrimary := task.event.Epoch == hint.Epoch && protocol.IncarnationOf(task.event.CopyFrom) == from
	isNewCopy := hint.Sequence > task.event.Sequence // a hint may be repeated, or arrive late
	if !isFromPrimary || !isNewCopy {
		return
	}

	task.restart(hint.Sequence)
	h.startWorker(task)
	h.c.copyRequests.wakeUp() // without hooks the copy is finished already
}

// progress returns what the running hooks have copied, for the heartbeat.
func (h *partitionHooks) progress() (out []liveness.Learner) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, task := range h.mu.tasks {
		if task.needed && task.progress != (byteProgress{}) {
			// Epoch stays zero, because the coordinators would otherwise compare the replica's log entries.
			out = append(out, liveness.Learner{
				Partition:   id,
				CopiedBytes: task.progress.copied,
				TotalBytes:  task.progress.total,
			})
		}
	}
	return out
}

// waitDone waits until all hooks have returned. The client's context must be done.
func (h *partitionHooks) waitDone() { h.wg.Wait() }
