package executor

import (
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// inbox collects the inputs for an executor. Other goroutines add inputs under a short lock.
// The executor takes everything at once, so batches grow with the load. Inputs of one kind keep
// their order. Inputs of different kinds come from different sources, and are not ordered.
type inbox struct {
	wake  chan struct{} // wake contains a token when the executor should take a batch
	limit int64         // the size in bytes above which a messageQueue rejects messages

	mu     sync.Mutex // guards the fields below
	next   batch
	closed bool
}

// batch contains the inputs that an executor takes from its inbox in one step.
type batch struct {
	events     []event
	beacons    messageQueue
	messages   messageQueue
	synced     []syncedRecords
	operations []replica.Operation
}

// event is a rare input, such as a map, the state of a connection, or the end of a snapshot.
type event func(now replica.Time)

// messageQueue is a list of messages with their total size. Beacons use a separate queue, so that other messages
// cannot crowd them out.
type messageQueue struct {
	list  []peer.Message
	bytes int64
}

// syncedRecords reports that the records after+1 to upTo of an executor group are on disk.
type syncedRecords struct {
	group       int
	after, upTo uint64
}

func newInbox(limit int64) *inbox {
	return &inbox{wake: make(chan struct{}, 1), limit: limit}
}

// addEvent returns false if the inbox is closed.
func (in *inbox) addEvent(f event) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		return false
	}
	in.next.events = append(in.next.events, f)
	in.signal()
	return true
}

// addMessages returns false if the inbox is closed or full. The inbox may drop messages, because
// senders resend what is not acknowledged.
func (in *inbox) addMessages(c peer.Class, messages []peer.Message, bytes int64) bool {
	in.mu.Lock()
	defer in.mu.Unlock()

	queue := &in.next.messages
	if c == peer.Beacon {
		queue = &in.next.beacons
	}
	if in.closed || queue.bytes > in.limit {
		return false
	}

	queue.bytes += bytes
	queue.list = append(queue.list, messages...)
	in.signal()
	return true
}

func (in *inbox) addSynced(group int, after, upTo uint64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		return
	}
	in.next.synced = append(in.next.synced, syncedRecords{group: group, after: after, upTo: upTo})
	in.signal()
}

// addOperation returns false if the inbox is closed.
func (in *inbox) addOperation(op *replica.Operation) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		return false
	}
	in.next.operations = append(in.next.operations, *op)
	in.signal()
	return true
}

// signal wakes the executor.
func (in *inbox) signal() {
	select {
	case in.wake <- struct{}{}:
	default: // a token is already pending
	}
}

// take returns all pending inputs. It empties the previous batch, and reuses that batch's memory for
// the next inputs.
func (in *inbox) take(previous batch) batch {
	previous.reset()
	in.mu.Lock()
	defer in.mu.Unlock()
	taken := in.next
	in.next = previous
	return taken
}

// close makes the inbox reject all further inputs.
func (in *inbox) close() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closed = true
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
