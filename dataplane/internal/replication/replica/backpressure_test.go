package replica

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// setBackpressure sets what a node lacks, and waits for a beacon and its reply.
func (c *cluster) setBackpressure(node partition.NodeID, b Backpressure) {
	c.nodes[node].group.SetBackpressure(c.now, b)
	c.advance(300 * time.Millisecond)
}

// putWithRetries sends a write to the primary of each new epoch, as the gateway does.
func (c *cluster) putWithRetries(name string) Outcome {
	for attempt := range 3 {
		tag := fmt.Sprint(name, attempt)
		c.do(c.m.Partitions[0].Primary, c.operation(tag, Put, "k", name))
		for c.responses[tag].Tag == nil {
			c.advance(25 * time.Millisecond)
		}
		if outcome := c.responses[tag].Outcome; outcome != NotPrimary {
			return outcome
		}
	}
	return NotPrimary
}

func TestFullNodeIsRemovedAndReadmitted(t *testing.T) { // C11
	t.Parallel()
	for _, full := range []partition.NodeID{"n1", "n3"} {
		c := newCluster(t, 3)
		c.waitUntilServing("n1")
		c.setBackpressure(full, DiskPressure)
		c.advance(5 * time.Second)
		if !c.m.Partitions[0].InSync(full) {
			t.Fatalf("%s was removed from a partition without writes", full)
		}
		began := c.now
		for _, name := range []string{"first", "second"} {
			if got := c.putWithRetries(name); got != Done {
				t.Fatalf("%s is full: the %s write got outcome %d", full, name, got)
			}
		}
		if took := c.now.Sub(began); took > 200*time.Millisecond {
			t.Errorf("%s is full: the writes took %v", full, took)
		}
		c.advance(5 * time.Second)
		primary := c.m.Partitions[0].Primary
		if c.m.Partitions[0].InSync(full) || c.status(full).Last == c.status(primary).Last {
			t.Fatalf("%s is full, but still gets entries", full)
		}
		if len(c.snapshotRequests) != 1 {
			t.Fatalf("%s was offered %d snapshots, want 1", full, len(c.snapshotRequests))
		}
		c.nodes[primary].group.FinishSnapshotSend(c.now, c.snapshotRequests[0], fmt.Errorf("%s is full", full))
		c.setBackpressure(full, NoBackpressure)
		c.advance(2 * time.Second)
		if !c.m.Partitions[0].InSync(full) {
			t.Fatalf("%s has room again, but is not in sync", full)
		}
	}
}

func TestFullNodeIsKept(t *testing.T) { // C11
	t.Parallel()
	for name, prepare := range map[string]func(*cluster){
		"min-in-sync needs it":   func(c *cluster) { c.setMinInSync(3) },
		"others have no room":    func(c *cluster) { c.setBackpressure("n2", LowDiskSpace) },
		"the primary is damaged": func(c *cluster) { c.nodes["n1"].group.MarkDamaged(c.now, 0, "test") },
		"no coordinator replies": func(c *cluster) { c.acceptChanges = false },
		"no proposal is sent":    func(c *cluster) { c.dropChanges = true },
	} {
		c := newCluster(t, 3)
		c.waitUntilServing("n1")
		prepare(c)
		c.setBackpressure("n3", DiskPressure)
		if got := c.putWithRetries("full"); got != DiskFull {
			t.Errorf("%s: got outcome %d, want DiskFull", name, got)
		}
		c.setBackpressure("n3", NoBackpressure)
		if got := c.putWithRetries("room"); got != Done {
			t.Errorf("%s: got outcome %d with free space, want Done", name, got)
		}
	}
}

func TestFullPrimaryServesWithoutCoordinators(t *testing.T) { // C11
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.putWithRetries("value")
	c.acceptChanges = false
	c.setBackpressure("n1", DiskPressure)
	if got := c.putWithRetries("full"); got != DiskFull {
		t.Errorf("got outcome %d, want DiskFull", got)
	}
	c.do("n1", c.operation("get", Get, "k", ""))
	c.do("n1", c.operation("delete", Delete, "k", ""))
	c.advance(100 * time.Millisecond)
	c.want("get", Found)
	c.want("delete", Done)
}

func TestFullLearnerReturnsBelowMinInSync(t *testing.T) { // C11
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.setBackpressure("n3", DiskPressure)
	c.putWithRetries("value")
	offers := 0
	rejectOffers := func(d time.Duration) {
		for range d / (25 * time.Millisecond) {
			c.advance(25 * time.Millisecond)
			for ; offers < len(c.snapshotRequests); offers++ {
				c.nodes["n1"].group.FinishSnapshotSend(c.now, c.snapshotRequests[offers], errors.New("n3 is full"))
			}
		}
	}
	rejectOffers(time.Minute)
	if offers == 0 || offers > 10 {
		t.Errorf("got %d offers of a snapshot in a minute, want 1 to 10: each costs a flush", offers)
	}
	c.setMinInSync(3)
	rejectOffers(3 * time.Second)
	if !c.m.Partitions[0].InSync("n3") {
		t.Error("min-in-sync needs n3, but it is not in sync")
	}
}

func TestLowDiskSpaceNeedsNoTicks(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(5 * time.Second)
	for b, want := range map[Backpressure]bool{LowDiskSpace: false, LowDiskSpace | DiskPressure: true} {
		c.setBackpressure("n3", b)
		if got := c.nodes["n3"].group.NextTick() == NoTime; got != want {
			t.Errorf("backpressure %d: a tick is due at once: %t, want %t", b, got, want)
		}
	}
}

func TestFullLearnerReturnsIfAllAreFull(t *testing.T) { // C11
	t.Parallel()
	c := clusterWithoutN3(t)
	c.setBackpressure("n1", DiskPressure)
	c.setBackpressure("n2", DiskPressure)
	c.restart("n3")
	c.setBackpressure("n3", DiskPressure)
	c.setPrimary("n1", "n1", "n2")
	c.advance(10 * time.Second)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 stays out, although that lets no write succeed")
	}
}

func TestFullDiskAcceptsRenewals(t *testing.T) { // C11
	t.Parallel()
	largest := strings.Repeat("v", maxRenewalBytes)
	for name, test := range map[string]struct {
		old        string
		oldTTL     time.Duration
		key, value string // a write without a value is a Touch
		ttl        time.Duration
		exhausted  partition.NodeID
		want       Outcome
	}{
		"touch":               {largest, time.Hour, "k", "", time.Hour, noNode, Done},
		"same size":           {"old", time.Hour, "k", "new", time.Hour, noNode, Done},
		"longer value":        {"old", time.Hour, "k", "newer", time.Hour, noNode, DiskFull},
		"large value":         {largest + "v", time.Hour, "k", "", time.Hour, noNode, DiskFull},
		"new key":             {"old", time.Hour, "other", "new", time.Hour, noNode, DiskFull},
		"first TTL":           {"old", 0, "k", "", time.Hour, noNode, DiskFull},
		"TTL is removed":      {"old", time.Hour, "k", "", 0, noNode, DiskFull},
		"exhausted primary":   {"old", time.Hour, "k", "", time.Hour, "n1", DiskFull},
		"exhausted secondary": {"old", time.Hour, "k", "", time.Hour, "n3", DiskFull},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newServingCluster(t)
			create := c.operation("create", Put, "k", test.old)
			create.TTL = test.oldTTL
			c.do("n1", create)
			c.want("create", Done)
			for _, node := range []partition.NodeID{"n1", "n2", "n3"} {
				c.setBackpressure(node, DiskPressure|LowDiskSpace)
			}
			if test.exhausted != noNode {
				c.setBackpressure(test.exhausted, DiskPressure)
			}

			single := c.operation("single", Put, test.key, test.value)
			single.TTL = test.ttl
			write := transaction.Op{Action: transaction.Put, Key: single.Key, Value: single.Value, TTL: test.ttl}
			if test.value == "" {
				single.Action = Touch
				write.Action = transaction.Touch
			}
			c.do("n1", single)
			c.want("single", test.want)

			transact := c.operation("transaction", Transact, "", "")
			transact.Transaction = &transaction.Transaction{Then: []transaction.Op{write}}
			c.do("n1", transact)
			c.want("transaction", test.want)
		})
	}
}
