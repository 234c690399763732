package executor

import (
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// inbox collects the inputs for an executor. Other goroutines add inputs under a short lock.
// The executor takes everything at once, so batches grow with the load. Inputs of one kind keep
// their order. Inputs of different kinds come from different sources, and are not ordered.
type inbox struct {
	wake  chan struct{} // the channel holds a token if inputs may be waiting
	limit int64         // the size limit of each message queue, in bytes

	mu     sync.Mutex
	next   batch
	closed bool
}

// batch contains the inputs that an executor takes from its inbox in one step.
type batch struct {
	events     []event
	beacons    messageQueue // the executor handles beacons first, because leases depend on them
	messages   messageQueue
	synced     []syncedRecords
	operations []replica.Operation // each operation's Tag is its *request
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
// senders resend what is not acknowledged.
func (b *inbox) addMessages(c peer.Class, m []peer.Message, bytes int64) bool {
	to := &b.next.messages
	if c == peer.Beacon {
		to = &b.next.beacons
	}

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

func (b *inbox) addSynced(group int, after, upTo uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.next.synced = append(b.next.synced, syncedRecords{group: group, after: after, upTo: upTo})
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

// signal wakes the executor.
func (b *inbox) signal() {
	select {
	case b.wake <- struct{}{}:
	default: // a token is already pending
	}
}

// take returns all pending inputs. It empties the previous batch, and reuses that batch's memory for
// the next inputs.
func (b *inbox) take(previous batch) batch {
	previous.reset()
	b.mu.Lock()
	defer b.mu.Unlock()
	taken := b.next
	b.next = previous
	return taken
}

// close makes the inbox reject all further inputs.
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

// Deliver adds messages that arrived on one connection, with their size in bytes. If the inbox is full, Deliver drops
// the messages and returns false.
func (e *Executor) Deliver(c peer.Class, messages []peer.Message, bytes int64) bool {
	return e.inbox.addMessages(c, messages, bytes)
}

// Trim reports that the partition's file contains all entries up to sequence.
func (e *Executor) Trim(id partition.ID, sequence uint64) {
	e.tell(id, func(group *replica.ExecutorGroup, _ replica.Time) { group.Trim(id, sequence) })
}

// MarkDamaged reports that storage cannot read a part of the partition's file. A late report about a copy that
// has been replaced is ignored.
func (e *Executor) MarkDamaged(id partition.ID, reason string) {
	e.tell(id, func(group *replica.ExecutorGroup, t replica.Time) {
		if at := e.Published.load(id); at != nil && at.state.IsCorrupt() {
			group.MarkDamaged(t, id, reason)
		}
	})
}

// tell calls f with a partition's group, on the executor's goroutine.
func (e *Executor) tell(id partition.ID, f func(*replica.ExecutorGroup, replica.Time)) {
	e.inbox.addEvent(func(t replica.Time) { f(e.touch(replica.ExecutorGroupOf(id)), t) })
}

// ask calls query on the executor's goroutine, and waits for the result. The result is false if the
// executor has stopped.
func (e *Executor) ask(query func(t replica.Time) bool) bool {
	result := make(chan bool, 1)
	return e.inbox.addEvent(func(t replica.Time) { result <- query(t) }) && <-result
}

// frameBytes is the size from which a frame is sent without waiting for more messages. A frame may
// be larger if one message is.
const frameBytes = 256 << 10

// outbox encodes the messages of an executor's replicas. For each batch of inputs it sends one frame on
// each connection, or several frames if the messages are large. Only the executor's goroutine uses it.
type outbox struct {
	links   *peer.Links
	metrics *metrics.Counters
	host    Host

	frames map[partition.NodeID]*frames
	filled []*frames // the frames that are not empty
}

// frames buffers the encoded messages for one node.
type frames struct {
	to       partition.NodeID
	entries  []byte
	large    []byte               // entries with large values, and entries that must not overtake them
	detached []wire.DetachedValue // the large values, which are not copied
	acks     []byte               // acknowledgements, and all other messages that carry no entries
	beacon   []byte
}

func newOutbox(c *Config) *outbox {
	return &outbox{links: c.Links, metrics: c.Metrics, host: c.Host, frames: map[partition.NodeID]*frames{}}
}

// add encodes the messages of an executor group.
func (o *outbox) add(group int, envelopes []replica.Envelope) {
	for i := range envelopes {
		m := &envelopes[i].Message
		f := o.frames[envelopes[i].To]
		if f == nil {
			f = &frames{to: envelopes[i].To}
			o.frames[f.to] = f
		}
		if len(f.entries)+len(f.large)+len(f.acks)+len(f.beacon) == 0 {
			o.filled = append(o.filled, f)
		}

		o.metrics.MessagesSent[m.Kind].Inc()
		o.encode(f, group, m)
	}
}

// encode appends a message to the frame for its kind. A frame that is full, or contains a large value, is
// sent at once.
func (o *outbox) encode(f *frames, group int, m *replica.Message) {
	switch {
	case m.Kind == replica.BeaconMessage || m.Kind == replica.BeaconReplyMessage:
		m.Partition = partition.ID(group) // a beacon addresses a group, whose number is the same on every node
		f.beacon = wire.AppendMessage(f.beacon, m)
	case m.Kind != replica.Append && m.Kind != replica.FetchReply:
		f.acks = wire.AppendMessage(f.acks, m)
		if len(f.acks) >= frameBytes {
			o.send(f.to, peer.Data, transport.PriorityUrgent, &f.acks)
		}
	case m.Large:
		f.large = wire.AppendMessageDetached(f.large, &f.detached, m)
		o.send(f.to, peer.Large, transport.PriorityHigh, &f.large, peer.Shared(f.detached)...)
		clear(f.detached)
		f.detached = f.detached[:0]
	default:
		f.entries = wire.AppendMessage(f.entries, m)
		if len(f.entries) >= frameBytes {
			o.send(f.to, peer.Data, transport.PriorityHigh, &f.entries)
		}
	}
}

// flush sends all buffered messages.
func (o *outbox) flush() {
	for _, f := range o.filled {
		o.send(f.to, peer.Beacon, transport.PriorityNormal, &f.beacon)
		o.send(f.to, peer.Data, transport.PriorityUrgent, &f.acks)
		o.send(f.to, peer.Data, transport.PriorityHigh, &f.entries)
	}
	o.filled = o.filled[:0]
}

// send sends a frame and empties it. A frame that cannot be sent is lost: replicas resend messages
// that are not acknowledged.
//
// On the data connection, acknowledgements go before entries, and entries before forwarded
// operations. A primary removes a secondary whose acknowledgements are late (C3). Acknowledgements
// may overtake entries. This order is safe, because in one epoch the entries of a partition go in one
// direction only, and replicas ignore messages of other epochs.
func (o *outbox) send(
	to partition.NodeID, c peer.Class, priority transport.Priority, frame *[]byte, shared ...transport.Shared,
) {
	if len(*frame) == 0 {
		return
	}

	link := o.links.Get(to, c)
	maySend := link != nil && o.host.Fenced() == nil
	if !maySend || link.SendPriority(priority, *frame, shared...) != nil {
		o.metrics.FramesUnsent.Inc()
	} else {
		o.metrics.FramesSent.Inc()
	}

	if cap(*frame) > 4*frameBytes {
		*frame = nil // the memory of a burst is freed
		return
	}
	*frame = (*frame)[:0]
}
