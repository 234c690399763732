package gateway

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// The first attempt of each operation gets no response. The next one has its number, so that the primary
// can reject the first. Each round of a transaction is a request of its own, or the primary would reject
// the round's first attempt too (Q4).
func TestAttemptsAfterBrokenConnectionAreNumbered(t *testing.T) {
	t.Parallel()
	large := &transaction.Value{Sequence: 5, Data: []byte(strings.Repeat("v", smallValueSize+1))}
	result := &transaction.Result{FailedCheck: 0, Operations: []transaction.OperationResult{{Existed: true, Value: large}}}
	for _, test := range []struct {
		path, body string
		response   replica.Response
		want       string
	}{
		{"/v1/batch", `{"operations":[{"op":"put","key":"a","value":"v","if_match":"*"},{"op":"delete","key":"b","if_match":"*"}]}`,
			replica.Response{Outcome: replica.PreconditionFailed}, `"status":412`},
		{"/v1/txn", `{"checks":[{"key":"k","absent":true}],"then":[{"op":"delete","key":"k"}],"else":[{"op":"get","key":"k"}]}`,
			replica.Response{Outcome: replica.Decided, Value: result.Encode()}, `"succeeded":false`},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBackend("n4")
			attempts := map[entry.RequestID]int{}
			f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
				attempts[op.Request]++
				if attempts[op.Request] == 1 {
					done(replica.Response{}, routing.MaybeSent)
					return
				}

				if op.Attempt != attempts[op.Request] {
					t.Errorf("%s: attempt %d has the number %d", test.path, attempts[op.Request], op.Attempt)
				}
				a := test.response
				a.Epoch = op.Epoch
				a.Lineage = lineage
				a.Partition = op.Partition
				a.OmitLongValue(op.MaxValueSize)
				done(a, routing.Replied)
			}

			body := string(serve(t, f, Limits{}).post(test.path, test.body).want(t, 200, "").body)
			if !strings.Contains(body, test.want) {
				t.Errorf("%s: got %.200s, want %s in it", test.path, body, test.want)
			}
			if strings.Contains(body, "outcome-unknown") {
				t.Errorf("%s: got %.200s, want no unknown outcome", test.path, body)
			}
			if len(attempts) != 2 {
				t.Errorf("%s: got %d requests with the attempts %v, want 2", test.path, len(attempts), attempts)
			}
		})
	}
}
