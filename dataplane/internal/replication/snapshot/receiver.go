package snapshot

import (
	"bytes"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// A transfer is a series of requests, called parts: one partBegin, any number of partChunk, and a partEnd that installs
// the snapshot. The sender waits for each reply. After a broken connection it sends a partResume to learn how many
// parts have arrived. A partAbort, a failed part, a timeout or a newer transfer ends it and deletes its files.

// maxIncoming limits how many snapshots a node receives concurrently.
const maxIncoming = 32

// maxWaitingParts is how many parts (requests) of one transfer may be queued. A sender sends one at a time, but a part
// from a broken connection may still be queued when each later connection adds a partResume.
const maxWaitingParts = 4

// ReceiverConfig contains the parts of a node that a Receiver uses.
type ReceiverConfig struct {
	Partitions int // the number of partitions in the cluster
	// Memory limits the bytes that all open transfers hold, assuming that each holds one value of the largest size.
	// Zero means no limit.
	Memory      int64
	Learners    Learners
	Destination Destination
	Counter     Counter
	Compressor  *Compressor
}

// maxOpen returns how many snapshots the node receives concurrently. The limit always suffices for two sending nodes.
func (c *ReceiverConfig) maxOpen() int {
	if c.Memory == 0 {
		return maxIncoming
	}
	affordable := c.Memory / peer.MaxValue
	return int(min(max(affordable, 2*maxSenders), maxIncoming))
}

// Learners are the replicas on this node that snapshots replace. The methods may block.
type Learners interface {
	// WantsSnapshot reports whether the learner can use the snapshot.
	WantsSnapshot(meta replica.SnapshotMeta) bool
	// StartSnapshotInstall reports whether the learner's files may be replaced. If so, the learner
	// ignores messages until one of the next two methods is called.
	StartSnapshotInstall(meta replica.SnapshotMeta) bool
	// FinishSnapshotInstall reports that the learner's files were replaced.
	FinishSnapshotInstall(meta replica.SnapshotMeta, state *storage.Partition)
	// AbortSnapshotInstall reports that the learner's files were not replaced.
	AbortSnapshotInstall(meta replica.SnapshotMeta)
}

// Destination is the storage that snapshots are written to.
type Destination interface {
	// SpaceForSnapshot returns the disk space available to a partition's snapshot of that size. It may be negative.
	SpaceForSnapshot(id partition.ID, bytes int64) int64
	// Receive creates the files of a new replica.
	Receive(id partition.ID, lineage uint32, applied entry.Position) (*storage.Installer, error)
}

// Receiver receives the snapshots that primaries send to the learners on this node. Each transfer
// runs in its own goroutine, which writes the parts to disk. Methods are safe for concurrent use.
type Receiver struct {
	ReceiverConfig
	idleTimeout time.Duration
	goroutines  sync.WaitGroup
	largeSlot   chan struct{} // a semaphore for one large chunk at a time, because writing one makes two more copies

	mu     sync.Mutex // mu guards the fields below
	closed bool
	open   map[incomingKey]*incoming
	// latestDone maps each partition to a channel that is closed when the partition's latest transfer ends.
	latestDone map[partition.ID]chan struct{}
	// tooLarge records each partition's latest snapshot if it would not fit even without the other transfers.
	tooLarge map[partition.ID]replica.SnapshotMeta
}

var _ peer.SnapshotReceiver = (*Receiver)(nil)

// incomingKey identifies a transfer. It contains the sender's incarnation rather than the connection,
// because the connection may change.
type incomingKey struct {
	peer replica.Peer
	transferID
}

// NewReceiver returns a receiver without transfers.
func NewReceiver(c ReceiverConfig) *Receiver {
	return &Receiver{
		ReceiverConfig: c,
		idleTimeout:    idleTimeout,
		largeSlot:      make(chan struct{}, 1),
		open:           map[incomingKey]*incoming{},
		latestDone:     map[partition.ID]chan struct{}{},
		tooLarge:       map[partition.ID]replica.SnapshotMeta{},
	}
}

// Request handles one part. It does not block: the transfer's goroutine replies.
func (r *Receiver) Request(from *peer.Session, request []byte, reply func([]byte)) {
	kind, id, body, err := decodePart(request)
	if err != nil {
		reply(encodeReply(err))
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	key := incomingKey{peer: from.Peer, transferID: id}
	if kind == partBegin {
		if err := r.begin(key, from, body, reply); err != nil {
			reply(encodeReply(err))
		}
		return
	}

	in := r.attach(key, from, kind, body)
	if in == nil {
		reply(encodeReply(errNoTransfer))
		return
	}

	p := incomingPart{kind: kind, body: body, reply: reply}
	if len(request) <= transport.OwnedBodySize { // a shorter request is valid only during this call
		p.body = bytes.Clone(body)
	}
	select {
	case in.parts <- p:
	default:
		reply(encodeReply(fmt.Errorf("%w: part sent before the previous one was acknowledged", errMalformed)))
	}
}

// attach returns the transfer that a part belongs to, or nil if there is none on this connection.
// partResume and partAbort move the transfer to their connection, unless the transfer already uses a
// later connection. The caller holds mu.
func (r *Receiver) attach(key incomingKey, from *peer.Session, kind partKind, body []byte) *incoming {
	in := r.open[key]
	if in == nil {
		return nil
	}

	if kind == partResume {
		if meta, err := decodeMeta(key.transferID, body); err != nil || meta != in.meta {
			return nil // parts of two snapshots must not be mixed
		}
	}

	maySwitchConnection := kind == partResume || kind == partAbort
	if maySwitchConnection && from.Number >= in.session.Number {
		in.session = from
	}
	if in.session != from {
		return nil
	}
	return in
}

// begin checks a partBegin, and starts its transfer, which then calls reply. The caller holds mu.
func (r *Receiver) begin(key incomingKey, from *peer.Session, body []byte, reply func([]byte)) error {
	meta, err := decodeMeta(key.transferID, body)
	switch {
	case err != nil:
		return err
	case int(key.partition) >= r.Partitions:
		return fmt.Errorf("%w: %v does not exist, the cluster has %d partitions",
			errMalformed, key.partition, r.Partitions)
	case r.closed:
		return errClosing
	}

	if err := r.endEarlier(key, &meta); err != nil {
		return err
	}
	if len(r.open) >= r.maxOpen() {
		return errTooMany
	}
	first := incomingPart{kind: partBegin, reply: reply}
	r.start(key, newIncoming(meta, from, first))
	return nil
}

// endEarlier ends the partition's earlier transfers. It rejects the new transfer if an open one was
// requested later. The caller holds mu.
func (r *Receiver) endEarlier(key incomingKey, meta *replica.SnapshotMeta) error {
	for other, in := range r.open {
		if other.partition != key.partition {
			continue
		}
		// IDs are comparable only within one incarnation of a sender.
		isLaterFromSameSender := other.peer == key.peer && in.meta.ID > meta.ID
		if in.meta.Epoch > meta.Epoch || isLaterFromSameSender {
			return errUnwanted
		}
	}

	for other, in := range r.open {
		if other.partition == key.partition {
			r.end(other, in)
		}
	}
	return nil
}

// start starts the goroutine of a transfer. The goroutine first waits for the partition's previous transfer,
// which may be replacing the files. The caller holds mu.
func (r *Receiver) start(key incomingKey, in *incoming) {
	r.open[key] = in
	previous := r.latestDone[key.partition]
	done := make(chan struct{})
	r.latestDone[key.partition] = done

	r.goroutines.Go(func() {
		if previous != nil {
			<-previous
		}
		err := r.receive(in)
		r.remove(key, in, done)
		in.replyToLateParts(err)
		r.Counter.CountSnapshot("in", outcomeOf(err))
	})
}

// remove forgets a transfer whose goroutine has stopped receiving, and lets the partition's next transfer proceed.
func (r *Receiver) remove(key incomingKey, in *incoming, done chan struct{}) {
	close(done)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.latestDone[key.partition] == done {
		delete(r.latestDone, key.partition)
	}
	if r.open[key] == in {
		r.end(key, in)
	}
}

// end makes a transfer accept no more parts. Its goroutine stops after the queued ones. The caller holds mu.
func (r *Receiver) end(key incomingKey, in *incoming) {
	delete(r.open, key)
	close(in.parts)
}

// Progress returns how many bytes of a partition's snapshot have arrived, and roughly how many
// there are. Both are zero if the node receives no snapshot of the partition.
func (r *Receiver) Progress(id partition.ID) (received, size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, in := range r.open {
		if key.partition == id {
			received = in.bytes.Load()
			return received, max(received, in.meta.EstimatedBytes)
		}
	}
	return 0, 0
}

// SessionClosed ends the transfers of a connection, unless the transfers resume on another connection within
// resumeTimeout.
func (r *Receiver) SessionClosed(session *peer.Session) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for key, in := range r.open {
		if in.session != session {
			continue
		}
		time.AfterFunc(resumeTimeout, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.open[key] == in && in.session == session {
				r.end(key, in)
			}
		})
	}
}

// Close ends all transfers, and waits for them.
func (r *Receiver) Close() {
	r.mu.Lock()
	r.closed = true
	for key, in := range r.open {
		r.end(key, in)
	}
	r.mu.Unlock()
	r.goroutines.Wait()
}

// receive handles the parts of a transfer until it ends. It replies to each part when the part is
// written.
func (r *Receiver) receive(in *incoming) error {
	defer func() {
		if in.hasOpenFiles() {
			in.files.Abort()
		}
	}()

	idle := time.NewTimer(r.idleTimeout)
	defer idle.Stop()

	for {
		p, err := in.awaitPart(idle.C)
		if err != nil {
			return err
		}
		if err := r.handlePart(in, p); err != nil {
			p.reply(encodeReply(err))
			return err
		}

		if p.kind != partResume { // a partResume only asks for this count
			in.received++
		}
		in.acknowledge(p)
		if p.kind == partEnd {
			return nil
		}
		idle.Reset(r.idleTimeout)
	}
}

// handlePart handles the next part of a transfer. The last one, partEnd, installs the snapshot.
func (r *Receiver) handlePart(in *incoming, p incomingPart) error {
	switch {
	case p.kind == partBegin && !in.hasOpenFiles():
		return r.createFiles(in)
	case p.kind == partBegin || !in.hasOpenFiles():
		return fmt.Errorf("%w: part of kind %d is out of order", errMalformed, p.kind)
	case p.kind == partChunk:
		return r.write(in, p.body)
	case p.kind == partResume:
		if !r.Learners.WantsSnapshot(in.meta) {
			return errUnwanted
		}
		return nil
	case p.kind == partAbort:
		return errAborted
	default: // partEnd, because decodePart has rejected unknown kinds
		return r.install(in)
	}
}

// createFiles creates the files for a snapshot, if the learner wants it and it fits on the disk.
func (r *Receiver) createFiles(in *incoming) error {
	if !r.Learners.WantsSnapshot(in.meta) {
		return errUnwanted
	}
	if err := r.reserveSpace(in); err != nil {
		return err
	}

	files, err := r.Destination.Receive(in.meta.Partition, in.meta.Lineage, in.meta.Applied)
	if err != nil {
		return fmt.Errorf("receive: %w", err)
	}
	in.files = files
	return nil
}

func (r *Receiver) write(in *incoming, body []byte) error {
	if isLarge(body) {
		r.largeSlot <- struct{}{}
		defer func() { <-r.largeSlot }()
	}

	chunk, err := r.Compressor.decompress(body)
	if err != nil {
		return err
	}
	if err := in.files.Write(chunk); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	in.bytes.Add(int64(len(chunk)))
	return nil
}

// install replaces the learner's files with the received ones.
func (r *Receiver) install(in *incoming) error {
	if !r.Learners.StartSnapshotInstall(in.meta) {
		return errUnwanted
	}

	state, err := in.files.Commit()
	in.files = nil
	if err != nil {
		r.Learners.AbortSnapshotInstall(in.meta)
		return fmt.Errorf("commit: %w", err)
	}
	r.Learners.FinishSnapshotInstall(in.meta, state)
	return nil
}
