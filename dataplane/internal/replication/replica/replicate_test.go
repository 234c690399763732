package replica

import (
	"fmt"
	"strings"
	"testing"
	"time"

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
		t.Errorf("large entry and the next one: got %d large and %d other messages, want 4 and 0", large, other-2)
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
