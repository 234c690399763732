package gateway

import (
	"math"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// serveTransactions serves a gateway whose backend gives one response to all operations. got has the last.
func serveTransactions(t *testing.T, a replica.Response) (n *testNode, got *replica.Operation) {
	f := newFakeBackend("n4")
	got = new(replica.Operation)
	f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
		*got = op
		a := a
		a.Epoch = op.Epoch
		a.Lineage = lineage
		a.Partition = op.Partition
		a.OmitLongValue(op.MaxValueSize)
		done(a, routing.Replied)
	}
	return serve(t, f, Limits{}), got
}

func TestTransactionOperation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		details := (&transaction.Result{FailedCheck: -1, Operations: []transaction.OperationResult{{Existed: true}, {Existed: true, Sum: 43}, {}, {}}}).Encode()
		n, got := serveTransactions(t, replica.Response{Outcome: replica.Done, Result: entry.Result{Sequence: 7, Details: string(details)}})

		r := n.post("/v1/txn", `{"checks":[{"key":"{a}1","value":""},{"key":"{a}2","etag":"\"0badcafe-17\""}],
		"then":[{"op":"put","key":"{a}1","value":"x","ttl":"1m"},{"op":"increment","key":"{a}2","delta":-9223372036854775808},
			{"op":"touch","key":"{a}3","ttl":"none"},{"op":"delete","key":"{a}4"}]}`, "Idempotency-Key", "once").want(t, 200, "")
		want := `{"succeeded":true,"results":[{"existed":true,"etag":"\"` + entry.ETag{Lineage: lineage, Sequence: 7}.String()[1:9] + `-7\""},` +
			`{"existed":true,"etag":"\"` + entry.ETag{Lineage: lineage, Sequence: 7}.String()[1:9] + `-7\"","value":"43"},{"existed":false},{"existed":false}]}`
		if text := strings.TrimSpace(string(r.body)); text != want {
			t.Errorf("got %s, want %s", text, want)
		}

		if got.Action != replica.Transact {
			t.Errorf("got action %v, want %v", got.Action, replica.Transact)
		}
		if got.Idempotency == nil {
			t.Error("got no idempotency, want that of the Idempotency-Key")
		}
		if got.Request.IsZero() {
			t.Error("got no request ID, want one")
		}

		tx := got.Transaction
		if len(tx.Checks) != 2 {
			t.Fatalf("got checks %+v, want 2", tx.Checks)
		}
		if c := tx.Checks[0].Condition; c != transaction.HasValue {
			t.Errorf("first check: got condition %v, want %v", c, transaction.HasValue)
		}
		if sequence := tx.Checks[1].ETag.Sequence; sequence != 17 {
			t.Errorf("second check: got sequence %d, want 17", sequence)
		}

		put := tx.Then[0]
		increment := tx.Then[1]
		touch := tx.Then[2]
		if put.TTL != time.Minute || put.KeepTTL {
			t.Errorf("put: got TTL %v and KeepTTL %t, want 1m and false", put.TTL, put.KeepTTL)
		}
		if !increment.KeepTTL {
			t.Error("increment: got KeepTTL false, want true")
		}
		if increment.Delta != math.MinInt64 {
			t.Errorf("increment: got delta %d, want %d", increment.Delta, int64(math.MinInt64))
		}
		if touch.TTL != 0 || touch.KeepTTL {
			t.Errorf("touch: got TTL %v and KeepTTL %t, want 0 and false", touch.TTL, touch.KeepTTL)
		}

		if got.Partition != partition.OfString("{a}9", 8) {
			t.Errorf("got %s, want that of the hash tag", got.Partition)
		}
	})
}

func TestTransactionResults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		large := &transaction.Value{Sequence: 5, Data: []byte(strings.Repeat("v", smallValueSize+1))}
		for _, test := range []struct {
			body   string
			result transaction.Result
			status int
			want   string
		}{
			{`{"checks":[{"key":"k","absent":true}],"return_current":true}`,
				transaction.Result{FailedCheck: 0, Current: &transaction.Value{Sequence: 3, Data: []byte("x")}},
				200, `{"succeeded":false,"failed_check":0,"current":{"existed":true,"etag":`},
			{`{"checks":[{"key":"k","exists":true}],"return_current":true}`, transaction.Result{FailedCheck: 0},
				200, `{"succeeded":false,"failed_check":0,"current":{"existed":false},"results":[]}`},
			{`{"then":[{"op":"get","key":"k"}]}`,
				transaction.Result{FailedCheck: -1, Operations: []transaction.OperationResult{{Existed: true, Value: large}}},
				200, `vvvv"}]}`},
			{`{"then":[{"op":"increment","key":"k","delta":1}]}`,
				transaction.Result{FailedCheck: -1, Rejection: transaction.NotAnInteger}, 422, `"code":"not-an-integer"`},
			{`{"then":[{"op":"increment","key":"k","delta":1}]}`,
				transaction.Result{FailedCheck: -1, Rejection: transaction.Overflow}, 422, `"code":"integer-overflow"`},
			{`{"then":[{"op":"get","key":"k"}]}`, transaction.Result{FailedCheck: -1, Rejection: transaction.TooLarge}, 413, `"code":"response-too-large"`},
			{`{"then":[{"op":"touch","key":"k","ttl":"1s"}]}`,
				transaction.Result{FailedCheck: -1, Rejection: transaction.TooLarge}, 413, `"code":"value-too-large"`},
		} {
			n, _ := serveTransactions(t, replica.Response{Outcome: replica.Decided, Value: test.result.Encode()})
			if r := n.post("/v1/txn", test.body).want(t, test.status, ""); !strings.Contains(string(r.body), test.want) {
				t.Errorf("%s: got %.200s, want %s", test.body, r.body, test.want)
			}
		}
	})
}

// A transaction that cannot write never has an unknown outcome.
func TestReadOnlyTransactionIsARead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.send = func(partition.NodeID, replica.Operation, func(replica.Response, routing.Delivery)) {}
		n := serve(t, f, Limits{})
		n.post("/v1/txn?timeout=20ms", `{"then":[{"op":"get","key":"k"}]}`).want(t, 503, "unavailable")
		n.post("/v1/txn?timeout=20ms", `{"then":[{"op":"delete","key":"k"}]}`).want(t, 504, "outcome-unknown")
	})
}

// 503 would tell the client that nothing was applied.
func TestAppliedTransactionWithMalformedResultHasUnknownOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			a := replica.Response{Outcome: replica.Done, Epoch: op.Epoch, Partition: op.Partition}
			a.Result.Sequence = 7
			a.Result.Details = "\xff\xff\xff"
			done(a, routing.Replied)
		}
		if r := serve(t, f, Limits{}).post("/v1/txn", `{"then":[{"op":"put","key":"w","value":"v"}]}`); r.StatusCode != http.StatusGatewayTimeout {
			t.Errorf("got %d %s, want 504", r.StatusCode, r.body)
		}
	})
}
