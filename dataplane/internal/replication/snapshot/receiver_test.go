package snapshot

import (
	"errors"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// newTestReceiver returns a receiver for a cluster of eight partitions. It writes no files.
func newTestReceiver(t *testing.T) *Receiver {
	t.Helper()
	p := &pair{received: make(chan struct{})}
	return NewReceiver(ReceiverConfig{Partitions: 8, Learners: p, Destination: noFiles{}, Counter: p, Compressor: newTestCompressor(t)})
}

// noFiles is a destination that creates no files.
type noFiles struct{ space int64 }

func (d noFiles) SpaceForSnapshot(partition.ID, int64) int64 { return d.space }

func (noFiles) Receive(partition.ID, uint32, entry.Position) (*storage.Installer, error) {
	return &storage.Installer{}, nil
}

func TestFullDiskReceivesNoSnapshot(t *testing.T) {
	t.Parallel()
	r := newTestReceiver(t)
	defer r.Close()
	r.Destination = noFiles{space: -1}
	if err := r.send(&peer.Session{}, partBegin, 0); !errors.Is(err, errNoSpace) {
		t.Errorf("got %v, want %v", err, errNoSpace)
	}
}

// send sends a part of a partition's snapshot, and waits for the reply.
func (r *Receiver) send(from *peer.Session, kind partKind, id partition.ID) error {
	b := appendPartHeader(nil, kind, transferID{partition: id, number: 1})
	if kind == partBegin {
		b = appendMeta(b, &replica.SnapshotMeta{Applied: entry.Position{Sequence: 9, Epoch: 1}})
	}
	replies := make(chan []byte, 1)
	r.Request(from, b, func(reply []byte) { replies <- slices.Clone(reply) })
	return decodeReply(<-replies)
}

func TestReceivedSnapshotsAreLimited(t *testing.T) {
	t.Parallel()
	r := newTestReceiver(t)
	const limit = 6
	r.Memory = limit * peer.MaxValue
	r.Partitions = limit + 8
	defer r.Close()

	from := &peer.Session{}
	for id := range partition.ID(limit) {
		if err := r.send(from, partBegin, id); err != nil {
			t.Fatalf("snapshot %d of %d: %v", id+1, limit, err)
		}
	}

	if err := r.send(from, partBegin, limit); !errors.Is(err, errRejected) {
		t.Errorf("snapshot above the limit: got %v, want %v", err, errRejected)
	}

	if err := r.send(from, partAbort, 3); !errors.Is(err, errRejected) {
		t.Errorf("abort: got %v, want %v", err, errRejected)
	}
	for r.send(from, partBegin, limit) != nil { // until the aborted transfer has ended
		runtime.Gosched()
	}
}

func TestUnknownPartitionIsRejected(t *testing.T) {
	t.Parallel()
	r := newTestReceiver(t)
	defer r.Close()
	if err := r.send(&peer.Session{}, partBegin, 7); err != nil {
		t.Errorf("last partition: %v", err)
	}
	if err := r.send(&peer.Session{}, partBegin, 8); !errors.Is(err, errRejected) {
		t.Errorf("partition that does not exist: got %v, want %v", err, errRejected)
	}
}

// abortRecorder records the partitions whose installation was aborted.
type abortRecorder struct {
	Learners
	aborted chan<- partition.ID
}

func (a abortRecorder) AbortSnapshotInstall(meta replica.SnapshotMeta) { a.aborted <- meta.Partition }

// The replica ignores messages until it learns that its files stay.
func TestFailedInstallIsReported(t *testing.T) {
	t.Parallel()
	r := newTestReceiver(t)
	defer r.Close()
	r.Destination, _ = openStorage(t, "n2")
	aborted := make(chan partition.ID, 1)
	r.Learners = abortRecorder{r.Learners, aborted}

	from := &peer.Session{}
	if err := r.send(from, partBegin, 5); err != nil {
		t.Fatal(err)
	}
	if err := r.send(from, partEnd, 5); !errors.Is(err, errRejected) {
		t.Errorf("snapshot without chunks: got %v, want %v", err, errRejected)
	}

	select {
	case id := <-aborted:
		if id != 5 {
			t.Errorf("AbortSnapshotInstall: got %v, want partition 5", id)
		}
	default:
		t.Error("AbortSnapshotInstall was not called")
	}
}

// The sender may fail without an abort while its connection lasts. A slow transfer must not end:
// each part restarts the timeout.
func TestIdleTransferEnds(t *testing.T) {
	t.Parallel()
	if slowest := peer.MaxValue / (1 << 10) * time.Second; idleTimeout < 2*slowest {
		t.Errorf("idleTimeout is %v, want at least twice the time of a value at 1 KiB/s, %v", idleTimeout, slowest)
	}

	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.receiver.idleTimeout = time.Minute // shorter, because storage has timers that run all the time
		transfer := newTransfer(1, 1, 9)
		if err := decodeReply(p.request(p.session, transfer.metaPart(partBegin))); err != nil {
			t.Fatal(err)
		}

		for range 2 {
			<-time.After(p.receiver.idleTimeout - time.Second)
			if _, err := decodeResumeReply(p.request(p.session, transfer.metaPart(partResume))); err != nil {
				t.Fatalf("slow transfer: got %v, want it to continue", err)
			}
		}

		synctest.Sleep(p.receiver.idleTimeout + time.Second)
		p.receiver.mu.Lock()
		defer p.receiver.mu.Unlock()
		if n := len(p.receiver.open); n != 0 {
			t.Errorf("got %d open transfers, want 0", n)
		}
	})
}

// A request of an earlier primary, or an earlier request of the same primary, may arrive late.
func TestEarlierRequestDoesNotEndLaterTransfer(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	current := newTransfer(7, 2, 9)
	if err := decodeReply(p.request(p.session, current.metaPart(partBegin))); err != nil {
		t.Fatal(err)
	}

	formerPrimary := &peer.Session{Peer: replica.Peer{Node: "n3", Store: 3, Incarnation: partition.Incarnation{Number: 1}}}
	if err := decodeReply(p.request(formerPrimary, newTransfer(3, 5, 2).metaPart(partBegin))); err == nil {
		t.Error("request of an earlier epoch accepted")
	}
	if err := decodeReply(p.request(p.session, newTransfer(7, 1, 8).metaPart(partBegin))); err == nil {
		t.Error("earlier request of the same primary accepted")
	}

	if _, err := decodeResumeReply(p.request(p.session, current.metaPart(partResume))); err != nil {
		t.Errorf("current transfer: got %v, want it to continue", err)
	}

	if err := decodeReply(p.request(p.session, newTransfer(7, 3, 9).metaPart(partBegin))); err != nil {
		t.Errorf("later request: got %v, want it accepted", err)
	}
}

// slowInstaller rejects each installation, but not before proceed is closed.
type slowInstaller struct {
	Learners
	noFiles
	proceed chan struct{}
	events  []string
}

func (s *slowInstaller) StartSnapshotInstall(replica.SnapshotMeta) bool {
	<-s.proceed
	s.events = append(s.events, "first ended")
	return false
}

func (s *slowInstaller) Receive(partition.ID, uint32, entry.Position) (*storage.Installer, error) {
	s.events = append(s.events, "created")
	return &storage.Installer{}, nil
}

// The connection breaks while the receiver installs a snapshot, and another snapshot of the
// partition begins. If its files were created at once, the first install would fail on disk, but
// not in memory.
func TestTransferWaitsForPreviousOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTestReceiver(t)
		node := &slowInstaller{Learners: r.Learners, proceed: make(chan struct{})}
		r.Learners = node
		r.Destination = node
		request := func(from *peer.Session, kind partKind, id uint64, meta []byte) {
			r.Request(from, append(appendPartHeader(nil, kind, transferID{partition: 5, number: id}), meta...), func([]byte) {})
			synctest.Wait()
		}

		meta := appendMeta(nil, &replica.SnapshotMeta{Applied: entry.Position{Sequence: 9, Epoch: 1}})
		first, second := &peer.Session{}, &peer.Session{}
		request(first, partBegin, 1, meta)
		request(first, partEnd, 1, nil)
		r.SessionClosed(first)
		request(second, partBegin, 1, meta)

		close(node.proceed)
		synctest.Wait()
		r.Close()
		if want := []string{"created", "first ended", "created"}; !slices.Equal(node.events, want) {
			t.Fatalf("got %q, want %q", node.events, want)
		}
	})
}

func TestSnapshotMustFit(t *testing.T) {
	t.Parallel()
	r := newTestReceiver(t)
	defer r.Close()
	r.Destination = noFiles{space: 100}

	for i, step := range []struct {
		bytes                  int64
		isAccepted, lacksSpace bool
	}{{101, false, true}, {60, true, false}, {60, false, false}, {40, true, false}} {
		id := partition.ID(i)
		meta := replica.SnapshotMeta{Epoch: 3, Applied: entry.Position{Sequence: 9, Epoch: 1}, EstimatedBytes: step.bytes}
		replies := make(chan error, 1)
		r.Request(&peer.Session{}, appendMeta(appendPartHeader(nil, partBegin, transferID{partition: id, number: 1}), &meta), func(reply []byte) {
			replies <- decodeReply(reply)
		})
		if err := <-replies; (err == nil) != step.isAccepted || r.LacksSpace(id, 3) != step.lacksSpace {
			t.Errorf("snapshot %d: got %v, lacks space: %t; want %+v", i, err, r.LacksSpace(id, 3), step)
		}
	}

	if r.LacksSpace(0, 4) {
		t.Error("a rejection counts in a later epoch")
	}
}
