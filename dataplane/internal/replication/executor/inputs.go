package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Other goroutines use these methods to pass inputs to an executor through its inbox.

// Deliver adds messages that arrived on one connection, with their size in bytes. If the inbox is full, Deliver drops
// the messages and returns false.
func (e *Executor) Deliver(c peer.Class, messages []peer.Message, bytes int64) bool {
	return e.inbox.addMessages(c, messages, bytes)
}

// Trim reports that the partition's file contains all entries up to sequence.
func (e *Executor) Trim(id partition.ID, sequence uint64) {
	e.tell(id, func(group *replica.ExecutorGroup, _ replica.Time) { group.Trim(id, sequence) })
}

// MarkDamaged reports that storage cannot read a part of the partition's file. A late report about a file that
// has been replaced is ignored.
func (e *Executor) MarkDamaged(id partition.ID, reason string) {
	e.tell(id, func(group *replica.ExecutorGroup, t replica.Time) {
		if local := e.Published.load(id); local != nil && local.state.IsCorrupt() {
			group.MarkDamaged(t, id, reason)
		}
	})
}

// tell calls f with a partition's group, on the executor's goroutine, without waiting. A stopped executor does not
// call f.
func (e *Executor) tell(id partition.ID, f func(*replica.ExecutorGroup, replica.Time)) {
	e.inbox.addEvent(func(t replica.Time) { f(e.touch(replica.ExecutorGroupOf(id)), t) })
}

// ask calls query on the executor's goroutine, and waits for the result. The result is false if the
// executor has stopped.
func (e *Executor) ask(query func(t replica.Time) bool) bool {
	result := make(chan bool, 1)
	isAccepted := e.inbox.addEvent(func(t replica.Time) { result <- query(t) })
	if !isAccepted {
		return false
	}
	return <-result
}

// await calls f on the executor's goroutine, and waits until it returns. A stopped executor does not call f.
func (e *Executor) await(f func(t replica.Time)) {
	e.ask(func(t replica.Time) bool {
		f(t)
		return true
	})
}
