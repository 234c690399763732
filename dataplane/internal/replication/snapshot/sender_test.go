package snapshot

import (
	"errors"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// smallOnlyLink delivers small parts. Each chunk breaks the connection.
type smallOnlyLink struct {
	transport.Link
	pair *pair

	mu     sync.Mutex
	breaks int
}

// Call implements transport.Conn.
func (l *smallOnlyLink) Call(body []byte, _ time.Duration, done func([]byte, error)) {
	p := l.pair
	if partKind(body[0]) != partChunk {
		p.mu.Lock()
		session := p.session
		p.mu.Unlock()
		p.receiver.Request(session, slices.Clone(body), func(b []byte) { done(b, nil) })
		return
	}

	time.AfterFunc(10*time.Second, func() {
		p.mu.Lock()
		session := p.session
		p.session = &peer.Session{Peer: session.Peer, Number: session.Number + 1}
		p.mu.Unlock()
		l.mu.Lock()
		l.breaks++
		l.mu.Unlock()
		p.receiver.SessionClosed(session)
		done(nil, transport.ErrBroken)
	})
}

// The primary keeps the log as long as a transfer lasts, so one without progress must end.
func TestTransferWithoutProgressEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		link := &smallOnlyLink{pair: p}
		p.link = func(partition.NodeID) transport.Link { return link }

		began := time.Now()
		p.sender.Send(replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 1})
		err := <-p.finished
		if took := time.Since(began); !isConnectionError(err) || took > 2*time.Minute {
			t.Errorf("got %v after %v, want a connection error within 2 minutes", err, took)
		}
		if link.breaks != maxBreaks+1 {
			t.Errorf("connection broke %d times, want %d", link.breaks, maxBreaks+1)
		}

		synctest.Wait()
		p.receiver.mu.Lock()
		defer p.receiver.mu.Unlock()
		if n := len(p.receiver.open); n > 0 {
			t.Errorf("receiver has %d open transfers, want 0", n)
		}
	})
}

// forgetfulLink replies as a receiver that has the transfer when it gets a partResume, and does not
// have it when it gets a chunk.
type forgetfulLink struct {
	transport.Link
	chunks int
}

// Call implements transport.Conn.
func (l *forgetfulLink) Call(body []byte, _ time.Duration, done func([]byte, error)) {
	switch partKind(body[0]) {
	case partChunk:
		l.chunks++
		done(encodeReply(errNoTransfer), nil)
	case partResume:
		done(encodeResumeReply(1), nil)
	case partBegin, partEnd, partAbort:
		done(encodeReply(nil), nil)
	}
}

func TestStopsAtOnePartAreLimited(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	link := &forgetfulLink{}
	p.link = func(partition.NodeID) transport.Link { return link }
	p.sender.Send(replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 1})
	if err := <-p.finished; !errors.Is(err, errNoTransfer) || link.chunks != maxStops+1 {
		t.Errorf("got %v after %d attempts, want %v after %d", err, link.chunks, errNoTransfer, maxStops+1)
	}
}

// A request may be outdated when its turn comes.
func TestOutdatedRequestIsNotSent(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.outdatedUpTo = 1

	p.sender.Send(replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 1})
	if err := <-p.finished; outcomeOf(err) != "unwanted" {
		t.Errorf("outdated request: got %v, want %v", err, errUnwanted)
	}
	p.mu.Lock()
	if len(p.delivered) > 0 {
		t.Errorf("outdated request: parts %v sent, want none", p.delivered)
	}
	p.mu.Unlock()

	p.sender.Send(replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 2})
	if err := <-p.finished; err != nil {
		t.Error(err)
	}
	p.checkInstalled(t)
}

// While a snapshot is open, the partition's file cannot reuse space.
func TestSnapshotIsClosedAfterTransfer(t *testing.T) {
	t.Parallel()
	for name, fails := range map[string]bool{"complete": false, "rejected": true} {
		p := newPair(t)
		p.isUnwanted = fails
		p.sender.Send(replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 1})
		if err := <-p.finished; (err != nil) != fails {
			t.Errorf("%s transfer: got error %v", name, err)
		}
		if _, err := p.opened.Load().Next(); !errors.Is(err, storage.ErrClosed) && (fails || !errors.Is(err, io.EOF)) {
			t.Errorf("%s transfer: got %v from the snapshot, want it closed", name, err)
		}
	}
}

// recordingLink records the kinds of all parts.
type recordingLink struct {
	transport.Link
	kinds *[]partKind
}

// Call implements transport.Conn.
func (l recordingLink) Call(body []byte, _ time.Duration, done func([]byte, error)) {
	*l.kinds = append(*l.kinds, partKind(body[0]))
	done(encodeReply(nil), nil)
}

func TestFailedTransferIsAborted(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	var kinds []partKind
	link := p.link
	p.link = func(to partition.NodeID) transport.Link { return recordingLink{link(to), &kinds} }
	failed := &transfer{request: replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 1}}
	if err := failed.open(p); err != nil {
		t.Fatal(err)
	}

	p.sender.fail(failed, storage.ErrCorrupt)
	<-p.finished
	if !slices.Contains(kinds, partAbort) {
		t.Errorf("parts sent: got %v, want partAbort among them", kinds)
	}
}
