package gateway

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"runtime"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// fuzzJSON posts arbitrary bodies. A node must respond to each, and run nothing of a rejected one. check may
// look at the operations that it ran.
func fuzzJSON(
	f *testing.F, path string, apply func(*fakeBackend, replica.Operation) replica.Response,
	check func(t *testing.T, body []byte, sent []replica.Operation),
) {
	fake := newFakeBackend("n4")
	fake.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
		done(apply(fake, op), routing.Replied)
	}
	g, err := newGateway(testOptions{Backend: fake})
	if err != nil {
		f.Fatal(err)
	}

	f.Fuzz(func(t *testing.T, body []byte) {
		fake.mu.Lock()
		fake.sent = nil
		fake.mu.Unlock()

		r := httptest.NewRequest(http.MethodPost, "http://127.0.0.1"+path, bytes.NewReader(body))
		r.Header.Set("Content-Type", jsonHeader)
		w := httptest.NewRecorder()
		g.serveDirectly(w, r)
		for g.requests.TransactionParts.InUse() > 0 { // a driver outlasts its request
			runtime.Gosched()
		}

		fake.mu.Lock()
		sent := fake.sent
		fake.mu.Unlock()
		switch {
		case w.Code == http.StatusOK && json.Valid(w.Body.Bytes()):
			check(t, body, sent)
		case w.Code/100 != 4 || !bytes.Contains(w.Body.Bytes(), []byte(`"code":"`)):
			t.Fatalf("%q: got %d %s, want 200 or a problem", body, w.Code, w.Body)
		case len(sent) > 0:
			t.Fatalf("%q: got %d, but %d operations were sent", body, w.Code, len(sent))
		}
	})
}

func FuzzBatch(f *testing.F) {
	for _, body := range []string{
		`{"operations":[{"op":"put","key":"a","value":"1","ttl":"1m","content_type":"text/plain","if_none_match":"*"},{"op":"get","key":"b"}]}`,
		`{"operations":[{"op":"put","key":"a","value":"1","keep_ttl":true}]}`,
		`{"operations":[{"op":"delete","key_base64":"/w==","if_match":"\"0badcafe-1\""},{"op":"touch","key":"c","ttl":"none"}]}`,
		`{"operations":[{"op":"put","key":"a\ud800","value":""}]}`, `{"operations":[{"op":"put","key":"a","KEY":"b","value":""}]}`,
		`{"operations":[{"op":"put","key":"a","value_base64":"AA=="},{"op":"put","key":"a","value":""}]}`, `{"operations":[]}`, `{"operations":null}`, `[]`, ``,
	} {
		f.Add([]byte(body))
	}

	apply := func(fake *fakeBackend, op replica.Operation) replica.Response { return fake.apply(&op) }
	fuzzJSON(f, "/v1/batch", apply, func(t *testing.T, body []byte, sent []replica.Operation) {
		keys := map[string]bool{}
		for i := range sent {
			key := string(sent[i].Key)
			if key == "" || len(key) > request.MaxKeySize {
				t.Fatalf("%q: ran an operation on a key of %d bytes, want 1 to %d", body, len(key), request.MaxKeySize)
			}
			if keys[key] {
				t.Fatalf("%q: ran a second operation on key %q, want only one", body, key)
			}
			keys[key] = true
		}
	})
}

func FuzzTransaction(f *testing.F) {
	for _, body := range []string{
		`{"checks":[{"key":"{a}1","value":""},{"key":"{a}2","etag":"\"0badcafe-17\""}],` +
			`"then":[{"op":"put","key":"{a}1","value":"x","ttl":"1m"},{"op":"increment","key":"{a}2","delta":-9223372036854775808}]}`,
		`{"checks":[{"key":"k","absent":true}],"then":[{"op":"get","key":"k"}],"else":[{"op":"get","key":"k"}],"return_current":true}`,
		`{"checks":[{"key":"k","absnet":true}],"then":[{"op":"delete","key":"k"}]}`, `{"then":[{"op":"touch","key_base64":"/w==","ttl":"none"}]}`,
		`{"then":[{"op":"increment","key":"k","delta":1e3}]}`, `{"then":[{"op":"delete","key":"a"},{"op":"delete","key":"b"}]}`, `{}`, `{"checks":null}`, ``,
	} {
		f.Add([]byte(body))
	}

	apply := func(_ *fakeBackend, op replica.Operation) replica.Response {
		if op.Part != nil {
			return agreeTo(&op)
		}
		branch := op.Transaction.Then
		result := transaction.Result{FailedCheck: -1, Operations: make([]transaction.OperationResult, len(branch))}
		a := replica.Response{Outcome: replica.Decided, Partition: op.Partition, Epoch: op.Epoch, Lineage: lineage, Value: result.Encode()}
		if transaction.Writes(branch) {
			a.Outcome = replica.Done
			a.Value = nil
			a.Result = entry.Result{Sequence: 1, Details: string(result.Encode())}
		}
		return a
	}

	fuzzJSON(f, "/v1/txn", apply, func(t *testing.T, body []byte, sent []replica.Operation) {
		if len(sent) == 0 || (len(sent) > 1 && sent[0].Part == nil) {
			t.Fatalf("%q: %d operations were sent, want 1 or those of a driver", body, len(sent))
		}
		for _, op := range sent {
			for key := range op.Transaction.Keys {
				if partition.Of(key, 8) != op.Partition || len(key) > request.MaxKeySize {
					t.Fatalf("%q: key %q was sent to %s, want its own partition, and 1 to %d bytes", body, key, op.Partition, request.MaxKeySize)
				}
			}
		}
	})
}

// agreeTo responds to an operation of two-phase commit. All checks hold.
func agreeTo(op *replica.Operation) replica.Response {
	vote := transaction.NewVote()
	for _, index := range op.Part.ThenIndexes {
		vote.Then = append(vote.Then, transaction.Effect{Index: index, Writes: transaction.Writes(op.Transaction.Then)})
	}
	result, writes := transaction.Merge(vote, op.Part.Votes).Result()
	if op.Action.EndsTransaction() || (op.Action == replica.Decide && writes) {
		return replica.Response{Outcome: replica.Done, Epoch: op.Epoch, Result: entry.Result{Sequence: 1, Details: string(result.Encode())}}
	}
	return replica.Response{Outcome: replica.Voted, Epoch: op.Epoch, Value: vote.Encode()}
}
