package snapshot

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// breakKind says what happens to the part at which the connection breaks.
type breakKind string

const (
	partLost     breakKind = "part lost"
	replyLost    breakKind = "reply lost"
	partLate     breakKind = "part arrives after the transfer resumed"
	partUnderWay breakKind = "part still being handled"
)

// pair is a sender and a receiver of snapshots with the connection between them. Each has its own
// storage.
type pair struct {
	t        *testing.T
	sender   *Sender
	receiver *Receiver
	source   *storage.Engine
	dir      string        // the receiver's data directory
	finished chan error    // the error of each request for n2
	received chan struct{} // closed when the receiver has installed a snapshot

	// A test sets these fields before it sends a request.
	link         func(to partition.NodeID) transport.Link
	outdatedUpTo uint64          // the primary rejects requests up to this ID
	isUnwanted   bool            // the learner rejects the snapshot
	mayInstall   <-chan struct{} // the learner waits for this channel before the installation; nil: it does not wait

	opened atomic.Pointer[storage.Snapshot] // the last snapshot that the sender opened

	mu        sync.Mutex
	session   *peer.Session
	breakAt   int // the index of the part that breaks the connection
	breakHow  breakKind
	down      bool // no new connection is possible
	late      func()
	resumed   chan struct{} // closed when the receiver has got a partResume
	delivered []partKind    // all parts that were sent, without partResume
	installed *storage.Partition
	outcomes  []string
}

func (p *pair) CountSnapshot(direction, outcome string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outcomes = append(p.outcomes, direction+" "+outcome)
	if direction == "in" && outcome == "done" {
		close(p.received)
	}
}

func (p *pair) Get(to partition.NodeID, _ peer.Class) transport.Link { return p.link(to) }

func (p *pair) Snapshot(id partition.ID) (*storage.Snapshot, error) {
	snapshot, err := p.source.Snapshot(id)
	p.opened.Store(snapshot)
	return snapshot, err
}

func (p *pair) StartSnapshotSend(r replica.SnapshotRequest) bool { return r.ID > p.outdatedUpTo }

func (p *pair) IsSnapshotSendActive(replica.SnapshotRequest) bool { return true }

func (p *pair) FinishSnapshotSend(r replica.SnapshotRequest, err error) {
	if r.To == "n2" {
		p.finished <- err
	}
}

func (p *pair) WantsSnapshot(replica.SnapshotMeta) bool { return !p.isUnwanted }

func (p *pair) StartSnapshotInstall(replica.SnapshotMeta) bool {
	if p.mayInstall != nil {
		<-p.mayInstall
	}
	return true
}

func (p *pair) FinishSnapshotInstall(_ replica.SnapshotMeta, state *storage.Partition) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.installed = state
}

func (p *pair) AbortSnapshotInstall(replica.SnapshotMeta) {}

// pairLink is the sender's end of the connection.
type pairLink struct {
	transport.Link
	pair *pair
}

// Call implements transport.Conn.
func (l pairLink) Call(body []byte, _ time.Duration, done func([]byte, error)) {
	p := l.pair
	body = slices.Clone(body)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.down {
		done(nil, transport.ErrDown)
		return
	}

	session := p.session
	deliver := func(reply func([]byte)) { p.receiver.Request(session, body, reply) }
	kind := partKind(body[0])
	if kind == partResume {
		deliver(func(b []byte) { done(b, nil) })
		if p.resumed != nil {
			close(p.resumed)
			p.resumed = nil
		}
		if p.late != nil {
			p.late()
			p.late = nil
		}
		return
	}

	p.delivered = append(p.delivered, kind)
	if len(p.delivered) != p.breakAt+1 {
		deliver(func(b []byte) { done(b, nil) })
		return
	}

	breakConnection := func() {
		p.receiver.SessionClosed(session)
		p.session = &peer.Session{Peer: session.Peer}
		done(nil, transport.ErrBroken)
	}
	switch p.breakHow {
	case partLost:
		breakConnection()
	case partUnderWay:
		deliver(func([]byte) {})
		breakConnection()
	case replyLost:
		deliver(func([]byte) {
			go func() {
				if kind == partEnd {
					<-p.received // the receiver has forgotten the transfer
				}
				p.mu.Lock()
				defer p.mu.Unlock()
				breakConnection()
			}()
		})
	case partLate:
		p.late = func() {
			deliver(func(b []byte) {
				if err := decodeReply(b); err == nil {
					p.t.Error("late part accepted, want it rejected")
				}
			})
		}
		p.session = &peer.Session{Peer: session.Peer} // the receiver has not noticed the break yet
		done(nil, transport.ErrBroken)
	}
}

const pairKeys = 250

func newPair(t *testing.T) *pair {
	t.Helper()
	source, _ := openStorage(t, "n1")
	target, dir := openStorage(t, "n2")
	fillPartition(source)

	p := &pair{t: t, source: source, dir: dir, finished: make(chan error, 1), received: make(chan struct{}), breakAt: -1}
	p.session = &peer.Session{Peer: replica.Peer{Node: "n1", Store: 1, Incarnation: partition.Incarnation{Number: 1}}}
	ctx, cancel := context.WithCancel(context.Background())
	p.link = func(partition.NodeID) transport.Link { return pairLink{pair: p} }
	p.sender = NewSender(ctx, SenderConfig{
		Primaries: p, Source: p, Links: p, Counter: p,
		Compressor: newTestCompressor(t), Throttle: NewThrottle(), Logger: slog.New(slog.DiscardHandler),
	})
	p.receiver = NewReceiver(ReceiverConfig{Partitions: 8, Learners: p, Destination: target, Counter: p, Compressor: p.sender.Compressor})
	t.Cleanup(func() {
		cancel()
		p.sender.Wait()
		p.receiver.Close()
	})
	return p
}

func openStorage(t *testing.T, node partition.NodeID) (engine *storage.Engine, dir string) {
	t.Helper()
	dir = t.TempDir()
	engine, err := storage.Open(storage.Options{Dir: dir, NodeID: node, ScrubRate: -1, AddressSpace: 1 << 40})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := engine.Close(); err != nil {
			t.Error(err)
		}
	})
	return engine, dir
}

// fillPartition puts pairKeys values that do not compress into partition 5: four chunks.
func fillPartition(engine *storage.Engine) {
	noise := rand.NewChaCha8([32]byte{1})
	var entries []*entry.Entry
	for i := range pairKeys {
		value := make([]byte, 900)
		_, _ = noise.Read(value)
		entries = append(entries, &entry.Entry{
			Position: entry.Position{Sequence: uint64(i + 1), Epoch: 1}, Kind: entry.Put, Key: fmt.Appendf(nil, "key-%04d", i), Value: value,
		})
	}
	engine.CreatePartition(5, 1).Apply(entries)
}

// checkInstalled checks that the receiver has installed all keys.
func (p *pair) checkInstalled(t *testing.T) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.installed == nil {
		t.Fatal("no snapshot installed")
	}
	for i := range pairKeys {
		if _, _, ok, err := p.installed.Get(fmt.Appendf(nil, "key-%04d", i)); !ok || err != nil {
			t.Fatalf("key %d: got %t, %v, want it installed", i, ok, err)
		}
	}
}

// request sends a part to the receiver as if it came on a connection, and returns the reply.
func (p *pair) request(from *peer.Session, b []byte) []byte {
	replies := make(chan []byte, 1)
	p.receiver.Request(from, b, func(reply []byte) { replies <- slices.Clone(reply) })
	return <-replies
}

// newTransfer returns a transfer of partition 5 that can encode partBegin and partResume.
func newTransfer(epoch partition.Epoch, id, sequence uint64) *transfer {
	t := &transfer{request: replica.SnapshotRequest{Partition: 5, ID: id}, meta: replica.SnapshotMeta{Epoch: epoch, Lineage: 1}}
	t.meta.Applied.Sequence = sequence
	return t
}
