package replica

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

func TestWriteIsSyncedEverywhereBeforeResponse(t *testing.T) { // W2, W3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	c.nodes["n3"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.wantNoResponse("put")
	if got := c.status("n1").Committed; got != 1 {
		t.Fatalf("got committed %d while n3 has not synced, want 1, the no-op entry", got)
	}

	c.nodes["n3"].stalled = false
	c.settle()
	c.want("put", Done)
	for _, n := range c.sorted() {
		last := n.disk[len(n.disk)-1]
		if last.Entry == nil || string(last.Entry.Value) != "v" {
			t.Fatalf("%s: got last record %+v, want the value", n.self.Node, last)
		}
	}
}

func TestWriteBelowMinInSyncIsNotLogged(t *testing.T) { // W3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.kill("n2")
	c.kill("n3")
	c.advance(3 * time.Second)
	if n := len(c.m.Partitions[0].Replicas); n != 1 {
		t.Fatalf("got %d replicas in sync, want 1", n)
	}

	last := c.status("n1").Last
	op := c.operation("put", Put, "k", "v")
	op.Deadline = c.now.Add(time.Second)
	c.do("n1", op)
	c.wantNoResponse("put")

	c.advance(1100 * time.Millisecond)
	c.want("put", TimedOut)
	if got := c.status("n1").Last; got != last {
		t.Fatalf("the log grew from %d to %d", last, got)
	}
}

func TestPrimaryUsesMinInSyncOfItsEpoch(t *testing.T) { // C10
	t.Parallel()
	c := clusterWithoutN3(t)
	c.advance(2 * time.Second)

	c.setMinInSync(3)
	last := c.status("n1").Last
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.advance(100 * time.Millisecond)
	c.wantNoResponse("put")

	c.setMinInSync(2)
	c.want("put", NotPrimary) // its sender retries it in the new epoch (Q4)
	c.do("n1", c.operation("again", Put, "k", "v"))
	c.want("again", Done)
	if got := c.status("n1").Last; got != last+1 {
		t.Errorf("the log grew from %d to %d, want one entry: a takeover logs another (C6)", last, got)
	}
}

func TestLowerEpochIsRejectedWithTheConfiguration(t *testing.T) { // W4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.nodes["n1"].withoutMap = true
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.do("n1", Operation{Action: Put, Epoch: 1, Key: []byte("k"), Deadline: c.now.Add(time.Second), Tag: "put"})
	c.want("put", Unknown)
	if got := c.status("n1").Epoch; got != 2 {
		t.Fatalf("got epoch %d after WrongEpoch, want 2", got)
	}
}

func TestNoEpochBeforeRegistration(t *testing.T) { // W4
	t.Parallel()
	c := newCluster(t, 3)
	n := c.nodes["n2"]
	n.self.Incarnation.Number = 2
	n.start(0)
	if _, ok := n.group.Status(0); ok {
		t.Fatal("n2 adopted a configuration before the map names its incarnation")
	}
}

func TestFailedConditionWaitsForItsEntry(t *testing.T) { // W5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	c.nodes["n2"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	create := c.operation("create", Put, "k", "w")
	create.Condition.IfNoneMatchAny = true
	c.do("n1", create)
	c.wantNoResponse("create")

	c.nodes["n2"].stalled = false
	c.settle()
	c.want("put", Done)
	if a := c.want("create", PreconditionFailed); a.Result.Sequence != 2 || !a.Leased {
		t.Fatalf("got %+v, want sequence 2 and a leased response", a)
	}
}

func TestUnloggedResponsesNeedLease(t *testing.T) { // W5, L3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("put", Put, "k", "v"))

	// The lease of n1 expires, and the coordinators do not remove the silent secondaries.
	c.acceptChanges = false
	for _, n := range []partition.NodeID{"n2", "n3"} {
		c.cut[[2]partition.NodeID{n, "n1"}] = true
	}
	c.advance(1100 * time.Millisecond)

	create := c.operation("create", Put, "k", "w")
	create.Condition.IfNoneMatchAny = true
	c.do("n1", create)
	c.do("n1", c.operation("get", Get, "k", ""))
	c.do("n1", c.operation("delete", Delete, "absent", ""))
	for _, tag := range []string{"create", "get", "delete"} {
		c.wantNoResponse(tag)
	}

	clear(c.cut)
	c.advance(500 * time.Millisecond)
	c.want("create", PreconditionFailed)
	c.want("get", Found)
	c.want("delete", Done)
}

func TestConditionsSeeUncommittedEntries(t *testing.T) { // W1
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	c.nodes["n2"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	swap := c.operation("swap", Put, "k", "w")
	swap.Condition.IfMatch = []entry.ETag{{Lineage: 7, Sequence: 2}}
	c.do("n1", swap)
	c.do("n1", c.operation("delete", Delete, "k", ""))
	c.do("n1", c.operation("get", Get, "k", ""))
	c.want("get", NotFound) // reads see only committed entries

	c.nodes["n2"].stalled = false
	c.settle()
	if a := c.want("swap", Done); !a.Result.Existed || a.Result.Sequence != 3 {
		t.Fatalf("got %+v, want sequence 3 and an existing value", a)
	}
	if a := c.want("delete", Done); !a.Result.Existed {
		t.Fatalf("got %+v, want an existing value", a)
	}
}

func TestSameRequestIsAppliedOnce(t *testing.T) { // Q1, Q3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	id := entry.RequestID{Origin: 9, Incarnation: 1, Counter: 1}
	c.nodes["n2"].stalled = true
	for _, tag := range []string{"first", "again"} {
		op := c.operation(tag, Put, "k", tag)
		op.Request = id
		c.do("n1", op)
	}

	c.nodes["n2"].stalled = false
	c.settle()
	late := c.operation("late", Put, "k", "late")
	late.Request = id
	c.do("n1", late)

	first := c.want("first", Done)
	for _, tag := range []string{"again", "late"} {
		if a := c.want(tag, Done); a.Result != first.Result {
			t.Fatalf("%s: got result %+v, want %+v", tag, a.Result, first.Result)
		}
	}
	if got := c.status("n1").Last; got != 2 {
		t.Fatalf("got a log that ends at %d, want 2", got)
	}
}

func TestRequestSurvivesFailover(t *testing.T) { // Q1, Q4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	id := entry.RequestID{Origin: 9, Incarnation: 1, Counter: 1}
	op := c.operation("first", Put, "k", "v")
	op.Request = id
	c.do("n1", op)
	c.want("first", Done)

	c.kill("n1")
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2"; conf.Replicas = conf.Replicas[1:] })
	c.waitUntilServing("n2")

	op = c.operation("again", Put, "k", "w")
	op.Request = id
	c.do("n2", op)
	if a := c.want("again", Done); a.Result.Sequence != 2 {
		t.Fatalf("got result %+v, want that of entry 2", a.Result)
	}
}

func TestOperationOfOtherEpochIsNotLogged(t *testing.T) { // Q4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	old := c.operation("old", Put, "k", "v")
	c.configure(func(*partition.Configuration) {})
	c.settle()

	ahead := c.operation("ahead", Put, "k", "v")
	ahead.Epoch++
	c.do("n1", old)
	c.do("n1", ahead)
	if a := c.want("old", NotPrimary); a.Configuration.Epoch != 2 {
		t.Fatalf("got configuration %+v, want epoch 2", a.Configuration)
	}
	c.wantNoResponse("ahead")

	c.configure(func(*partition.Configuration) {})
	c.settle()
	c.want("ahead", Done)
}

func TestDeposedPrimaryReturnsUnknown(t *testing.T) { // Q4
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.nodes["n3"].stalled = true
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.configure(func(conf *partition.Configuration) { conf.Primary = "n2" })
	c.nodes["n3"].stalled = false
	c.settle()
	c.want("put", Unknown)
}

// keyedPut returns a write with an Idempotency-Key. Each client attempt has a request ID of its
// own.
func (c *cluster) keyedPut(tag string, counter uint64, id, fingerprint byte) Operation {
	op := c.operation(tag, Put, "k", "v")
	op.Request = entry.RequestID{Origin: 9, Incarnation: 1, Counter: counter}
	op.Idempotency = &entry.Idempotency{ID: entry.IdempotencyID{id}, Fingerprint: entry.Fingerprint{fingerprint}}
	return op
}

func TestDuplicateIdempotencyKeyGetsFirstResult(t *testing.T) { // Q2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.keyedPut("first", 1, 1, 1))
	first := c.want("first", Done)
	c.do("n1", c.operation("other", Put, "k", "w"))
	c.do("n1", c.keyedPut("again", 2, 1, 1))
	if got := c.want("again", Done); got.Result != first.Result {
		t.Fatalf("got result %+v, want that of the first attempt, %+v", got.Result, first.Result)
	}
	c.do("n1", c.keyedPut("another", 3, 1, 2))
	c.want("another", KeyReused)
}

func TestIdempotencyKeyInUseIsInProgress(t *testing.T) { // Q2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	c.nodes["n2"].stalled = true
	c.do("n1", c.keyedPut("first", 1, 1, 1))
	c.wantNoResponse("first")
	c.do("n1", c.keyedPut("second", 2, 1, 1))
	c.want("second", InProgress)

	own := c.keyedPut("own retry", 1, 1, 1)
	c.do("n1", own)
	c.wantNoResponse("own retry") // it waits for the first attempt's entry
	c.do("n1", c.keyedPut("another", 3, 1, 2))
	c.wantNoResponse("another") // until the first attempt is committed

	c.nodes["n2"].stalled = false
	c.settle()
	first := c.want("first", Done)
	retry := c.want("own retry", Done)
	if first.Result != retry.Result {
		t.Fatalf("got result %+v for the retry, want %+v", retry.Result, first.Result)
	}
	c.want("another", KeyReused)
}

func TestIdempotencyKeySurvivesFailover(t *testing.T) { // Q2, T2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.keyedPut("applied", 1, 1, 1))
	applied := c.want("applied", Done)

	c.isolate("n1")
	c.kill("n1")
	c.nodes["n2"].withoutMap = false
	c.nodes["n3"].withoutMap = false
	c.failOver()

	c.do("n2", c.keyedPut("again", 2, 1, 1))
	if got := c.want("again", Done); got.Result != applied.Result {
		t.Fatalf("got result %+v, want that of the first attempt, %+v", got.Result, applied.Result)
	}
}

func TestDeleteOfAbsentKeyIsRemembered(t *testing.T) { // Q2, W5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	remove := func(tag string, counter uint64) Operation {
		op := c.keyedPut(tag, counter, 1, 1)
		op.Action = Delete
		op.Value = nil
		return op
	}

	c.do("n1", remove("first", 1))
	if a := c.want("first", Done); a.Result.Existed || a.Result.Sequence == 0 {
		t.Fatalf("got result %+v, want that of a logged delete without a value", a.Result)
	}

	c.do("n1", c.operation("put", Put, "k", "v"))
	c.do("n1", remove("again", 2))
	if a := c.want("again", Done); a.Result.Existed {
		t.Fatalf("got result %+v, want that of the first attempt", a.Result)
	}

	c.do("n1", c.operation("get", Get, "k", ""))
	c.want("get", Found)
}

// The backpressure of the primary counts, and that of a secondary, which arrives with its reply to
// a beacon. Deletes are accepted on a full disk, and reads always.
func TestBackpressureRejectsWritesBeforeLogging(t *testing.T) {
	t.Parallel()
	for _, limited := range []string{"n1", "n3"} {
		c := newCluster(t, 3)
		c.waitUntilServing("n1")
		c.setMinInSync(3) // the partition needs the full node
		c.do("n1", c.operation("before", Put, "k", "v"))
		c.want("before", Done)

		set := func(s Backpressure) {
			for id, n := range c.nodes {
				if string(id) == limited {
					n.group.SetBackpressure(c.now, s)
				}
			}
			c.advance(300 * time.Millisecond) // a beacon and its reply
		}

		set(DiskPressure)
		last := c.status("n1").Last
		c.do("n1", c.operation("put", Put, "k", "w"))
		c.want("put", DiskFull)
		c.do("n1", c.operation("get", Get, "k", ""))
		c.want("get", Found)
		if got := c.status("n1").Last; got != last {
			t.Fatalf("backpressure on %s: the log grew from %d to %d", limited, last, got)
		}
		c.do("n1", c.operation("delete", Delete, "k", ""))
		c.want("delete", Done)

		set(MemoryPressure)
		c.do("n1", c.operation("put 2", Put, "k", "w"))
		c.want("put 2", Overloaded)

		set(LargeValuePressure)
		c.do("n1", c.operation("small", Put, "k", "w"))
		c.want("small", Done)
		c.do("n1", c.operation("large", Put, "k", strings.Repeat("w", LargeValue)))
		c.want("large", Overloaded)

		set(0)
		c.do("n1", c.operation("put 3", Put, "k", "w"))
		c.want("put 3", Done)
	}
}

func TestLateDuplicateOfClosedRequestIsRejected(t *testing.T) { // Q3
	t.Parallel()
	c := newServingCluster(t)
	put := func(tag string, counter uint64) Operation {
		op := c.operation(tag, Put, "a", tag)
		op.Request = entry.RequestID{Origin: 1, Counter: counter}
		op.LowestOpen = counter
		return op
	}

	c.ask(put("first", 1), Done)
	c.ask(put("second", 2), Done)
	c.ask(put("duplicate", 1), Forgotten)
	c.advance(time.Second)
	c.wantValue("a", "second")
}

// turn returns a read-only transaction with a turn.
func (c *cluster) turn(tag string, action Action, id uint64, keys ...string) Operation {
	op := c.operation(tag, action, "", "")
	op.Turn.ID = id
	op.Transaction = &transaction.Transaction{}
	for _, key := range keys {
		op.Transaction.Then = append(op.Transaction.Then, transaction.Op{Action: transaction.Get, Key: []byte(key)})
	}
	return op
}

func TestTurnsAndWritesAlternate(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("first", TakeTurn, 1, "a"), Decided)
	c.do("n1", c.turn("second", TakeTurn, 2, "a", "b"))
	c.do("n1", c.turn("third", TakeTurn, 3, "b"))
	c.do("n1", c.operation("put", Put, "a", "plain"))
	c.ask(c.turn("retry", TakeTurn, 1, "a"), Decided)
	c.ask(c.turn("cancel of another turn", CancelTurn, 4, "a"), Decided)
	c.ask(c.operation("get", Get, "a", ""), NotFound)
	c.ask(c.turn("read", Transact, 0, "a"), Decided)
	c.ask(c.operation("other key", Put, "b", ""), Done)
	c.wantNoResponse("second")
	c.wantNoResponse("put")

	write := c.operation("write", Put, "a", "computed")
	write.Turn = Turn{ID: 1, Ends: true}
	write.Condition.IfNoneMatchAny = true
	c.ask(write, Done)
	c.want("put", Done)
	c.want("second", Decided)
	c.wantNoResponse("third")
	c.ask(c.turn("cancel", CancelTurn, 2, "a", "b"), Decided)
	c.want("third", Decided)
}

func TestCancelledTurnStopsWaiting(t *testing.T) { // X9
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("first", TakeTurn, 1, "a"), Decided)
	c.do("n1", c.turn("abandoned", TakeTurn, 2, "a"))
	c.do("n1", c.turn("third", TakeTurn, 3, "a"))
	c.ask(c.turn("cancel", CancelTurn, 2, "a"), Decided)
	c.want("abandoned", TimedOut)

	c.ask(c.turn("first ends", CancelTurn, 1, "a"), Decided)
	c.want("third", Decided)
}

func TestTurnExpires(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("turn", TakeTurn, 1, "a"), Decided)
	c.advance(MaxTurn / 2)
	c.do("n1", c.operation("put", Put, "a", ""))
	c.wantNoResponse("put")
	c.advance(MaxTurn/2 + 100*time.Millisecond)
	c.want("put", Done)
}

func TestTurnsAndLocksHaveOneOrder(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.step("prepare", Prepare, 1, "a"), Voted)
	c.do("n1", c.turn("turn", TakeTurn, 1, "a"))
	c.wantNoResponse("turn")
	c.ask(c.step("finish", Finish, 1), Done)
	c.want("turn", Decided)

	unordered := c.step("unordered", Prepare, 2, "a")
	unordered.Part.MayWait = false
	c.ask(unordered, Aborted)
	c.do("n1", c.step("ordered", Prepare, 3, "a"))
	own := c.step("own", Prepare, 4, "a")
	own.Turn = Turn{ID: 1, Ends: true}
	c.ask(own, Voted)
	c.wantNoResponse("ordered")
	c.ask(c.step("own finish", Finish, 4), Done)
	c.want("ordered", Voted)
}

func TestAbandonedTurnExpiresAtRestingPrimary(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("turn", TakeTurn, 1, "a"), Decided)
	c.advance(2 * MaxTurn)
	c.ask(c.turn("next", TryTurn, 2, "a"), Decided)
}

func TestTryTurnNeverWaitsOrOvertakes(t *testing.T) { // X14
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("free", TryTurn, 1, "a"), Decided)
	c.do("n1", c.turn("waiting", TakeTurn, 2, "a", "b"))
	c.ask(c.turn("renewal", TryTurn, 1, "a"), Decided)
	c.ask(c.turn("taken", TryTurn, 3, "a"), Aborted)
	c.ask(c.turn("awaited", TryTurn, 3, "b"), Aborted)
	c.ask(c.step("prepare", Prepare, 1, "c"), Voted)
	c.ask(c.turn("locked", TryTurn, 3, "c"), Aborted)
}

func TestLateWaiterGoesLast(t *testing.T) { // X10
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.turn("first", TakeTurn, 1, "a"), Decided)

	late := c.turn("late", TakeTurn, 2, "a")
	late.Deadline = c.now.Add(MaxTurn)
	c.do("n1", late)
	c.advance(MaxTurn * 6 / 10)
	c.do("n1", c.turn("timely", TakeTurn, 3, "a"))

	c.ask(c.turn("first ends", CancelTurn, 1, "a"), Decided)
	c.want("timely", Decided)
	c.wantNoResponse("late")

	c.ask(c.turn("timely ends", CancelTurn, 3, "a"), Decided)
	c.want("late", Decided)
}

func TestRememberDoesNotCopyItsBody(t *testing.T) {
	t.Parallel()
	body := []byte("\x01details")
	op := Operation{Action: Remember}
	if err := op.SetBody(body); err != nil {
		t.Fatal(err)
	}

	if !op.Result.Existed {
		t.Error("got Existed false, want true")
	}
	if &op.Result.Details[0] != &body[1] {
		t.Error("got a copy of the details, want them to share the memory of the body")
	}
}
