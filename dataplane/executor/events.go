package executor

import (
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Deliver adds messages that arrived on one connection, with their size in bytes. It returns false
// if the inbox has no room for them. Then they are lost.
func (e *Executor) Deliver(c peer.Class, messages []peer.Message, bytes int64) bool {
	if c == peer.Beacon {
		return e.inbox.addBeacons(messages, bytes)
	}
	return e.inbox.addMessages(messages, bytes)
}

// Trim reports that the partition's file has all entries up to sequence.
func (e *Executor) Trim(id partition.ID, sequence uint64) {
	e.inbox.addEvent(func(replica.Time) { e.touch(replica.ShardOf(id)).Trim(id, sequence) })
}

// MarkDamaged reports that storage cannot read a part of the partition's file.
func (e *Executor) MarkDamaged(id partition.ID, reason string) {
	e.inbox.addEvent(func(t replica.Time) { e.touch(replica.ShardOf(id)).MarkDamaged(t, id, reason) })
}

// changeNotSent reports to the replica that no coordinator received its proposal (C1).
func (e *Executor) changeNotSent(change partition.Change) {
	e.inbox.addEvent(func(t replica.Time) {
		e.touch(replica.ShardOf(change.Partition)).ChangeNotSent(t, change)
	})
}

// ask calls query on the executor's goroutine, and waits for the result. The result is false if the
// executor has stopped.
func (e *Executor) ask(query func(t replica.Time) bool) bool {
	result := make(chan bool, 1)
	return e.inbox.addEvent(func(t replica.Time) { result <- query(t) }) && <-result
}
