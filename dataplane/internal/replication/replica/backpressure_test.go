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

// slowedCluster returns a cluster whose next write must wait for maxPacerDebt, because of a secondary.
func slowedCluster(t *testing.T) *cluster {
	c := newServingCluster(t)
	c.setBackpressure("n3", BacklogPressure(0.99))
	c.do("n1", c.operation("first", Put, "first", strings.Repeat("v", 8<<10)))
	c.want("first", Done)
	return c
}

// The clients could write 16 times as fast as one node flushes, and each flush takes 10 s.
func TestBulkLoadSlowsToRateOfFlushes(t *testing.T) {
	t.Parallel()
	const clients, ticksPerSecond, writesPerFlush, headroom = 20, 40, 500, 4000
	value := strings.Repeat("v", 16<<10)
	for _, slow := range []partition.NodeID{"n1", "n3"} {
		c := newServingCluster(t)
		unflushed := 0
		isWaiting := map[string]bool{}
		for second := 1; second <= 60; second++ {
			before := unflushed
			for range ticksPerSecond {
				for client := range clients {
					tag := fmt.Sprint("client ", client)
					if _, ok := c.responses[tag]; ok {
						c.want(tag, Done)
						delete(c.responses, tag)
						unflushed++
					} else if isWaiting[tag] {
						continue
					}
					isWaiting[tag] = true
					c.do("n1", c.operation(tag, Put, tag, value))
				}
				c.nodes[slow].group.SetBackpressure(c.now, BacklogPressure(float64(unflushed)/headroom))
				c.advance(time.Second / ticksPerSecond)
			}

			if got := unflushed - before; got < 15 || (second > 20 && got > 150) {
				t.Fatalf("slow %s, second %d: got %d writes, want about 50", slow, second, got)
			}
			if second%10 == 0 {
				unflushed -= writesPerFlush
			}
		}
	}
}

func TestDelayedWriteEnds(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		timeout time.Duration
		event   func(*cluster)
		want    Outcome
	}{
		"its time comes":       {time.Second, func(c *cluster) { c.advance(maxPacerDebt) }, Done},
		"the slowdown ends":    {time.Second, func(c *cluster) { c.setBackpressure("n3", NoBackpressure) }, Done},
		"the memory is full":   {time.Second, func(c *cluster) { c.setBackpressure("n3", BacklogPressure(1)) }, Overloaded},
		"its deadline is near": {400 * time.Millisecond, func(c *cluster) { c.advance(300 * time.Millisecond) }, Overloaded},
		"the node is fenced":   {time.Second, func(c *cluster) { c.nodes["n1"].group.Fence(c.now) }, NotPrimary},
	} {
		c := slowedCluster(t)

		op := c.operation(name, Put, "k", "v")
		op.Deadline = c.now.Add(test.timeout)
		c.do("n1", op)
		c.wantNoResponse(name)

		test.event(c)
		c.settle()
		c.want(name, test.want)
	}
}

func TestRejectionOfDelayedWriteProvesNothing(t *testing.T) { // Q4
	t.Parallel()
	c := slowedCluster(t)
	op := c.operation("put", Put, "k", "v")
	op.Deadline = c.now.Add(100 * time.Millisecond)
	c.do("n1", op)
	c.advance(100 * time.Millisecond)
	if a := c.want("put", Overloaded); a.Epoch != noEpoch {
		t.Errorf("got epoch %d, want none: the request ID was not looked up", a.Epoch)
	}
}

func TestReadsAndHoldersOfKeysAreNotPaced(t *testing.T) {
	t.Parallel()
	read := &transaction.Transaction{Then: []transaction.Op{{Action: transaction.Get}}}
	write := &transaction.Transaction{Then: []transaction.Op{{Action: transaction.Put}}}

	for want, operations := range map[bool][]Operation{
		true: {
			{Action: Put}, {Action: Delete}, {Action: Touch}, {Action: Prepare}, {Action: Transact, Transaction: write},
			{Action: TakeTurn, Transaction: read, Turn: Turn{ID: 1}}, {Action: Prepare, Turn: Turn{ID: 1, Ends: true}},
		},
		false: {
			{Action: Get}, {Action: Inspect}, {Action: Decide}, {Action: Resolve}, {Action: Finish}, {Action: Forget},
			{Action: Transact, Transaction: read}, {Action: Transact, Transaction: write, Turn: Turn{ID: 1, Ends: true}},
			{Action: TryTurn, Transaction: read, Turn: Turn{ID: 1}},
		},
	} {
		for _, op := range operations {
			if op.isPaced() != want {
				t.Errorf("action %d, turn %v: got paced %t, want %t", op.Action, op.Turn, !want, want)
			}
		}
	}
}

func TestOnlyTouchOfLargeValueIsRejected(t *testing.T) {
	t.Parallel()
	for size, want := range map[int]Outcome{1: Done, LargeValue: Overloaded} {
		c := newServingCluster(t)
		c.do("n1", c.operation("put", Put, "k", strings.Repeat("v", size)))
		c.setBackpressure("n1", LargeValuePressure)
		c.do("n1", c.operation("touch", Touch, "k", ""))
		c.want("touch", want)
	}
}

// The sweep stops for full memory. During a slowdown it has its own rate, and clients keep theirs.
func TestSweepUnderBackpressure(t *testing.T) {
	t.Parallel()
	const keys = 200
	c := newServingCluster(t)
	for i := range keys {
		op := c.operation(fmt.Sprint(i), Put, fmt.Sprint(i), "v")
		op.TTL = time.Second
		c.do("n1", op)
	}
	c.do("n1", c.operation("put", Put, "k", "v"))
	values := c.nodes["n1"].state.values
	before := len(values)

	c.setBackpressure("n3", BacklogPressure(1))
	c.advance(2 * time.Second)
	if swept := before - len(values); swept > 0 {
		t.Fatalf("got %d values swept with full memory, want none", swept)
	}

	c.setBackpressure("n3", BacklogPressure(0.99))
	for i := range keys {
		c.do("n1", c.operation(fmt.Sprint("put ", i), Put, "k", "v"))
	}
	c.advance(2 * time.Second)
	c.want("put 20", Done)
	c.wantNoResponse("put 40")
	if swept := before - len(values); swept < 40 || swept == keys {
		t.Errorf("got %d values swept, want more than the clients' writes, and not all", swept)
	}
}

func TestRejectedWriteIsNotDelayedFirst(t *testing.T) {
	t.Parallel()
	c := slowedCluster(t)
	c.do("n1", c.operation("large", Put, "large", strings.Repeat("v", LargeValue)))
	c.want("large", Overloaded)
}

func TestSmallWriteIsNotPacedBehindLargeOnes(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.setBackpressure("n3", BacklogPressure(0.45))
	value := strings.Repeat("v", 8*LargeValue)
	c.do("n1", c.operation("first", Put, "first", value))
	c.want("first", Done)
	c.do("n1", c.operation("second", Put, "second", value))
	c.do("n1", c.operation("small", Put, "small", "v"))
	c.want("small", Done)
	c.wantNoResponse("second")
	c.advance(2 * maxPacerDebt)
	c.want("second", Done)
}

// Only the TakeTurn can wait, and it is small.
func TestLargeEndOfTurnDelaysNextTurn(t *testing.T) {
	t.Parallel()
	var p pacing
	write := &transaction.Transaction{Then: []transaction.Op{{Action: transaction.Put}}}
	take := &Operation{Action: TakeTurn, Transaction: write, Turn: Turn{ID: 1}}
	end := &Operation{Action: Transact, Transaction: write, Turn: Turn{ID: 1, Ends: true}, Write: Write{Value: make([]byte, LargeValue)}}
	if p.pacerOf(end) != p.pacerOf(take) {
		t.Error("the entry counts for a pacer that no turn waits for")
	}
}

func TestPreparesAlternateWithDelayedWrites(t *testing.T) {
	t.Parallel()
	c := slowedCluster(t)
	for _, tag := range []string{"put1", "put2", "put3", "put4"} {
		c.do("n1", c.operation(tag, Put, tag, "v"))
	}
	c.do("n1", c.step("prepare1", Prepare, 1, "a"))
	c.do("n1", c.step("prepare2", Prepare, 2, "b"))

	var order []any
	for _, w := range c.nodes["n1"].group.pacing.delayed {
		order = append(order, w.Tag)
	}
	if got, want := fmt.Sprint(order), "[put1 prepare1 put2 prepare2 put3 put4]"; got != want {
		t.Errorf("got the order %s, want %s", got, want)
	}
}

// Each of these writes may have to wait for the disk in the executor.
func TestEndOfSlowdownAdmitsOldWritesGradually(t *testing.T) {
	t.Parallel()
	const writes = 10 * maxLongDelayed
	c := slowedCluster(t)
	for i := range writes {
		op := c.operation(fmt.Sprint(i), Put, fmt.Sprint(i), strings.Repeat("v", 1<<10))
		op.Deadline = c.now.Add(time.Minute)
		c.do("n1", op)
	}
	c.advance(longDelay)

	g := c.nodes["n1"].group
	g.SetBackpressure(c.now, BacklogPressure(1))
	before := len(g.pacing.delayed)
	g.Tick(c.now)
	if admitted := before - len(g.pacing.delayed); admitted != maxLongDelayed {
		t.Errorf("one tick has admitted %d writes, want %d", admitted, maxLongDelayed)
	}

	c.advance(time.Second)
	c.want(fmt.Sprint(writes-1), Overloaded)
}
