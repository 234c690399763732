package replica

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

// step returns an operation of a transaction that sets the keys to its number.
func (c *cluster) step(tag string, action Action, number uint64, keys ...string) Operation {
	part := &transaction.Part{MayWait: true}
	part.Step = entry.Step{ID: entry.TransactionID{Origin: 1, Counter: number}, HomeEpoch: 1, Timeout: time.Second, Branch: entry.Then}
	for i, key := range keys {
		part.Transaction.Then = append(part.Transaction.Then, transaction.Op{Action: transaction.Put, Key: []byte(key), Value: fmt.Append(nil, number)})
		part.ThenIndexes = append(part.ThenIndexes, i)
	}
	op := c.operation(tag, action, "", "")
	op.Part = part
	op.Transaction = &part.Transaction
	op.Request = entry.RequestID{Origin: 2, Counter: 100*number + uint64(action)}
	return op
}

// ask sends an operation to the primary, and checks its outcome.
func (c *cluster) ask(op Operation, want Outcome) Response {
	c.t.Helper()
	c.do(c.m.Partitions[0].Primary, op)
	return c.want(op.Tag.(string), want)
}

func newServingCluster(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.advance(time.Second)
	return c
}

func (c *cluster) wantLocked(key string, want bool) {
	c.t.Helper()
	for id, n := range c.nodes {
		if got := n.view.MayBeLocked([]byte(key)); got != want && !n.down {
			c.t.Fatalf("%s: %q is locked: %t, want %t", id, key, got, want)
		}
	}
}

func TestLockedKeyWaitsThroughFailover(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	vote := c.ask(c.step("prepare", Prepare, 1, "a"), Voted)

	c.kill("n1")
	c.setPrimary("n2", "n2", "n3")
	c.waitUntilServing("n2")
	c.wantLocked("a", true)
	if again := c.ask(c.step("retry", Prepare, 1, "a"), Voted); !bytes.Equal(again.Value, vote.Value) {
		t.Errorf("the retry got the vote %x, want %x", again.Value, vote.Value)
	}

	c.do("n2", c.operation("get", Get, "a", ""))
	c.do("n2", c.operation("put", Put, "a", "later"))
	c.ask(c.operation("other key", Put, "b", ""), Done)
	c.wantNoResponse("get")
	c.wantNoResponse("put")

	c.ask(c.step("finish", Finish, 1), Done)
	if got := c.want("get", Found).Value; string(got) != "1" {
		t.Errorf("got %q, want the transaction's value", got)
	}
	c.want("put", Done)
	c.ask(c.step("late retry", Prepare, 1, "a"), Aborted)
	c.advance(time.Second)
	c.wantLocked("a", false)
}

// A delete without effect makes the check fail only until that delete is applied.
func TestRepeatedPrepareNeverVotesForBranchThatLockLacks(t *testing.T) { // X1
	t.Parallel()
	c := newServingCluster(t)
	c.editMap(func(m *partition.Map) { m.ClusterVersion = partition.ClusterVersion5 })
	absence := c.ask(c.operation("watch", Get, "a", ""), NotFound).Absence
	prepare := func(tag string) Operation {
		op := c.step(tag, Prepare, 1, "a")
		op.Transaction.Checks = []transaction.Check{transaction.AbsentSince([]byte("a"), absence)}
		op.Part.CheckIndexes = []int{0}
		return op
	}

	c.nodes["n2"].stalled = true
	deletion := c.operation("delete", Delete, "a", "")
	deletion.Idempotency = &entry.Idempotency{ID: entry.IdempotencyID{1}}
	c.do("n1", deletion)
	c.do("n1", prepare("prepare"))

	c.nodes["n2"].stalled = false
	c.settle()
	c.want("prepare", Voted)

	c.ask(prepare("retry"), Aborted)
}

func TestPrepareDoesNotOvertakeWaitingOperation(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.step("holder", Prepare, 1, "a"), Voted)
	both := c.step("both", Prepare, 2, "a", "b")
	both.Deadline = c.now.Add(time.Second)
	c.do("n1", both)
	c.do("n1", c.step("later", Prepare, 3, "b"))
	c.wantNoResponse("later")
	impatient := c.step("first try", Prepare, 4, "b")
	impatient.Part.MayWait = false
	c.ask(impatient, Aborted)

	c.advance(time.Second)
	c.want("both", TimedOut)
	c.want("later", Voted)
}

func TestAbortedPrepareStopsWaiting(t *testing.T) { // X9
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.step("holder", Prepare, 1, "a"), Voted)
	c.do("n1", c.step("abandoned", Prepare, 2, "a", "b"))
	c.do("n1", c.step("later", Prepare, 3, "b"))
	c.do("n1", c.step("other", Prepare, 4, "a"))
	c.ask(c.step("abort", Finish, 2), Done)
	c.want("abandoned", Aborted)

	c.advance(100 * time.Millisecond)
	c.want("later", Voted)
	c.ask(c.step("finish", Finish, 1), Done)
	c.want("other", Voted)
}

func TestLockedValueDoesNotExpire(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	put := c.operation("put", Put, "a", "old")
	put.TTL = time.Second
	c.ask(put, Done)

	c.ask(c.step("prepare", Prepare, 1, "a"), Voted)
	c.advance(2500 * time.Millisecond)
	if c.nodes["n1"].state.values["a"] == nil {
		t.Error("the sweep has deleted a locked value")
	}
	if len(c.overdue) != 4 {
		t.Errorf("the lock was reported %d times, want once a second by each replica, and one second later by the secondaries", len(c.overdue))
	}
}

func TestResolveAndDecideAgree(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.step("resolve first", Resolve, 1), Aborted)
	c.ask(c.step("barred", Decide, 1, "a"), Aborted)

	c.nodes["n2"].stalled = true
	c.do("n1", c.step("decide first", Decide, 2, "a"))
	c.do("n1", c.step("resolve", Resolve, 2))
	c.wantNoResponse("resolve")
	c.nodes["n2"].stalled = false
	c.settle()
	c.want("resolve", Decided)
	c.ask(c.step("forget", Forget, 2), Done)

	early := c.step("resolve of a later epoch", Resolve, 3)
	early.Part.Step.HomeEpoch = 2
	c.do("n1", early)
	c.wantNoResponse("resolve of a later epoch")

	c.setMinInSync(1)
	c.advance(time.Second)
	c.ask(c.step("barred in the last epoch", Decide, 1, "a"), Aborted)
	c.ask(c.step("committed in the last epoch", Decide, 2, "a"), Done)
}

// Otherwise a participant's key could change before the home's value, and the result would mix two moments.
func TestLocksOutlastEntriesThatHomeVotedOn(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.nodes["n2"].stalled = true
	c.do("n1", c.operation("put", Put, "a", "new"))
	c.ask(c.step("resolve without a vote", Resolve, 1), Aborted)
	read := c.step("decide", Decide, 2, "a")
	read.Transaction.Then[0].Action = transaction.Get
	c.do("n1", read)
	c.do("n1", c.step("resolve", Resolve, 2))
	c.wantNoResponse("resolve")

	c.nodes["n2"].stalled = false
	c.settle()
	c.want("decide", Voted)
	c.want("resolve", Aborted)
}

// A deposed primary does not know the locks of its successor.
func TestFinishWithoutLockNeedsLease(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.setMinInSync(1)
	c.advance(time.Second)
	c.ask(c.step("with a lease", Finish, 1), Done)
	c.now = c.now.Add(5 * time.Second) // the primary pauses
	c.nodes["n2"].down = true
	c.do("n1", c.step("without a lease", Finish, 2))
	c.wantNoResponse("without a lease")
}

func TestLimitsRejectPrepareButNotFinish(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	for i, key := range []string{"a", "b"} {
		op := c.step(key, Prepare, uint64(i+1), key)
		op.Transaction.Then[0].Value = make([]byte, transaction.MaxBytes)
		c.ask(op, Voted)
	}
	c.ask(c.step("too many bytes", Prepare, 3, "c"), Overloaded)

	for id := range c.nodes {
		c.nodes[id].group.SetBackpressure(c.now, AllBackpressure)
	}
	c.advance(time.Second)
	c.ask(c.step("finish", Finish, 1), Done)
	c.ask(c.step("full disk", Prepare, 4, "c"), DiskFull)
}

// The largest transaction may have many partitions in one executor group.
func TestOwnLocksDoNotRejectPrepare(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	op := c.step("own", Prepare, 1, "a")
	c.nodes["n1"].group.preparedBytes.add(op.Part.Step.ID, maxPreparedBytes+1)
	c.ask(c.step("other", Prepare, 2, "b"), Overloaded)
	c.ask(op, Voted)
}

// A short request can touch a value of 8 MiB in each partition.
func TestOwnLocksAreLimited(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	op := c.step("own", Prepare, 1, "a")
	c.nodes["n1"].group.preparedBytes.add(op.Part.Step.ID, maxPreparedBytes+transaction.MaxEncodedBytes+1)
	c.ask(op, Overloaded)
}

func TestInspectNoticesValueThatCameAndWent(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	inspect := func(tag string) uint64 { return c.ask(c.step(tag, Inspect, 1, "a"), Voted).Result.Sequence }
	first := inspect("first")

	c.ask(c.operation("other key", Put, "b", ""), Done)
	if got := inspect("second"); got != first {
		t.Errorf("a put of another key has changed the sequence from %d to %d", first, got)
	}

	c.ask(c.operation("put", Put, "a", ""), Done)
	c.ask(c.operation("delete", Delete, "a", ""), Done)
	if got := inspect("third"); got == first {
		t.Error("two absences with a value between them are equal")
	}
}

// A compare-and-set may return the old value if a check in another partition fails.
func TestReadsAndWritesOfVoteHaveSeparateLimits(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	c.ask(c.operation("put", Put, "a", "old"), Done)

	op := c.step("swap", Inspect, 1, "a")
	op.Transaction.Then[0].Value = make([]byte, transaction.MaxBytes-1)
	op.Transaction.Else = []transaction.Op{{Action: transaction.Get, Key: []byte("a")}}
	op.Part.ElseIndexes = []int{0}
	if vote, err := transaction.DecodeVote(c.ask(op, Voted).Value); err != nil || vote.Else[0].Value == nil {
		t.Errorf("got %+v, %v, want the old value", vote, err)
	}

	op.Tag = "two writes"
	op.Transaction.Else[0].Action = transaction.Touch
	if vote, err := transaction.DecodeVote(c.ask(op, Voted).Value); err != nil || vote.Else[0].Rejection != transaction.TooLarge {
		t.Errorf("got %+v, %v, want that the branches are too large for one entry", vote, err)
	}
}

func TestReadPassesLockThatDoesNotWriteItsKey(t *testing.T) {
	t.Parallel()
	c := newServingCluster(t)
	put := c.operation("put", Put, "checked", "old")
	put.TTL = time.Second
	c.ask(put, Done)
	prepare := c.step("prepare", Prepare, 1, "written")
	prepare.Transaction.Checks = []transaction.Check{{Key: []byte("checked"), Condition: transaction.Exists}}
	prepare.Part.CheckIndexes = []int{0}
	c.ask(prepare, Voted)
	c.wantLocked("written", true)
	c.wantLocked("checked", false)
	c.ask(c.operation("get", Get, "checked", ""), Found)

	c.advance(1500 * time.Millisecond)
	c.do("n1", c.operation("get after the TTL", Get, "checked", ""))
	c.wantNoResponse("get after the TTL")
	c.ask(c.step("finish", Finish, 1), Done)
	c.want("get after the TTL", NotFound)
}
