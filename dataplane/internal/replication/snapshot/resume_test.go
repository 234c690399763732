package snapshot

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// The connection breaks at each part in turn. Only a lost part is resent.
func TestTransferResumesAtBrokenPart(t *testing.T) {
	t.Parallel()
	const parts = 6 // the beginning, four chunks, the end
	for at := 1; at < parts; at++ {
		for _, how := range []breakKind{partLost, replyLost, partLate} {
			t.Run(fmt.Sprintf("part %d: %s", at, how), func(t *testing.T) {
				t.Parallel()
				p := newPair(t)
				p.breakAt = at
				p.breakHow = how

				p.sender.Send(replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 1})
				err := <-p.finished
				p.checkInstalled(t)
				if at == parts-1 && how == replyLost {
					// The receiver has forgotten the transfer. The primary learns from the learner's next reply
					// that it succeeded.
					if !errors.Is(err, errNoTransfer) {
						t.Errorf("got %v, want %v", err, errNoTransfer)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}

				p.mu.Lock()
				defer p.mu.Unlock()
				want := []partKind{partBegin, partChunk, partChunk, partChunk, partChunk, partEnd}
				if how != replyLost {
					want = slices.Insert(want, at, want[at])
				}
				if !slices.Equal(p.delivered, want) {
					t.Errorf("parts sent: got %v, want %v", p.delivered, want)
				}
				if !slices.Contains(p.outcomes, "out resumed") {
					t.Errorf("outcomes: got %q, want \"out resumed\" among them", p.outcomes)
				}
			})
		}
	}
}

// The connection breaks while the receiver installs the snapshot.
func TestSenderLearnsOfInstallOnNextConnection(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.breakAt = 5
	p.breakHow = partUnderWay
	resumed := make(chan struct{})
	p.resumed = resumed
	p.mayInstall = resumed

	p.sender.Send(replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 1})
	if err := <-p.finished; err != nil {
		t.Fatal(err)
	}
	p.checkInstalled(t)
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.delivered) != 6 {
		t.Errorf("parts sent: got %v, want 6 parts", p.delivered)
	}
}

func TestTransferEndsWithoutNewConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.breakAt = 3
		p.breakHow = partLost
		first := p.session
		began := time.Now()
		p.link = func(partition.NodeID) transport.Link {
			p.mu.Lock()
			p.down = p.session != first
			p.mu.Unlock()
			return pairLink{pair: p}
		}

		p.sender.Send(replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 1})
		if err := <-p.finished; !errors.Is(err, transport.ErrDown) {
			t.Errorf("got %v, want %v", err, transport.ErrDown)
		}
		if took := time.Since(began); took > resumeTimeout+2*time.Second {
			t.Errorf("sender gave up after %v, want at most %v", took, resumeTimeout+2*time.Second)
		}

		synctest.Sleep(resumeTimeout)
		if p.installed != nil {
			t.Error("incomplete snapshot installed")
		}
		files, err := filepath.Glob(filepath.Join(p.dir, "partitions", "*"))
		if err != nil || len(files) > 0 {
			t.Errorf("files of the receiver: got %v, %v, want none", files, err)
		}
		if _, err := os.Stat(filepath.Join(p.dir, "partitions")); err != nil {
			t.Error(err)
		}
	})
}

// Parts of two snapshots must never be mixed.
func TestOnlySameTransferResumes(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	query := func(from *peer.Session, b []byte) error {
		_, err := decodeResumeReply(p.request(from, b))
		return err
	}

	original := *newTransfer(1, 1, 9)
	if err := decodeReply(p.request(p.session, original.metaPart(partBegin))); err != nil {
		t.Fatal(err)
	}
	p.receiver.SessionClosed(p.session)

	restarted := p.session.Peer
	restarted.Incarnation.Number++
	if err := query(&peer.Session{Peer: restarted}, original.metaPart(partResume)); err == nil {
		t.Error("resume from a later incarnation accepted")
	}

	next := &peer.Session{Peer: p.session.Peer}
	other := original
	other.request.ID = 2
	if err := query(next, other.metaPart(partResume)); err == nil {
		t.Error("resume with another ID accepted")
	}

	for _, change := range []func(m *replica.SnapshotMeta){
		func(m *replica.SnapshotMeta) { m.Epoch++ },
		func(m *replica.SnapshotMeta) { m.Lineage++ },
		func(m *replica.SnapshotMeta) { m.Applied.Sequence-- },
		func(m *replica.SnapshotMeta) { m.Applied.Epoch++ },
	} {
		other := original
		change(&other.meta)
		if err := query(next, other.metaPart(partResume)); err == nil {
			t.Errorf("resume with metadata %+v accepted for a transfer with %+v", other.meta, original.meta)
		}
	}

	if err := query(next, appendPartHeader(nil, partResume, original.id())); err == nil {
		t.Error("resume without metadata accepted")
	}
	if err := query(next, original.metaPart(partResume)); err != nil {
		t.Errorf("resume of the same transfer: got %v, want it accepted", err)
	}
}

// A partResume that was sent on an earlier connection may arrive last.
func TestLateResumeKeepsNewerConnection(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	transfer := newTransfer(1, 1, 9)
	session := func(number uint64) *peer.Session { return &peer.Session{Peer: p.session.Peer, Number: number} }
	first := session(1)
	second := session(2)
	third := session(3)

	if err := decodeReply(p.request(first, transfer.metaPart(partBegin))); err != nil {
		t.Fatal(err)
	}
	if _, err := decodeResumeReply(p.request(third, transfer.metaPart(partResume))); err != nil {
		t.Fatal(err)
	}

	if _, err := decodeResumeReply(p.request(second, transfer.metaPart(partResume))); err == nil {
		t.Error("transfer moved back to the second connection")
	}
	if _, err := decodeResumeReply(p.request(third, transfer.metaPart(partResume))); err != nil {
		t.Errorf("resume on the third connection: got %v, want it accepted", err)
	}
}

// The connection breaks and comes back while the sender waits for the throttle. The sender has not
// noticed that, and the receiver does not expect its next part on the new connection.
func TestTransferResumesAfterUnnoticedBreak(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.sender.Throttle.SetRate(16 << 10) // 4 s for each chunk
		p.sender.Send(replica.SnapshotRequest{Partition: 5, To: "n2", Epoch: 1, ID: 1})
		<-time.After(6 * time.Second)
		p.mu.Lock()
		old := p.session
		p.session = &peer.Session{Peer: old.Peer, Number: old.Number + 1}
		p.mu.Unlock()
		p.receiver.SessionClosed(old)
		if err := <-p.finished; err != nil {
			t.Fatal(err)
		}
		p.checkInstalled(t)
	})
}

// silentLink never replies.
type silentLink struct{ transport.Link }

// Call implements transport.Conn.
func (silentLink) Call([]byte, time.Duration, func([]byte, error)) {}

// The primary keeps the log for an interrupted transfer, so the transfer must not wait for others.
func TestResumedTransferDoesNotWaitForOthers(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.breakAt = 2
	p.breakHow = partLost
	p.link = func(to partition.NodeID) transport.Link {
		if to != "n2" {
			return silentLink{}
		}
		return pairLink{pair: p}
	}

	for i, to := range []partition.NodeID{"n2", "n3", "n4", "n5"} {
		p.sender.Send(replica.SnapshotRequest{Partition: 5, To: to, Epoch: 1, ID: uint64(i + 1)})
	}
	if err := <-p.finished; err != nil {
		t.Fatal(err)
	}
	p.checkInstalled(t)

	p.sender.mu.Lock()
	defer p.sender.mu.Unlock()
	if p.sender.workers > maxSenders+maxResumed || len(p.sender.waiting) == 0 {
		t.Errorf("got %d workers and %d waiting transfers, want at most %d, and at least one waiting",
			p.sender.workers, len(p.sender.waiting), maxSenders+maxResumed)
	}
}

// receivedLink replies to each part as a receiver that has the given number of parts.
type receivedLink struct {
	transport.Link
	parts uint64
}

// Call implements transport.Conn.
func (l receivedLink) Call(_ []byte, _ time.Duration, done func([]byte, error)) {
	done(encodeResumeReply(l.parts), nil)
}

func TestInterruptedTransfersGoFirst(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	p.link = func(partition.NodeID) transport.Link { return receivedLink{parts: 2} }
	p.sender.workers = maxSenders + maxResumed // none may start

	p.sender.Send(replica.SnapshotRequest{Partition: 5, ID: 1})
	for id := uint64(2); id <= 3; id++ {
		p.sender.resume(&transfer{request: replica.SnapshotRequest{Partition: 5, ID: id}, parts: 3})
	}
	var order []uint64
	for _, waiting := range p.sender.waiting {
		order = append(order, waiting.request.ID)
	}
	if want := []uint64{2, 3, 1}; !slices.Equal(order, want) {
		t.Errorf("waiting transfers: got %v, want %v", order, want)
	}
}
