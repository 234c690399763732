package twophase

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

type testNode struct {
	cutFrom partition.NodeID
	m       partition.Map
	ids     uint64
	hot     []byte
	isWide  bool
	now     replica.Time
}

func (n *testNode) Self() partition.NodeID { return "n2" }
func (n *testNode) IsWide(int) bool        { return n.isWide }

func (n *testNode) HotKey(*transaction.Transaction) []byte { return n.hot }
func (n *testNode) Now() replica.Time                      { return n.now }
func (n *testNode) Map() *partition.Map                    { return &n.m }

func (n *testNode) Reaches(id partition.NodeID) bool { return id != n.cutFrom }

func (n *testNode) NewTransactionID() entry.TransactionID {
	n.ids++
	return entry.TransactionID{Counter: n.ids}
}

func newTestNode() *testNode {
	c := partition.Configuration{Epoch: 1, Primary: "n1"}
	return &testNode{m: partition.Map{Partitions: []partition.Configuration{c, c, c}}}
}

// begin starts a transaction with a key in each of the partitions 0, 1 and 2.
func begin(n *testNode, action transaction.Action) *Driver {
	t := new(transaction.Transaction)
	for _, key := range []string{"a", "b", "c"} {
		t.Then = append(t.Then, transaction.Op{Action: action, Key: []byte(key)})
	}
	return Begin(n, 3, replica.Operation{Action: replica.Transact, Transaction: t})
}

func responded(a replica.Response) routing.Decision {
	return routing.Decision{Verdict: routing.Responded, Response: a}
}

var (
	committed = entry.Result{Sequence: 1, Details: string((&transaction.Result{FailedCheck: transaction.NoFailedCheck}).Encode())}

	scriptedVerdicts = map[string]routing.Decision{
		"voted":       responded(replica.Response{Outcome: replica.Voted, Value: transaction.NewVote().Encode()}),
		"changed":     responded(replica.Response{Outcome: replica.Voted, Result: entry.Result{Sequence: 2}}),
		"done":        responded(replica.Response{Outcome: replica.Done, Result: committed}),
		"lost":        responded(replica.Response{Outcome: replica.Done, Lineage: 2}),
		"duplicate":   responded(replica.Response{Outcome: replica.Duplicate, Result: committed}),
		"decided":     responded(replica.Response{Outcome: replica.Decided, Value: []byte{byte(entry.Then)}}),
		"aborted":     responded(replica.Response{Outcome: replica.Aborted, Epoch: 1}),
		"epoch-5":     responded(replica.Response{Outcome: replica.Aborted, Epoch: 5}),
		"found":       responded(replica.Response{Outcome: replica.Found, Result: entry.Result{Sequence: 1}}),
		"newer":       responded(replica.Response{Outcome: replica.Found, Result: entry.Result{Sequence: 2}}),
		"large":       responded(replica.Response{Outcome: replica.Found, OmittedSize: replica.LargeValue}),
		"absent":      responded(replica.Response{Outcome: replica.NotFound, Absence: entry.Absence{IsKnown: true, From: 1, Until: 2}}),
		"gone-again":  responded(replica.Response{Outcome: replica.NotFound, Absence: entry.Absence{IsKnown: true, From: 3, Until: 3}}),
		"unversioned": responded(replica.Response{Outcome: replica.NotFound}),
		"507":         responded(replica.Response{Outcome: replica.DiskFull}),
		"503":         {Verdict: routing.Unavailable},
		"504":         {Verdict: routing.OutcomeUnknown},
	}
	turnNames   = map[replica.Action]string{replica.TryTurn: "try", replica.TakeTurn: "take", replica.CancelTurn: "cancel"}
	actionNames = map[replica.Action]string{
		replica.Get: "get", replica.Inspect: "inspect", replica.Prepare: "prepare", replica.Decide: "decide",
		replica.Resolve: "resolve", replica.Finish: "commit", replica.Forget: "forget",
	}
)

func describe(round []replica.Operation) string {
	if len(round) == 0 {
		return "end"
	}
	var words []string
	for i := range round {
		if i == 0 || nameOf(&round[i]) != nameOf(&round[i-1]) {
			words = append(words, nameOf(&round[i]))
		}
		words = append(words, fmt.Sprintf("%d", round[i].Partition))
	}
	return strings.Join(words, " ")
}

func nameOf(op *replica.Operation) string {
	switch {
	case op.Action.IsTurn():
		return turnNames[op.Action]
	case op.Action == replica.Finish && op.Part.Step.Branch == entry.Abort:
		return "abort"
	case op.Action == replica.Prepare && op.Part.MayWait:
		return "wait"
	}
	return actionNames[op.Action]
}

// play checks a driver against a script. A step is "ROUND: VERDICTS", or "= RESULT" where the result appears.
func play(t *testing.T, d *Driver, script string) {
	t.Helper()
	hasResult := false
	for step := range strings.SplitSeq(script, "; ") {
		name, isResult := strings.CutPrefix(step, "= ")
		hasResult = hasResult || isResult
		if (d.Result() != nil) != hasResult {
			t.Fatalf("at %q: the result is %+v", step, d.Result())
		}

		if isResult {
			if got, want := d.Result().Decision, scriptedVerdicts[name]; got.Verdict != want.Verdict || outcomeOf(&got) != outcomeOf(&want) {
				t.Fatalf("got %+v, want %s", got, name)
			}
			continue
		}

		round, names, _ := strings.Cut(step, ": ")
		if got := describe(d.Round()); got != round {
			t.Fatalf("got the round %q, want %q", got, round)
		}

		var verdicts []routing.Decision
		for name := range strings.FieldsSeq(names) {
			verdicts = append(verdicts, scriptedVerdicts[name])
		}
		if len(verdicts) > 0 {
			d.Advance(verdicts)
		}
	}
}

const prepared = "prepare 0 1: voted voted; "

func TestRoundsOfWrite(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"commit":              prepared + "decide 2: done; commit 0 1: done done; = done; forget 2: done; end",
		"nothing to write":    prepared + "decide 2: voted; = decided; abort 0 1: done done; end",
		"idempotency key":     prepared + "decide 2: duplicate; = done; abort 0 1: done done; end",
		"home not reached":    prepared + "decide 2: 503; = 503; abort 0 1: done done; end",
		"in doubt, committed": prepared + "decide 2: 504; = 504; resolve 2: decided; commit 0 1: done done; forget 2: done; end",
		"in doubt, barred":    prepared + "decide 2: 504; = 504; resolve 2: aborted; abort 0 1: done done; end",
		"in doubt, no home":   prepared + "decide 2: 504; = 504; resolve 2: 503; end",
		"in doubt, no finish": prepared + "decide 2: 504; = 504; resolve 2: decided; commit 0 1: done 504; end",
		"finish is late":      prepared + "decide 2: done; commit 0 1: done 503; = 504; commit 0 1: done done; forget 2: done; end",
		"finish fails":        prepared + "decide 2: done; commit 0 1: done 503; = 504; commit 0 1: done 503; end",
		"abort is late":       "prepare 0 1: aborted voted; abort 1: 504; = 503; abort 1: 503; end",
		"lock lost":           prepared + "decide 2: done; commit 0 1: done lost; = 504; forget 2",
		"prepare in doubt":    "prepare 0 1: voted 504; = 503; abort 0 1: done 503; end",
		"full disk":           "prepare 0 1: aborted 507; = 507; abort 1: done; end",
		"conflict":            "prepare 0 1: aborted voted; abort 1: done; wait 0: voted; wait 1: voted; decide 2",
	} {
		t.Run(name, func(t *testing.T) { play(t, begin(newTestNode(), transaction.Put), script) })
	}
}

func TestReadTakesLocksOnlyAfterChange(t *testing.T) {
	t.Parallel()
	const read = "inspect 0 1 2: voted voted voted; "
	play(t, begin(newTestNode(), transaction.Get), read+read+"= decided; end")
	play(t, begin(newTestNode(), transaction.Get), read+"inspect 0 1 2: voted changed voted; "+prepared+"decide 2: 504; = 503; abort 0 1")
}

func TestNextTryLearnsFromAbort(t *testing.T) {
	t.Parallel()
	d := begin(newTestNode(), transaction.Put)
	const retried = "abort 0 1: done done; wait 0: voted; wait 1: voted; "
	play(t, d, prepared+"decide 2: aborted; "+retried+"decide 2: epoch-5; "+retried+"decide 2")

	s := d.Round()[0].Part.Step
	if s.ID.Counter != 3 {
		t.Errorf("got an ID with counter %d, want 3", s.ID.Counter)
	}
	if s.Timeout != 2*LockTimeout {
		t.Errorf("got timeout %v, want %v", s.Timeout, 2*LockTimeout)
	}
	if s.HomeEpoch != 5 {
		t.Errorf("got home epoch %d, want 5", s.HomeEpoch)
	}
}

func TestKnownOutageLocksNothing(t *testing.T) {
	t.Parallel()
	n := newTestNode()
	n.m.Partitions[2].Primary = ""
	play(t, begin(n, transaction.Put), "forget 2: 503; = 503; end")
	d := begin(n, transaction.Put)
	forgotten := d.Round()[0].Part.Step.ID
	play(t, d, "forget 2: done; prepare 0 1")
	if d.Round()[0].Part.Step.ID == forgotten {
		t.Error("the Forget has the ID of the try, so a late duplicate would remove its commit record")
	}
}

func TestCutLinkLocksNothing(t *testing.T) {
	t.Parallel()
	n := newTestNode()
	n.cutFrom = "n9"
	n.m.Partitions[2].Primary = "n9"
	play(t, begin(n, transaction.Put), "forget 2: 503; = 503; end")
}

func TestRoundsOfRecovery(t *testing.T) {
	t.Parallel()
	lock := replica.Overdue{Partition: 1, Step: entry.Step{Home: 2}}
	play(t, Recover(newTestNode(), lock), "resolve 2: decided; commit 1: done; end")
	play(t, Recover(newTestNode(), lock), "resolve 2: aborted; abort 1: done; end")
	play(t, Recover(newTestNode(), lock), "resolve 2: 503; end")
	record := replica.Overdue{Partition: 2, Step: entry.Step{Home: 2, Branch: entry.Else, Participants: []partition.ID{0, 1}}}
	play(t, Recover(newTestNode(), record), "commit 0 1: done done; forget 2: done; end")
	play(t, Recover(newTestNode(), record), "commit 0 1: done 504; end")
}

// Otherwise each partition could send that much, also for the branch that does not run.
func TestPartitionsShareReservedMemory(t *testing.T) {
	t.Parallel()
	const reserved = 3 << 20
	for _, sizes := range [][]int{{reserved, 0, 0}, {1 << 20, 2 << 20, 0}, {reserved, reserved, reserved}} {
		request := begin(newTestNode(), transaction.Get).request
		request.MaxValueSize = reserved
		d := Begin(newTestNode(), 3, request)

		for d.Result() == nil {
			var verdicts []routing.Decision
			sent := 0
			for i, op := range d.Round() {
				vote := transaction.NewVote()
				vote.Then = []transaction.Effect{{Index: i, Size: sizes[i], IsOmitted: sizes[i] > op.Part.MaxValueSize}}
				verdicts = append(verdicts, responded(replica.Response{Outcome: replica.Voted, Value: vote.Encode()}))
				sent += op.Part.MaxValueSize
			}
			if sent > 2*reserved {
				t.Fatalf("%v: a branch may have %d bytes in all votes, want at most %d", sizes, sent, 2*reserved)
			}
			d.Advance(verdicts)
		}

		if got := d.Result().Decision.Response; got.Outcome != replica.Decided || got.OmittedSize > 0 {
			t.Errorf("%v: got %+v, want a result", sizes, got)
		}
	}
}

// A small MaxValueSize is divided without a round to measure. The retry succeeds if one partition needs more.
func TestPartitionsShareUnreservedMemory(t *testing.T) {
	t.Parallel()
	sizes := []int{replica.LargeValue - 1000, 0, 0}
	run := func(room int) (omitted int) {
		request := begin(newTestNode(), transaction.Get).request
		request.MaxValueSize = room
		d := Begin(newTestNode(), 3, request)
		for d.Result() == nil {
			var verdicts []routing.Decision
			for i, op := range d.Round() {
				vote := transaction.NewVote()
				vote.Then = []transaction.Effect{{Index: i, Size: sizes[i], IsOmitted: sizes[i] > op.Part.MaxValueSize}}
				verdicts = append(verdicts, responded(replica.Response{Outcome: replica.Voted, Value: vote.Encode()}))
			}
			d.Advance(verdicts)
		}
		return d.Result().Decision.Response.OmittedSize
	}

	omitted := run(replica.LargeValue)
	if omitted == 0 {
		t.Fatal("one of three partitions may use all the memory")
	}

	if again := run(omitted); again != 0 {
		t.Errorf("the retry with %d bytes asks for %d", omitted, again)
	}
}

// The node has reserved memory for one copy of the request.
func TestRoundCopiesNoValue(t *testing.T) {
	t.Parallel()
	request := begin(newTestNode(), transaction.Put).request
	value := make([]byte, replica.LargeValue)
	for i := range request.Transaction.Then {
		request.Transaction.Then[i].Value = value
	}
	op := Begin(newTestNode(), 3, request).Round()[0]
	first, second := op.Body(), op.Body()
	keepsEncoding := &first[0] == &second[0]
	if keepsEncoding {
		t.Error("Body returned the same memory twice, want the operation to keep no encoding")
	}
	if &op.Transaction.Then[0].Value[0] != &value[0] {
		t.Error("the operation has a copy of the value, want the request's own")
	}
	if got := op.BodySize(); got < len(value) {
		t.Errorf("got body size %d, want at least %d", got, len(value))
	}
}

// keyIn returns the key of begin in a partition.
func keyIn(id partition.ID) []byte {
	keys := bytes.Fields([]byte("a b c"))
	return keys[slices.IndexFunc(keys, func(key []byte) bool { return partition.Of(key, 3) == id })]
}

func TestHotPartitionIsHomeUntilTryIsPreempted(t *testing.T) {
	t.Parallel()
	n := newTestNode()
	n.hot = keyIn(0)
	const conflict = "prepare 1 2: voted aborted; abort 1: done; wait 1: voted; wait 2: voted; "
	play(t, begin(n, transaction.Put), conflict+"decide 0: done; commit 1 2: done done; = done; forget 0")
	play(t, begin(n, transaction.Put), conflict+"decide 0: aborted; abort 1 2: done done; wait 0: voted; wait 1: voted; decide 2")
}

// The first request may still have locks, so the retry returns its result only after it has passed all partitions (X8).
func TestRetryFindsResultAtEarlierHome(t *testing.T) {
	t.Parallel()
	play(t, begin(newTestNode(), transaction.Put),
		"prepare 0 1: duplicate voted; abort 0 1: done done; wait 1: voted; wait 2: voted; decide 0: duplicate; = done; abort 1 2")
}

func TestRoundsOfWideTransaction(t *testing.T) {
	t.Parallel()
	n := newTestNode()
	n.isWide = true
	for name, script := range map[string]string{
		"free":     "try 0 1 2: decided decided decided; " + prepared + "decide 2: done; commit 0 1",
		"conflict": "try 0 1 2: aborted decided decided; take 0 cancel 1 2: decided decided decided; try 1 2: decided aborted; take 2: decided; prepare 0 1",
		"timeout":  "try 0 1 2: decided 503 503; take 1 cancel 2: 503 503; = 503; cancel 0 1 2: decided decided decided; end",
		"in doubt": "try 0 1 2: decided decided decided; " + prepared + "decide 2: 504; = 504; resolve 2 cancel 2: aborted decided; abort 0 1",
		"lost": "try 0 1 2: decided decided decided; prepare 0 1: voted aborted; " +
			"abort 0 cancel 1 2: done decided decided; try 0 1 2: decided decided decided; prepare 0 1",
	} {
		t.Run(name, func(t *testing.T) { play(t, begin(n, transaction.Put), script) })
	}

	d := begin(n, transaction.Put)
	play(t, d, "try 0 1 2: decided decided aborted; take 2")
	n.now = n.now.Add(replica.MaxTurn)
	play(t, d, "take 2: decided; try 0 1 2: decided decided decided; prepare 0 1")

	// The turn is renewed while later partitions are still missing.
	d = begin(n, transaction.Put)
	play(t, d, "try 0 1 2: decided aborted decided; take 1 cancel 2")
	n.now = n.now.Add(replica.MaxTurn)
	play(t, d, "take 1 cancel 2: decided decided; try 0 1 2: decided decided aborted; take 2: decided; prepare 0 1")

	n.hot = keyIn(1)
	play(t, begin(n, transaction.Put), "try 0 2: decided decided; prepare 0 2")
}

func TestTransactionWithManyPartitions(t *testing.T) {
	t.Parallel()
	firstRound := func(action transaction.Action) []replica.Operation {
		all := new(transaction.Transaction)
		for i := range transaction.MaxKeys {
			all.Then = append(all.Then, transaction.Op{Action: action, Key: fmt.Append(nil, i)})
		}
		d := Begin(newTestNode(), partition.Slots, replica.Operation{Action: replica.Transact, Transaction: all, MaxValueSize: replica.LargeValue})
		return d.Round()
	}

	if part := firstRound(transaction.Get)[0].Part; part.MaxValueSize != noValues {
		t.Errorf("got a first read of %d bytes in each partition, want one of the sizes", part.MaxValueSize)
	}
	if part := firstRound(transaction.Put)[0].Part; part.Step.Timeout < 4*LockTimeout {
		t.Errorf("got recovery after %v, want time to lock all partitions", part.Step.Timeout)
	}
}

func TestRoundsOfClientsTurn(t *testing.T) {
	t.Parallel()
	n := newTestNode()
	request := begin(n, transaction.Get).request
	request.Action = replica.TakeTurn
	request.Turn.ID = 1
	play(t, Begin(n, 3, request), "try 0 1 2: decided decided decided; = decided; end")
}

func TestRoundsOfLocalRead(t *testing.T) {
	t.Parallel()
	n := newTestNode()
	for i := range n.m.Partitions {
		n.m.Partitions[i].Replicas = []partition.Replica{{Node: n.Self()}}
	}

	const all = "get 2 0 1: "
	for name, script := range map[string]string{
		"unchanged":                all + "found found found; " + all + "found found found; = decided; end",
		"changed":                  all + "found found found; " + all + "found newer found; inspect 0 1 2",
		"deleted":                  all + "found found found; " + all + "found absent found; inspect 0 1 2",
		"absent keys":              all + "absent absent found; " + all + "absent absent found; = decided; end",
		"created":                  all + "found absent found; " + all + "found found found; inspect 0 1 2",
		"created and deleted":      all + "found absent found; " + all + "found gone-again found; inspect 0 1 2",
		"absent without a version": all + "found unversioned found; " + all + "found unversioned found; inspect 0 1 2",
		"large value":              all + "found large found; inspect 0 1 2",
		"not served":               all + "found 503 found; inspect 0 1 2",
	} {
		t.Run(name, func(t *testing.T) { play(t, begin(n, transaction.Get), script) })
	}
}
