package state

import (
	"cmp"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// This file records the events of accepted changes to partitions. One cause often changes hundreds of
// partitions in many commands, and an event for each would push all others out of the log. The partitions are
// therefore collected in one batch per node and code.
//
// The texts may change between releases, but the codes must not, because snapshots store them.

// failNode records why a node failed, followed by the consequences. The batches are closed immediately, because
// operators are waiting to see the failover.
func (rec *eventRecorder) failNode(c FailNode, r Result) {
	if !rec.mapChanged() {
		return
	}

	if c.Suspicion != nil {
		rec.begin(rec.next, *c.Suspicion)
	}
	rec.recordChanges(c.Changes, r, &c)
	rec.endBatches()
}

// recordChanges records the accepted changes. failure is nil unless a node that failed or shut down caused them.
func (rec *eventRecorder) recordChanges(list []partition.Change, r Result, failure *FailNode) {
	for i := range list {
		if r.Partitions[i].Err == nil {
			rec.recordPartition(list[i].Partition, causeOf(&list[i], failure))
		}
	}
}

// recordLosses records the accepted losses of corrupt replicas.
func (rec *eventRecorder) recordLosses(list []Loss, r Result) {
	for i, loss := range list {
		if r.Partitions[i].Err == nil {
			reason := fmt.Sprintf("the copy is corrupt on %s", loss.Node)
			rec.recordPartition(loss.Partition, changeCause{reason: reason})
		}
	}
}

// recordAllPartitions records the changes of a command that may have changed any partition.
func (rec *eventRecorder) recordAllPartitions(reason string) {
	for i := range rec.old.Partitions {
		if rec.old.Partitions[i].Epoch != rec.next.Partitions[i].Epoch {
			rec.recordPartition(partition.ID(i), changeCause{reason: reason})
		}
	}
}

// changeCause is why a partition changed.
type changeCause struct {
	reason     string
	isShutdown bool          // a node is shutting down
	isFailure  bool          // a node has failed
	silence    time.Duration // how long ago that node failed
}

// severity returns how urgent it is that a partition has lost its primary or a replica for this cause.
func (c changeCause) severity() string {
	if c.isShutdown {
		return severityInfo
	}
	return severityWarning
}

// causeOf returns the cause of a change. failure is nil unless the change is part of a FailNode.
func causeOf(change *partition.Change, failure *FailNode) changeCause {
	switch {
	case failure == nil:
		return changeCause{reason: change.Reason}
	case failure.Suspicion == nil:
		return changeCause{reason: string(failure.Node) + " is shutting down", isShutdown: true}
	default: // the suspicion's own event gives the details
		return changeCause{reason: string(failure.Node) + " has failed", isFailure: true, silence: failure.Silence}
	}
}

// recordPartition records a partition's new primary, and its replicas that are no longer in sync.
func (rec *eventRecorder) recordPartition(id partition.ID, cause changeCause) {
	rec.recordPrimary(id, cause)
	rec.recordOutOfSync(id, cause)
}

// partitionEvent describes one kind of change to a partition.
type partitionEvent struct {
	code      string // the eventBatch.Code
	kind      partition.EventKind
	severity  string
	took      time.Duration
	one, many string // the singular and plural wordings, which follow the number of partitions
}

// recordPrimary records the change of a partition's primary, if there is one.
func (rec *eventRecorder) recordPrimary(id partition.ID, cause changeCause) {
	before, after := &rec.old.Partitions[id], &rec.next.Partitions[id]
	move, moving := rec.old.Move(id)
	switch {
	case before.Primary == after.Primary:
		// There was no failover.
	case after.Primary == "":
		rec.gatherPartition(id, before.Primary, cause.reason, partitionEvent{
			code: "no-primary", kind: partition.EventFailover, severity: severityCritical,
			one: "partition has no primary", many: "partitions have no primary",
		})
	case cause.isShutdown:
		rec.gatherPartition(id, before.Primary, cause.reason, partitionEvent{
			code: "handover", kind: partition.EventRestart,
			one: "partition was handed over", many: "partitions were handed over",
		})
	case !cause.isFailure && moving && partition.Successor(move, before) == after.Primary:
		// The move's own event covers this handover.
	default:
		subject := cmp.Or(before.Primary, after.Primary) // the partition may have had no primary
		rec.gatherPartition(id, subject, cause.reason, partitionEvent{
			code: "new-primary", kind: partition.EventFailover, severity: cause.severity(), took: cause.silence,
			one: "partition has a new primary", many: "partitions have a new primary",
		})
	}
}

// recordOutOfSync records the in-sync replicas of a partition that have become learners.
func (rec *eventRecorder) recordOutOfSync(id partition.ID, cause changeCause) {
	for _, r := range rec.old.Partitions[id].Replicas {
		if !rec.next.Partitions[id].IsLearner(r.Node) {
			continue
		}

		rec.gatherPartition(id, r.Node, cause.reason, partitionEvent{
			code: "out-of-sync", kind: partition.EventReplica, severity: cause.severity(),
			one: "replica is out of sync", many: "replicas are out of sync",
		})
		if _, isActive := rec.findCondition(outOfSync, string(r.Node)); !isActive {
			rec.begin(rec.next, Condition{Kind: outOfSync, Subject: string(r.Node)})
		}
	}
}

// gatherPartition adds a partition to a node's batch of an event.
func (rec *eventRecorder) gatherPartition(id partition.ID, node partition.NodeID, reason string, e partitionEvent) {
	rec.gather(e.code, node, id, e.took, func() (Event, string) {
		text := withReason("1 "+e.one, reason)
		one := Event{Kind: e.kind, Severity: e.severity, Nodes: []partition.NodeID{node}, Text: text}
		return one, withReason(e.many, reason)
	})
}

func withReason(text, reason string) string {
	if reason == "" {
		return text
	}
	return text + ". Reason: " + reason
}
