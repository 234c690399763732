package replica

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition"
)

func (c *cluster) transaction(tag string, t transaction.Transaction) Operation {
	c.t.Helper()
	op := c.operation(tag, Transact, "", "")
	op.Key = nil
	if err := op.SetBody(t.Encode()); err != nil {
		c.t.Fatal(err)
	}
	return op
}

// transact runs a transaction, and returns its result. With logged, it must have changed something.
func (c *cluster) transact(tag string, logged bool, t transaction.Transaction) *transaction.Result {
	c.t.Helper()
	c.do("n1", c.transaction(tag, t))
	return c.resultOf(tag, logged)
}

func (c *cluster) resultOf(tag string, logged bool) *transaction.Result {
	c.t.Helper()
	outcome := Decided
	if logged {
		outcome = Done
	}
	a := c.want(tag, outcome)
	encoded := a.Value
	if logged {
		encoded = []byte(a.Result.Details)
	}
	result, err := transaction.DecodeResult(encoded)
	if err != nil {
		c.t.Fatal(err)
	}
	return result
}

func (c *cluster) wantValue(key, value string) {
	c.t.Helper()
	for _, n := range c.sorted() {
		if got, _, ok, _ := n.state.Get([]byte(key)); string(got) != value || ok != (value != "") {
			c.t.Errorf("%s: %s is %q, want %q", n.self.Node, key, got, value)
		}
	}
}

func putOp(key, value string) transaction.Op {
	return transaction.Op{Action: transaction.Put, Key: []byte(key), Value: []byte(value)}
}

func getOp(key string) transaction.Op {
	return transaction.Op{Action: transaction.Get, Key: []byte(key)}
}

func addOp(key string, delta int64) transaction.Op {
	return transaction.Op{Action: transaction.Increment, Key: []byte(key), Delta: delta, KeepTTL: true}
}

func TestTransactionChangesKeysTogether(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	r := c.transact("first", true, transaction.Transaction{
		Checks: []transaction.Check{{Key: []byte("a"), Condition: transaction.Absent}},
		Then:   []transaction.Op{putOp("a", "1"), putOp("b", "x"), {Action: transaction.Delete, Key: []byte("c")}},
	})
	if r.FailedCheck != -1 {
		t.Errorf("got failed check %d, want none", r.FailedCheck)
	}
	if len(r.Operations) != 3 {
		t.Fatalf("got %d results of operations, want 3", len(r.Operations))
	}
	put := r.Operations[0]
	del := r.Operations[2]
	if put.Existed || del.Existed {
		t.Errorf("got Existed %t for key a and %t for key c, want both absent", put.Existed, del.Existed)
	}

	c.advance(100 * time.Millisecond)
	c.wantValue("a", "1")
	c.wantValue("b", "x")
	c.wantValue("c", "")
	a, _, _ := c.nodes["n1"].state.Lookup([]byte("a"))
	b, _, _ := c.nodes["n1"].state.Lookup([]byte("b"))
	if a.Sequence != b.Sequence {
		t.Errorf("the values are from sequences %d and %d, want one", a.Sequence, b.Sequence)
	}

	r = c.transact("second", false, transaction.Transaction{
		Checks:        []transaction.Check{{Key: []byte("b"), Condition: transaction.Exists}, {Key: []byte("a"), Condition: transaction.Absent}},
		Then:          []transaction.Op{putOp("b", "y")},
		ReturnCurrent: true,
	})
	if r.FailedCheck != 1 {
		t.Errorf("got failed check %d, want 1", r.FailedCheck)
	}
	if r.Current == nil {
		t.Fatal("got no current value, want that of the second check's key")
	}
	if string(r.Current.Data) != "1" || r.Current.Sequence != a.Sequence {
		t.Errorf("got the current value %q from sequence %d, want \"1\" from %d",
			r.Current.Data, r.Current.Sequence, a.Sequence)
	}
	c.wantValue("b", "x")
}

// An absent key has no value, not even the empty one.
func TestChecksOfAbsentAndEmptyValues(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.do("n1", c.operation("empty", Put, "empty", ""))

	for i, test := range []struct {
		key       string
		condition transaction.Condition
		holds     bool
	}{
		{"none", transaction.HasValue, false}, {"none", transaction.Exists, false}, {"none", transaction.Absent, true}, {"none", transaction.HasETag, false},
		{"empty", transaction.HasValue, true}, {"empty", transaction.Exists, true}, {"empty", transaction.Absent, false}, {"empty", transaction.HasETag, false},
	} {
		r := c.transact(strconv.Itoa(i), false, transaction.Transaction{
			Checks: []transaction.Check{{Key: []byte(test.key), Condition: test.condition, Value: []byte{}}},
			Then:   []transaction.Op{getOp(test.key)},
		})
		if (r.FailedCheck == -1) != test.holds {
			t.Errorf("condition %d of %s: got failed check %d, want it to hold: %v", test.condition, test.key, r.FailedCheck, test.holds)
		}
	}
}

func TestChecksOfBounds(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	for _, value := range []string{"5", "-5", "", "05", "five", "9223372036854775808"} {
		c.do("n1", c.operation("put "+value, Put, "is "+value, value))
	}

	for i, test := range []struct {
		key             string
		bound           int64
		atLeast, atMost bool
	}{
		{"is 5", 4, true, false}, {"is 5", 5, true, true}, {"is 5", 6, false, true}, {"is -5", 0, false, true},
		{"absent", 0, true, true}, {"absent", 1, false, true}, {"absent", -1, true, false},
		{"is ", 0, false, false}, {"is 05", 5, false, false}, {"is five", 0, false, false},
		{"is 9223372036854775808", 0, false, false},
	} {
		for condition, want := range map[transaction.Condition]bool{transaction.AtLeast: test.atLeast, transaction.AtMost: test.atMost} {
			r := c.transact(fmt.Sprint(i, " ", condition), false, transaction.Transaction{
				Checks: []transaction.Check{{Key: []byte(test.key), Condition: condition, Bound: test.bound}},
			})
			if got := r.FailedCheck == transaction.NoFailedCheck; got != want {
				t.Errorf("condition %d with the bound %d holds for %q: got %t, want %t", condition, test.bound, test.key, got, want)
			}
		}
	}
}

func TestIncrement(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")

	for i, test := range []struct {
		value     string
		delta     int64
		want      string
		rejection transaction.Rejection
	}{
		{"", 5, "5", 0}, {"41", 1, "42", 0}, {"0", math.MinInt64, "-9223372036854775808", 0}, {"-1", 1, "0", 0}, {"7", 0, "7", 0},
		{"9223372036854775807", 1, "", transaction.Overflow},
		{"-9223372036854775808", -1, "", transaction.Overflow},
		{"-1", math.MinInt64, "", transaction.Overflow},
		{"007", 1, "", transaction.NotAnInteger}, {"+5", 1, "", transaction.NotAnInteger}, {"-0", 1, "", transaction.NotAnInteger},
		{" 5", 1, "", transaction.NotAnInteger}, {"5\n", 1, "", transaction.NotAnInteger}, {"1e3", 1, "", transaction.NotAnInteger},
		{"0x10", 1, "", transaction.NotAnInteger}, {"123456789012345678901234567890", 1, "", transaction.NotAnInteger}, {"٣", 1, "", transaction.NotAnInteger},
	} {
		key := strconv.Itoa(i)
		if test.value != "" {
			c.do("n1", c.operation("put"+key, Put, key, test.value))
		}

		r := c.transact(key, test.rejection == 0, transaction.Transaction{Then: []transaction.Op{putOp("other", key), addOp(key, test.delta)}})
		if r.Rejection != test.rejection || (test.rejection != 0 && r.Rejected != 1) {
			t.Errorf("%q %+d: got rejection %d of operation %d, want %d of 1", test.value, test.delta, r.Rejection, r.Rejected, test.rejection)
		}

		want := test.want
		if test.rejection != 0 {
			want = test.value
		} else if sum := strconv.FormatInt(r.Operations[1].Sum, 10); sum != want {
			t.Errorf("%q %+d: got sum %s, want %s", test.value, test.delta, sum, want)
		}
		c.advance(50 * time.Millisecond)
		c.wantValue(key, want)
	}
}

func TestIncrementKeepsTTLAndFormat(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	op := c.operation("put", Put, "k", "1")
	op.TTL = time.Minute
	op.Format = "text/plain"
	c.do("n1", op)

	before, _, _ := c.nodes["n1"].state.Lookup([]byte("k"))
	c.transact("add", true, transaction.Transaction{Then: []transaction.Op{addOp("k", 1)}})
	after, _, _ := c.nodes["n1"].state.Lookup([]byte("k"))
	if before.Expires == 0 {
		t.Error("the value never expires before the increment, want it to have a TTL")
	}
	if after.Expires != before.Expires {
		t.Errorf("got expiry %d, want %d as before the increment", after.Expires, before.Expires)
	}
	if after.Format != "text/plain" {
		t.Errorf("got format %q, want text/plain", after.Format)
	}

	add := addOp("k", 1)
	add.KeepTTL = false
	c.transact("none", true, transaction.Transaction{Then: []transaction.Op{add}})
	if after, _, _ = c.nodes["n1"].state.Lookup([]byte("k")); after.Expires != 0 {
		t.Errorf("the value expires at %d, want never", after.Expires)
	}
}

// A transaction is evaluated on uncommitted entries, and its response waits for them. A retried
// transaction gets the first result.
func TestTransactionOnUncommittedState(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == Ack }

	first := c.transaction("first", transaction.Transaction{Then: []transaction.Op{addOp("n", 1), putOp("k", "v")}})
	first.Request = entry.RequestID{Origin: 9, Counter: 1}
	c.do("n1", first)
	c.do("n1", c.transaction("read", transaction.Transaction{Then: []transaction.Op{getOp("n"), getOp("k")}}))
	retried := first
	retried.Tag = "retried"
	c.do("n1", retried)
	for _, tag := range []string{"first", "read", "retried"} {
		c.wantNoResponse(tag)
	}

	c.deliverHeld(anyMessage)
	if r := c.resultOf("read", false); string(r.Operations[0].Value.Data) != "1" || string(r.Operations[1].Value.Data) != "v" {
		t.Errorf("got result %+v, want the uncommitted values", r)
	}
	if a, b := c.want("first", Done).Result, c.want("retried", Done).Result; a != b || a.Details == "" {
		t.Errorf("got results %+v and %+v, want the same", a, b)
	}

	retried.Tag = "late"
	c.do("n1", retried)
	if a, b := c.want("first", Done).Result, c.want("late", Done).Result; a != b {
		t.Errorf("got results %+v and %+v after the commit, want the same", a, b)
	}
}

// All keys of a transaction are dirty at a secondary until it has applied the entry.
func TestKeysOfTransactionAreDirty(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.hold = func(_ partition.NodeID, e Envelope) bool { return e.Message.Kind == Ack }
	c.do("n1", c.transaction("t", transaction.Transaction{Then: []transaction.Op{putOp("a", "1"), putOp("b", "2")}}))
	dirty := c.nodes["n2"].view.DirtyKeys
	if a, b := dirty.IsClean([]byte("a")), dirty.IsClean([]byte("b")); a || b {
		t.Errorf("unapplied transaction: got a clean %t and b clean %t, want both dirty", a, b)
	}
	if dirty.AllClean() {
		t.Error("unapplied transaction: got AllClean true, want false")
	}

	c.deliverHeld(anyMessage)
	c.advance(100 * time.Millisecond)
	if a, b := dirty.IsClean([]byte("a")), dirty.IsClean([]byte("b")); !a || !b {
		t.Errorf("applied transaction: got a clean %t and b clean %t, want both clean", a, b)
	}
	if !dirty.AllClean() {
		t.Error("applied transaction: got AllClean false, want true")
	}
}

func TestTransactionOnExpiredValue(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	op := c.operation("put", Put, "k", "v")
	op.TTL = time.Millisecond
	c.do("n1", op)
	c.now = c.now.Add(2 * time.Millisecond)
	r := c.transact("t", true, transaction.Transaction{
		Checks: []transaction.Check{{Key: []byte("k"), Condition: transaction.Absent}},
		Then:   []transaction.Op{addOp("k", 3)},
	})

	if r.FailedCheck != -1 {
		t.Fatalf("got failed check %d, want none: the key is absent", r.FailedCheck)
	}
	if got := r.Operations[0]; got.Existed || got.Sum != 3 {
		t.Errorf("increment: got Existed %t and sum %d, want false and 3", got.Existed, got.Sum)
	}
}

// Values that a transaction writes again or returns are limited together.
func TestTransactionThatIsTooLarge(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	half := string(make([]byte, transaction.MaxBytes/2+1))
	c.do("n1", c.operation("a", Put, "a", half))
	c.do("n1", c.operation("b", Put, "b", half))
	touch := func(key string) transaction.Op {
		return transaction.Op{Action: transaction.Touch, Key: []byte(key), TTL: time.Hour}
	}

	for tag, branch := range map[string][]transaction.Op{"read": {getOp("a"), getOp("b")}, "touch": {touch("a"), touch("b")}} {
		if r := c.transact(tag, false, transaction.Transaction{Then: branch}); r.Rejection != transaction.TooLarge || r.Rejected != 1 {
			t.Errorf("%s: got rejection %d of operation %d, want %d of 1", tag, r.Rejection, r.Rejected, transaction.TooLarge)
		}
	}
}

func TestPrimaryCopiesOnlyReservedValues(t *testing.T) {
	t.Parallel()
	const size = 10_000
	key := []byte("a")
	then := func(ops ...transaction.Op) transaction.Transaction { return transaction.Transaction{Then: ops} }
	gets := then(getOp("a"), getOp("a"))
	touch := then(transaction.Op{Action: transaction.Touch, Key: key, TTL: time.Hour})
	check := transaction.Transaction{
		Checks: []transaction.Check{{Key: key, Condition: transaction.HasValue, Value: []byte("v")}}, ReturnCurrent: true,
	}

	for name, test := range map[string]struct {
		action       Action
		transaction  transaction.Transaction
		room, copied int
	}{
		"get":                     {action: Get, room: size, copied: size},
		"get without room":        {action: Get, room: size - 1},
		"touch":                   {action: Touch, copied: size},
		"gets":                    {Transact, gets, 2 * size, 2 * size},
		"gets with room for one":  {Transact, gets, size, 0},
		"failed check":            {Transact, check, size, size},
		"check without room":      {Transact, check, 1, 0},
		"increment":               {Transact, then(addOp("a", 1)), 0, 0},
		"touch in a transaction":  {Transact, touch, 1, size},
		"vote":                    {Inspect, gets, 2 * size, 2 * size},
		"vote with room for one":  {Inspect, gets, size, 0},
		"vote for a failed check": {Inspect, check, size, size},
		"inspected touch":         {Inspect, touch, 1, 0},
		"prepared touch":          {Prepare, touch, 1, size},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			c.waitUntilServing("n1")
			c.do("n1", c.operation("put", Put, "a", strings.Repeat("1", size)))

			op := c.operation("op", test.action, "a", "")
			op.MaxValueSize = test.room
			if test.action >= Transact {
				op.Transaction = &test.transaction
			}
			if test.action.IsTwoPhase() {
				op.Part = op.Transaction.Split(1)[0]
				op.Part.MaxValueSize = test.room
			}

			primary := c.nodes["n1"]
			reserved := 0
			primary.group.cfg.Reserve = func(_ Operation, copies Copies) bool {
				reserved = copies.Returned + copies.Logged
				return reserved < size
			}
			c.do("n1", op)
			if primary.state.copied > 0 || reserved/size != test.copied/size {
				t.Fatalf("without memory: copied %d bytes and asked for %d, want 0 and %d", primary.state.copied, reserved, test.copied)
			}

			if test.copied > 0 {
				c.wantNoResponse("op")
				primary.group.cfg.Reserve = nil
				c.do("n1", op)
			}
			if primary.state.copied != test.copied {
				t.Errorf("copied %d bytes, want %d", primary.state.copied, test.copied)
			}
		})
	}
}
