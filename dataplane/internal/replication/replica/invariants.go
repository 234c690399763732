package replica

import (
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
	"github.com/holdfast-io/holdfast/partition"
)

// The functions in this file restate the protocol's rules directly before the steps that cannot be undone. They repeat
// conditions on purpose instead of calling the code that chose the step, so that one mistake does not defeat both.
//
// They compare only what this replica computed or has already validated. For example, a follower asserts nothing about
// the locks in its primary's entries, and nothing is asserted about a log that was loaded from disk.

// String describes the replica in the message of a failed assertion.
func (r *replica) String() string { return fmt.Sprintf("%+v", r.status()) }

// String describes the group in the message of a failed assertion.
func (g *ExecutorGroup) String() string {
	return fmt.Sprintf("executor group of %s with %d records so far", g.cfg.Self.Node, g.lastRecord)
}

// assertMayAck checks an acknowledgement of the entries up to sequence.
func (r *replica) assertMayAck(sequence uint64) {
	invariant.Assert(sequence <= r.durable, "an acknowledged entry is on disk (W2)", r)
	invariant.Assert(sequence <= r.matched, "an acknowledged entry matches the primary's log (W2)", r)
	invariant.Assert(r.adoptedDurable >= r.conf.Epoch, "the epoch of an acknowledgement is on disk (W4)", r)
	invariant.Assert(r.mark != partition.Diverged, "a diverged copy acknowledges nothing (C9)", r)
}

// assertMayCommit checks a primary's commit of the entries up to sequence.
func (r *replica) assertMayCommit(sequence uint64) {
	if !invariant.Enabled {
		return
	}

	invariant.Assert(sequence <= r.durable, "a committed entry is on the primary's disk (W3)", r)
	invariant.Assert(sequence >= r.takeover.noopSequence, "a new primary commits its no-op entry first (T3)", r)
	invariant.Assert(len(r.conf.Replicas) >= r.conf.MinInSync, "a commit requires min-in-sync replicas (W3)", r)
	invariant.Assert(r.adoptedDurable >= r.conf.Epoch, "the epoch of a commit is on disk (W4)", r)
	invariant.Assert(r.group.now >= r.commitsBlockedUntil, "a commit waits for the grants of removed replicas (C3)", r)
	invariant.Assert(r.hold == hold{}, "a held primary commits nothing (B1)", r)

	for _, pr := range r.progress {
		if pr.match >= sequence {
			continue
		}
		invariant.Assert(!pr.inSync, "a commit requires every in-sync replica (W3)", r)
		if r.change != nil {
			_, isBeingAdded := partition.FindReplica(r.change.Replicas, pr.node)
			invariant.Assert(!isBeingAdded, "a commit requires the replicas of the change in flight (C2)", r)
		}
	}
}

// assertMayAppend checks the next entry of the log, in any role.
func (r *replica) assertMayAppend(e *entry.Entry) {
	last := r.log.last()
	invariant.Assert(e.Sequence == last.Sequence+1, "the log has no gaps (W2)", r)
	invariant.Assert(!r.installingSnapshot, "a copy that is being replaced logs nothing (K1)", r)

	// The current epoch is always allowed, because a damaged disk could supply a log that ends in a later one.
	if e.Epoch != r.conf.Epoch {
		invariant.Assert(e.Epoch >= last.Epoch, "the epochs of a log never decrease (T2)", r)
		invariant.Assert(e.Epoch < r.conf.Epoch, "no entry is from a future epoch (W4)", r)
	}
}

// assertMayCreate checks an entry that this replica creates as primary.
func (r *replica) assertMayCreate(e *entry.Entry) {
	if !invariant.Enabled {
		return
	}

	invariant.Assert(r.role >= Committing, "only a primary that has compared the logs creates entries (T1)", r)
	invariant.Assert(!r.rangeHolds.holdsEntry(e), "a primary logs nothing that a list holds (S4)", r)
	if step := e.Step(); step != nil {
		r.assertMayLogStep(e, step)
	}

	if locks := &r.transactions.locks; len(locks.keys) > 0 && e.Kind != entry.Finish {
		for i := range e.WriteCount() {
			invariant.Assert(!locks.isLocked(e.Write(i).Key), "only a Finish writes a locked key (X3)", r)
		}
	}
}

// assertMayLogStep checks a primary's entry of two-phase commit.
func (r *replica) assertMayLogStep(e *entry.Entry, step *entry.Step) {
	known := r.transactions.byID[step.ID]
	isOpen := known != nil && known.endedBy == noSequence

	switch e.Kind {
	case entry.Prepare:
		invariant.Assert(known == nil || known.Kind != entry.Prepare, "a try locks a partition once (X1)", r)
		for _, key := range e.Lock().Keys {
			invariant.Assert(!r.transactions.locks.isLocked(key), "locks are exclusive (X3)", r)
		}
	case entry.Decide:
		invariant.Assert(!r.attempts.isBarred(step.ID), "an aborted try never commits (X5)", r)
		invariant.Assert(step.HomeEpoch == r.conf.Epoch, "a try commits only in the epoch that it names (X4)", r)
	case entry.Finish:
		invariant.Assert(isOpen && known.Kind == entry.Prepare, "a Finish ends an open lock (X7)", r)
	case entry.Forget:
		invariant.Assert(isOpen && known.Kind == entry.Decide, "a Forget ends an open commit record (X8)", r)
	default: // no other kind of entry has a step
	}
}
