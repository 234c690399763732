package replica

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// One of many messages in flight is lost, and all later ones are rejected. Their entries are sent
// once more, not once for each rejection.
func TestLostAppendIsResentOnce(t *testing.T) { // T2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	const puts = 50
	n1 := c.nodes["n1"]
	n3 := c.nodes["n3"]
	sent := 0
	take := func() (toN3 []delivery) { // n1's messages to n3
		n1.group.TakeOutput(&n1.out)
		n1.pending = append(n1.pending, n1.out.Records...)
		n1.lastRecord = max(n1.lastRecord, n1.out.LastRecord)
		for _, e := range n1.out.Messages {
			if e.To == "n3" {
				sent += len(e.Message.Entries)
				toN3 = append(toN3, delivery{n1.self, e})
			}
		}
		return toN3
	}

	for i := range puts {
		n1.group.Propose(c.now, c.operation(fmt.Sprint(i), Put, fmt.Sprint(i), "v"))
		for _, d := range take() {
			if i > 0 { // the first is lost
				c.deliver(d)
			}
		}
	}

	n3.group.TakeOutput(&n3.out)
	rejects := n3.out.Messages
	var again []delivery
	for _, e := range rejects {
		c.deliver(delivery{n3.self, e})
		again = append(again, take()...)
	}
	for _, d := range again {
		c.deliver(d)
	}
	c.settle()
	c.advance(time.Second)

	if c.status("n3").Last != c.status("n1").Last {
		t.Fatalf("n3's log ends at %d, want %d", c.status("n3").Last, c.status("n1").Last)
	}
	if len(rejects) < puts-1 || sent > 3*puts {
		t.Fatalf("got %d rejections and %d sent entries, want at least %d and at most %d", len(rejects), sent, puts-1, 3*puts)
	}
}

// Entries after a large one take the same connection until it is acknowledged. On a faster one they
// would arrive first and be rejected.
func TestEntriesStayBehindLargeEntry(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	held := false
	hold := func(_ partition.NodeID, e Envelope) bool { return held && e.Message.Kind == Append }
	c.hold = hold
	put := func(tag, value string) { c.do("n1", c.operation(tag, Put, tag, value)) }
	countHeld := func() (large, other int) {
		for _, d := range c.held {
			if len(d.env.Message.Entries) > 0 && d.env.Message.Large {
				large++
			} else {
				other++
			}
		}
		return large, other
	}

	held = true
	put("before", "v")
	if large, other := countHeld(); large != 0 || other != 2 {
		t.Errorf("small entry: got %d large and %d other messages, want 0 and 2", large, other)
	}

	put("large", strings.Repeat("v", LargeValue))
	put("behind", "v")
	if large, other := countHeld(); large != 4 || other != 2 {
		t.Errorf("small, large and small entry: got %d large and %d other messages, want 4 and 2", large, other)
	}

	held = false
	c.deliverHeld(func(delivery) bool { return true })
	for _, tag := range []string{"before", "large", "behind"} {
		c.want(tag, Done)
	}

	c.hold = hold
	held = true
	put("after", "v")
	if large, other := countHeld(); large != 0 || other != 2 {
		t.Errorf("after the acknowledgement: got %d large and %d other messages, want 0 and 2", large, other)
	}
}

// countMessages counts the messages of a kind that are sent from now on.
func (c *cluster) countMessages(kind MessageKind) *int {
	n := new(int)
	c.hold = func(_ partition.NodeID, e Envelope) bool {
		if e.Message.Kind == kind {
			*n++
		}
		return false
	}
	return n
}

func TestEntriesAreAcknowledgedOnceAfterSync(t *testing.T) { // W2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(time.Second)
	acks := c.countMessages(Ack)

	c.nodes["n2"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	if *acks != 1 {
		t.Fatalf("got %d acknowledgements, want 1: from n3, and not from n2, which has not synced", *acks)
	}

	c.nodes["n2"].stalled = false
	c.settle()
	c.want("put", Done)
	if *acks != 2 {
		t.Fatalf("got %d acknowledgements, want 2: one from each secondary", *acks)
	}
}

// The acknowledgement shows the primary that the entries arrived, so it does not resend them.
func TestStalledDiskSendsOneAck(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(time.Second)
	c.nodes["n2"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	acks := c.countMessages(Ack)
	c.advance(100 * time.Millisecond)
	if *acks != 1 {
		t.Fatalf("got %d acknowledgements while the disk is stalled, want 1", *acks)
	}
}

// A commit update is acknowledged late, but before the primary would resend it.
func TestCommitUpdateIsAcknowledgedBeforeResend(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(time.Second)
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)

	acks := c.countMessages(Ack)
	c.advance(100 * time.Millisecond)
	if *acks != 0 {
		t.Fatalf("got %d acknowledgements of a commit update within 100 ms, want 0", *acks)
	}
	for _, id := range []partition.NodeID{"n2", "n3"} {
		if s := c.status(id); s.Committed != 2 {
			t.Fatalf("%s: got committed %d, want 2", id, s.Committed)
		}
	}

	appends := c.countMessages(Append)
	c.advance(time.Second)
	if *appends != 0 {
		t.Fatalf("the commit update was resent %d times, want 0", *appends)
	}
}

// The primary sends no more entries until the first acknowledgement after a probe or a reject.
func TestFirstAckAfterProbeIsImmediate(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(time.Second)
	r := c.nodes["n2"].group.replicas[0]
	from := c.nodes["n1"].self
	last := r.log.last()
	beyond := entry.Position{Sequence: last.Sequence + 1, Epoch: last.Epoch}

	for name, message := range map[string]*Message{
		"probe":  {Kind: Probe, Epoch: r.conf.Epoch},
		"reject": {Kind: Append, Epoch: r.conf.Epoch, Previous: beyond},
	} {
		c.nodes["n2"].group.Step(c.now, from, message)
		c.nodes["n2"].group.Step(c.now, from, &Message{Kind: Append, Epoch: r.conf.Epoch, Previous: last})
		c.nodes["n2"].group.TakeOutput(&c.nodes["n2"].out)

		acks := 0
		for _, e := range c.nodes["n2"].out.Messages {
			if e.Message.Kind == Ack {
				acks++
			}
		}
		if acks != 1 {
			t.Errorf("after a %s: got %d acknowledgements, want 1", name, acks)
		}
	}
}

// A commit update is lost. Then an older acknowledgement arrives, so the primary waits for no
// reply any more. Without further writes, it must resend the commit update (simulator seed
// 1795787433588960535).
func TestLostCommitUpdateIsResent(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(time.Second)

	c.hold = func(_ partition.NodeID, e Envelope) bool {
		return e.To == "n3" && e.Message.Kind == Append && len(e.Message.Entries) == 0
	}
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.want("put", Done)
	for range 40 {
		c.advance(25 * time.Millisecond)
		if len(c.held) > 0 {
			break
		}
	}
	if len(c.held) == 0 {
		t.Fatal("no commit update was sent")
	}

	c.hold = nil
	c.held = nil
	n1 := c.status("n1")
	n3 := c.nodes["n3"]
	c.nodes["n1"].group.Step(c.now, n3.self, &Message{
		Kind: Ack, Epoch: n1.Epoch, Last: entry.Position{Sequence: n1.Last, Epoch: n1.Epoch}, Committed: n1.Committed - 1,
	})
	c.settle()

	c.advance(2 * time.Second)
	if got := c.status("n3").Committed; got != n1.Committed {
		t.Errorf("n3: got committed %d, want %d", got, n1.Committed)
	}
}

func put(sequence uint64, epoch partition.Epoch) *entry.Entry {
	return &entry.Entry{Position: entry.Position{Sequence: sequence, Epoch: epoch}, Kind: entry.Put, Key: []byte("k"), Value: []byte("forged")}
}

// forge delivers a message that the sender did not send.
func (c *cluster) forge(from, to partition.NodeID, m Message) {
	c.t.Helper()
	m.Epoch = c.m.Partitions[0].Epoch
	c.deliver(delivery{c.nodes[from].self, Envelope{To: to, Message: m}})
	c.settle()
}

// If entries have a gap, none of them is written. Once applied, a missing entry could not be
// noticed.
func TestEntriesThatAreNotContiguousAreRejected(t *testing.T) { // W2
	t.Parallel()
	for _, test := range []struct {
		name     string
		previous entry.Position
		entries  []*entry.Entry
	}{
		{"gap after previous", entry.Position{Sequence: 3, Epoch: 2}, []*entry.Entry{put(5, 2)}},
		{"gap between entries", entry.Position{Sequence: 3, Epoch: 2}, []*entry.Entry{put(4, 2), put(6, 2)}},
		{"gap after known entries", entry.Position{Sequence: 2, Epoch: 1}, []*entry.Entry{put(3, 2), put(5, 2)}},
		{"duplicate entry", entry.Position{Sequence: 3, Epoch: 2}, []*entry.Entry{put(4, 2), put(4, 2)}},
		{"wrong order", entry.Position{Sequence: 3, Epoch: 2}, []*entry.Entry{put(5, 2), put(4, 2)}},
		{"decreasing epoch", entry.Position{Sequence: 3, Epoch: 2}, []*entry.Entry{put(4, 2), put(5, 1)}},
		{"epoch above the present one", entry.Position{Sequence: 3, Epoch: 2}, []*entry.Entry{put(4, 2), put(5, 3)}},
		{"nil entry", entry.Position{Sequence: 3, Epoch: 2}, []*entry.Entry{put(4, 2), nil}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			c.do("n1", c.operation("first", Put, "k", "v"))
			c.configure(func(*partition.Configuration) {})
			c.do("n1", c.operation("second", Put, "k", "w")) // sequence 3, epoch 2

			n2 := c.nodes["n2"]
			written := len(n2.disk)
			before := c.status("n2")
			c.hold = func(from partition.NodeID, _ Envelope) bool { return from == "n2" }
			c.forge("n1", "n2", Message{Kind: Append, Previous: test.previous, Entries: test.entries, Committed: 9})

			after := c.status("n2")
			if len(n2.disk) != written {
				t.Errorf("got %d new records, want 0", len(n2.disk)-written)
			}
			if after.Last != before.Last {
				t.Errorf("got a log that ends at %d, want %d", after.Last, before.Last)
			}
			if after.Committed != before.Committed {
				t.Errorf("got committed %d, want %d", after.Committed, before.Committed)
			}

			if len(n2.observations) != 1 {
				t.Fatalf("got observations %+v, want one", n2.observations)
			}
			if got := n2.observations[0]; got.Kind != InvalidEntries || got.Sender != "n1" {
				t.Errorf("got an observation of kind %d from %q, want InvalidEntries from n1", got.Kind, got.Sender)
			}

			c.deliverHeld(anyMessage)
			c.do("n1", c.operation("third", Put, "k", "x"))
			c.want("third", Done) // replication continues
		})
	}
}
