package snapshot

import (
	"bytes"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// maxReceived is how many snapshots a node receives at the same time.
const maxReceived = 32

// maxWaitingParts is how many parts of one transfer may wait: one from a connection that broke, and
// a resume from each connection after it.
const maxWaitingParts = 4

// ReceiverConfig has the parts of a node that a Receiver uses.
type ReceiverConfig struct {
	Partitions  int // of the cluster
	Learners    Learners
	Destination Destination
	Counter     Counter
	Compressor  *Compressor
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
	DiskFull() bool
	// Receive creates the files of a new replica.
	Receive(id partition.ID, lineage uint32, applied entry.Position) (*storage.Receiver, error)
}

// Receiver receives the snapshots that primaries send to the learners on this node. Each transfer
// has a goroutine of its own, which writes the parts to disk. Methods are safe for concurrent use.
type Receiver struct {
	ReceiverConfig
	idleTimeout time.Duration
	goroutines  sync.WaitGroup

	mu     sync.Mutex
	closed bool
	open   map[incomingKey]*incoming
	// latest has a channel for each partition. It is closed when the latest transfer has ended.
	latest map[partition.ID]chan struct{}
}

var _ peer.SnapshotReceiver = (*Receiver)(nil)

// incomingKey identifies a transfer. It has the sender's incarnation and not the connection,
// because the connection may change.
type incomingKey struct {
	peer replica.Peer
	transferID
}

// NewReceiver returns a receiver without transfers.
func NewReceiver(c ReceiverConfig) *Receiver {
	return &Receiver{
		ReceiverConfig: c, idleTimeout: idleTimeout,
		open: map[incomingKey]*incoming{}, latest: map[partition.ID]chan struct{}{},
	}
}

// Request handles one part. It does not block: the transfer's goroutine answers.
func (r *Receiver) Request(from *peer.Session, request []byte, reply func([]byte)) {
	kind, id, body, err := decodePart(request)
	if err != nil {
		reply(encodeAnswer(err))
		return
	}
	p := incomingPart{kind: kind, reply: reply}
	r.mu.Lock()
	defer r.mu.Unlock()
	key := incomingKey{peer: from.Peer, transferID: id}
	if kind == partBegin {
		if err := r.begin(key, from, body, p); err != nil {
			reply(encodeAnswer(err))
		}
		return
	}
	in := r.find(key, from, kind, body)
	if in == nil {
		reply(encodeAnswer(errUnknown))
		return
	}
	p.body = bytes.Clone(body) // body is valid only during this call
	select {
	case in.parts <- p:
	default:
		reply(encodeAnswer(fmt.Errorf("%w: part sent before the previous one was answered", errMalformed)))
	}
}

// find returns the transfer that a part belongs to, or nil if there is none on this connection.
// partResume and partAbort move the transfer to their connection, unless it is an earlier one. The
// caller holds mu.
func (r *Receiver) find(key incomingKey, from *peer.Session, kind partKind, body []byte) *incoming {
	in := r.open[key]
	if in == nil {
		return nil
	}
	if kind == partResume {
		if meta, err := decodeMeta(key.transferID, body); err != nil || meta != in.meta {
			return nil // parts of two snapshots must not be mixed
		}
	}
	if (kind == partResume || kind == partAbort) && from.Number >= in.session.Number {
		in.session = from
	}
	if in.session != from {
		return nil
	}
	return in
}

// begin checks a partBegin, and starts its transfer. The caller holds mu.
func (r *Receiver) begin(key incomingKey, from *peer.Session, body []byte, first incomingPart) error {
	meta, err := decodeMeta(key.transferID, body)
	switch {
	case err != nil:
		return err
	case int(key.partition) >= r.Partitions:
		return fmt.Errorf("%w: %v does not exist, the cluster has %d partitions", errMalformed, key.partition, r.Partitions)
	case r.closed:
		return errClosing
	}
	if err := r.endEarlier(key, &meta); err != nil {
		return err
	}
	if len(r.open) >= maxReceived {
		return errTooMany
	}
	r.start(key, newIncoming(meta, from, first))
	return nil
}

// endEarlier ends the partition's earlier transfers. It refuses the new one if another was
// requested later. The caller holds mu.
func (r *Receiver) endEarlier(key incomingKey, meta *replica.SnapshotMeta) error {
	for other, in := range r.open {
		if other.partition == key.partition && in.isLaterThan(other.peer, key.peer, meta) {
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

// start starts the goroutine of a transfer. It first waits for the partition's previous transfer,
// which may be replacing the files. The caller holds mu.
func (r *Receiver) start(key incomingKey, in *incoming) {
	r.open[key] = in
	previous, done := r.latest[key.partition], make(chan struct{})
	r.latest[key.partition] = done
	r.goroutines.Go(func() {
		if previous != nil {
			<-previous
		}
		err := r.receive(in)
		r.remove(key, in, done)
		in.answerLate(err)
		r.Counter.CountSnapshot("in", outcomeOf(err))
	})
}

// remove removes a transfer that its goroutine has ended.
func (r *Receiver) remove(key incomingKey, in *incoming, done chan struct{}) {
	close(done)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.latest[key.partition] == done {
		delete(r.latest, key.partition)
	}
	if r.open[key] == in {
		r.end(key, in)
	}
}

// end ends a transfer. Its goroutine stops after the parts that it has. The caller holds mu.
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

// SessionEnded ends the transfers of a connection, unless they resume on another one within
// resumeTimeout.
func (r *Receiver) SessionEnded(session *peer.Session) {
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
