package executor

import (
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// inbox has the inputs that wait for an executor. Other goroutines add inputs under a short lock.
// The executor takes everything at once, so batches grow with the load. Inputs of one kind keep
// their order. Inputs of different kinds come from different sources, and have no common order.
type inbox struct {
	wake  chan struct{} // the channel has a token if inputs may be waiting
	limit int64         // the most bytes in each message queue

	mu     sync.Mutex
	next   batch
	closed bool
}

// batch has the inputs that an executor takes from its inbox.
type batch struct {
	events     []event
	beacons    messageQueue // the executor handles beacons first, because leases depend on them
	messages   messageQueue
	synced     []syncedRecords
	operations []replica.Operation // each operation has a *request as its Tag
}

// event is a rare input, such as a map, the state of a connection, or the end of a snapshot.
type event func(now replica.Time)

// messageQueue has messages with their size in bytes. Beacons have a queue of their own, so that other
// messages leave room for beacons.
type messageQueue struct {
	list  []peer.Message
	bytes int64
}

// syncedRecords reports that the records after+1 to upTo of a shard are on disk.
type syncedRecords struct {
	shard       int
	after, upTo uint64
}

func newInbox(limit int64) *inbox {
	return &inbox{wake: make(chan struct{}, 1), limit: limit}
}

// addEvent returns false if the inbox is closed.
func (b *inbox) addEvent(f event) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.next.events = append(b.next.events, f)
	b.signal()
	return true
}

// addMessages returns false if the inbox is closed or full. The inbox may drop messages, because
// senders repeat what is not acknowledged.
func (b *inbox) addMessages(m []peer.Message, bytes int64) bool {
	return b.add(&b.next.messages, m, bytes)
}

// addBeacons is addMessages for beacons and their replies.
func (b *inbox) addBeacons(m []peer.Message, bytes int64) bool {
	return b.add(&b.next.beacons, m, bytes)
}

func (b *inbox) add(to *messageQueue, m []peer.Message, bytes int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed || to.bytes > b.limit {
		return false
	}
	to.bytes += bytes
	to.list = append(to.list, m...)
	b.signal()
	return true
}

func (b *inbox) addSynced(shard int, after, upTo uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.next.synced = append(b.next.synced, syncedRecords{shard: shard, after: after, upTo: upTo})
	b.signal()
}

// addOperation returns false if the inbox is closed.
func (b *inbox) addOperation(op *replica.Operation) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.next.operations = append(b.next.operations, *op)
	b.signal()
	return true
}

// notify wakes the executor without an input.
func (b *inbox) notify() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.signal()
}

// signal wakes the executor. The caller holds mu.
func (b *inbox) signal() {
	select {
	case b.wake <- struct{}{}:
	default: // the channel has a token already
	}
}

// take returns all inputs that wait. It empties the previous batch, and reuses that batch's memory for
// the next inputs.
func (b *inbox) take(previous batch) batch {
	previous.reset()
	b.mu.Lock()
	defer b.mu.Unlock()
	taken := b.next
	b.next = previous
	return taken
}

// close makes the inbox refuse all further inputs.
func (b *inbox) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
}

// keptCapacity is the largest capacity, in elements, that an emptied slice keeps.
const keptCapacity = 4096

func (b *batch) reset() {
	b.events = emptied(b.events)
	b.beacons = messageQueue{list: emptied(b.beacons.list)}
	b.messages = messageQueue{list: emptied(b.messages.list)}
	b.synced = emptied(b.synced)
	b.operations = emptied(b.operations)
}

// emptied returns the slice without elements, and clears the array, so that the array keeps nothing
// alive. emptied returns nil if a burst made the slice large.
func emptied[T any](s []T) []T {
	if cap(s) > keptCapacity {
		return nil
	}
	return slices.Delete(s, 0, len(s))
}

// Deliver adds messages that arrived on one connection, with their size in bytes. If the inbox has no
// room, Deliver drops the messages and returns false.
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
