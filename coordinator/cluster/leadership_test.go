package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

var (
	first = partition.Incarnation{Number: 1, ID: 1}
	n2    = protocol.NodeIncarnation{Node: "n2", Store: 2, Incarnation: first}
	n3    = protocol.NodeIncarnation{Node: "n3", Store: 3, Incarnation: first}
)

// mapAtEpoch returns a map in which n1 is the primary of partition 0, n2 is in sync and n3
// is a learner. change may modify the partition.
func mapAtEpoch(epoch partition.Epoch, change func(*partition.Configuration)) *partition.Map {
	conf := partition.Configuration{
		ID: 0, Epoch: epoch, Lineage: 7, MinInSync: 2, Primary: "n1",
		Replicas: []partition.Replica{{Node: "n1", Store: 1}, {Node: "n2", Store: 2}},
		Learners: []partition.Replica{{Node: "n3", Store: 3}},
	}
	if change != nil {
		change(&conf)
	}
	return &partition.Map{
		Version: uint64(epoch), ClusterID: "c", Settings: partition.Settings{Partitions: 1, ReplicationFactor: 3, MinInSync: 2},
		Nodes: []partition.Node{
			{ID: "n1", Store: 1, IncarnationNumber: 1, IncarnationID: 1}, {ID: "n2", Store: 2, IncarnationNumber: 1, IncarnationID: 1},
			{ID: "n3", Store: 3, IncarnationNumber: 1, IncarnationID: 1},
		},
		Partitions: []partition.Configuration{conf},
	}
}

func allInSync(c *partition.Configuration) {
	c.Replicas = append(c.Replicas, c.Learners...)
	c.Learners = nil
}

// newPrimary returns the client of n1, without connections.
func newPrimary(t *testing.T) *Client {
	c := newClient(t.Context(), Config{NodeID: "n1", Protocol: &ProtocolConfig{Store: 1, Incarnation: first}, NothingToCopy: true, HookTimeout: time.Minute})
	t.Cleanup(c.cancel)
	c.publish(mapAtEpoch(5, nil))
	return c
}

// publish does what the client of the coordinators does with a new map.
func (c *Client) publish(m *partition.Map) {
	(&layer{c: c}).TakeMap(m)
	c.maps.Notify()
}

func partitionZero(t *testing.T, c *Client) *Partition {
	t.Helper()
	p, err := c.GetPartitionByID(0)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// write makes a write that succeeds, and returns it.
func write(t *testing.T, c *Client) *Write {
	t.Helper()
	var made *Write
	err := c.Protocol().Write(t.Context(), partitionZero(t, c), func(_ context.Context, w *Write) error {
		made = w
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return made
}

func copyRequested(epoch partition.Epoch, sequence uint64) protocol.CopyHint {
	return protocol.CopyHint{Kind: protocol.CopyRequested, Epoch: epoch, Sequence: sequence}
}

func copyFinished(epoch partition.Epoch, sequence uint64) protocol.CopyHint {
	return protocol.CopyHint{Kind: protocol.CopyFinished, Epoch: epoch, Sequence: sequence}
}

// proposedReplicas returns the replicas that the primary proposes now, or nil.
func proposedReplicas(t *testing.T, c *Client) []partition.NodeID {
	t.Helper()
	l, err := c.leaderships.refresh(0)
	if err != nil {
		t.Fatal(err)
	}
	change, wanted := l.prepareProposal()
	if !wanted {
		return nil
	}
	return partition.NodeIDs(change.Replicas)
}

// Hints may arrive late, twice, from another incarnation or about another epoch. Only hints
// about the open copy count.
func TestStaleHintsAreIgnored(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	for name, from := range map[string]protocol.NodeIncarnation{
		"other incarnation number": {Node: "n3", Store: 3, Incarnation: partition.Incarnation{Number: 2, ID: 1}},
		"other incarnation ID":     {Node: "n3", Store: 3, Incarnation: partition.Incarnation{Number: 1, ID: 2}},
		"other store":              {Node: "n3", Store: 4, Incarnation: first},
		"in-sync replica":          n2,
	} {
		if _, open := c.leaderships.handleRequest(from, copyRequested(5, 0)); open {
			t.Errorf("a copy was opened for %s", name)
		}
	}
	if _, open := c.leaderships.handleRequest(n3, copyRequested(4, 0)); open {
		t.Error("a copy was opened for an old epoch")
	}

	first, open := c.leaderships.handleRequest(n3, copyRequested(5, 0))
	if !open {
		t.Fatal("no copy was opened")
	}
	if again, open := c.leaderships.handleRequest(n3, copyRequested(5, 0)); !open || again != first {
		t.Errorf("retried request: got copy %d, want %d", again, first)
	}
	if w := write(t, c); w.Sequence <= first || len(w.Targets()) != 2 {
		t.Errorf("got write %d with %d targets, want a sequence above %d and 2 targets", w.Sequence, len(w.Targets()), first)
	}

	for _, hint := range []protocol.CopyHint{copyRequested(5, first), copyFinished(5, first-1), copyFinished(5, first+1), copyFinished(6, first)} {
		c.leaderships.handleRequest(n3, hint)
		if proposedReplicas(t, c) != nil {
			t.Errorf("the learner was proposed after %+v", hint)
		}
	}

	c.leaderships.handleRequest(n3, copyFinished(5, first))
	if got := proposedReplicas(t, c); len(got) != 3 {
		t.Errorf("proposed %v, want 3 replicas", got)
	}

	// The copy stays valid in the next epoch of the same primary.
	c.publish(mapAtEpoch(6, nil))
	if got := proposedReplicas(t, c); len(got) != 3 {
		t.Errorf("proposed %v in the next epoch, want 3 replicas", got)
	}

	// The node was in sync and was removed again. Its earlier copy is invalid.
	c.publish(mapAtEpoch(7, allInSync))
	c.publish(mapAtEpoch(8, nil))
	c.leaderships.handleRequest(n3, copyFinished(8, first))
	if proposedReplicas(t, c) != nil {
		t.Error("the learner was proposed for a copy from before it was in sync")
	}
	if second, open := c.leaderships.handleRequest(n3, copyRequested(8, first)); !open || second <= first {
		t.Errorf("got copy %d after copy %d, want a higher one", second, first)
	}

	// The client missed an epoch, in which another node may have been primary.
	c.publish(mapAtEpoch(10, nil))
	c.leaderships.handleRequest(n3, copyFinished(10, first))
	if proposedReplicas(t, c) != nil {
		t.Error("the learner was proposed for a copy of an earlier leadership")
	}
}

// A learner that failed a write is not promoted, even if it reports a finished copy. It
// gets no writes before its next request.
func TestInvalidCopyIsNotPromoted(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	first, _ := c.leaderships.handleRequest(n3, copyRequested(5, 0))

	err := c.Protocol().Write(t.Context(), partitionZero(t, c), func(_ context.Context, w *Write) error {
		w.MarkFailed(w.Targets()[1])
		w.MarkFailed(w.Targets()[1]) // as another write of that time does
		return nil
	})
	if err != nil {
		t.Errorf("got %v because of a failed learner, want nil", err)
	}
	if l, _ := c.leaderships.refresh(0); l.mu.learners["n3"].failures != 1 {
		t.Errorf("one failed copy counts as %d failures, want 1: its next copy would wait too long", l.mu.learners["n3"].failures)
	}

	c.leaderships.handleRequest(n3, copyFinished(5, first))
	if proposedReplicas(t, c) != nil {
		t.Error("the learner was proposed although it lacks a write")
	}
	if w := write(t, c); len(w.Targets()) != 1 {
		t.Errorf("got %d targets, want 1 without the failed learner", len(w.Targets()))
	}

	l, _ := c.leaderships.refresh(0)
	second, action := l.handleRequest(time.Now().Add(learnerRetryMax), n3, copyRequested(5, first))
	if action != announceCopy || second <= first {
		t.Errorf("got copy %d after copy %d, want a higher one", second, first)
	}
}

// A proposed learner may be in sync already. If it fails a write, the write waits for an
// epoch that names the replicas.
func TestProposedLearnerIsRemovedAfterFailure(t *testing.T) {
	t.Parallel()
	for name, next := range map[string]func(*partition.Configuration){"not in sync": nil, "in sync": allInSync} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newPrimary(t)
			first, _ := c.leaderships.handleRequest(n3, copyRequested(5, 0))
			c.leaderships.handleRequest(n3, copyFinished(5, first))
			if len(proposedReplicas(t, c)) != 3 {
				t.Fatal("the learner was not proposed")
			}

			failed := make(chan bool)
			done := make(chan error, 1)
			go func() {
				done <- c.Protocol().Write(t.Context(), partitionZero(t, c), func(_ context.Context, w *Write) error {
					w.MarkFailed(w.Targets()[1])
					close(failed)
					return nil
				})
			}()
			<-failed
			if got := proposedReplicas(t, c); len(got) != 2 {
				t.Errorf("proposed %v, want 2 replicas without the learner", got)
			}

			c.publish(mapAtEpoch(6, next))
			if next != nil {
				select {
				case err := <-done:
					t.Fatalf("the write ended with %v while the failed replica is in sync", err)
				case <-time.After(20 * time.Millisecond):
				}
				if got := proposedReplicas(t, c); len(got) != 2 {
					t.Errorf("proposed %v, want 2 replicas", got)
				}
				c.publish(mapAtEpoch(7, nil))
			}

			if err := <-done; err != nil {
				t.Error(err)
			}
		})
	}
}

// If no coordinator received the proposal of a learner, the learner is not in sync, and
// writes do not wait for it. If one proposal may have been received, they wait.
func TestDroppedProposalsReleaseWrites(t *testing.T) {
	t.Parallel()
	for name, one := range map[string]struct {
		dropped int // of two proposals
		waits   bool
	}{"no proposal sent": {2, false}, "one may have been sent": {1, true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newPrimary(t)
			first, _ := c.leaderships.handleRequest(n3, copyRequested(5, 0))
			c.leaderships.handleRequest(n3, copyFinished(5, first))
			l, err := c.leaderships.refresh(0)
			if err != nil {
				t.Fatal(err)
			}

			change, _ := l.prepareProposal()
			l.prepareProposal()
			w := write(t, c)
			w.MarkFailed(w.Targets()[1])
			for range one.dropped {
				l.proposalDropped(&change)
			}

			l.mu.Lock()
			defer l.mu.Unlock()
			if waits := len(l.mu.failedNodes) > 0; waits != one.waits {
				t.Errorf("got writes waiting %t, want %t", waits, one.waits)
			}
			if l.mu.learners["n3"].copyReady != one.waits {
				t.Errorf("got copyReady %t, want %t", !one.waits, one.waits)
			}
		})
	}
}

func TestExhaustedSequencesNeedNewEpoch(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	l, err := c.leaderships.refresh(0)
	if err != nil {
		t.Fatal(err)
	}
	l.mu.lastSequence = 6<<sequenceBits - 2
	last := write(t, c).Sequence

	done := make(chan *Write)
	go func() { done <- write(t, c) }()
	if got := proposedReplicas(t, c); len(got) != 2 {
		t.Errorf("proposed %v, want a new epoch with the same 2 replicas", got)
	}

	c.publish(mapAtEpoch(6, nil))
	if w := <-done; w.Sequence <= last || w.Epoch != 6 {
		t.Errorf("got sequence %d in epoch %d, want a higher one than %d in epoch 6", w.Sequence, w.Epoch, last)
	}
}

// A leadership that ends and starts again issues no sequence twice, even if the map went
// back.
func TestSequencesAreUnique(t *testing.T) {
	t.Parallel()
	c := newPrimary(t)
	c.publish(mapAtEpoch(6, nil))
	last := write(t, c).Sequence

	c.publish(mapAtEpoch(5, nil)) // the coordinators were restored from a backup
	l, err := c.leaderships.refresh(0)
	if err != nil {
		t.Fatal(err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if next := l.nextSequence(); next != 0 && next <= last {
		t.Errorf("got sequence %d after %d, want a higher one", next, last)
	}
}
