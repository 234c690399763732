package gateway

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

const jsonHeader = "application/json"

func (n *testNode) post(path, body string, headers ...string) response {
	n.t.Helper()
	return n.do("POST", path, body, append([]string{"Content-Type", jsonHeader}, headers...)...)
}

func TestBatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{MaxValueBytes: 1 << 20})
		n.do("PUT", "/v1/kv/old", "v", "Content-Type", "text/plain").want(t, 201, "")
		n.do("PUT", "/v1/kv/large", strings.Repeat("x", firstReadSize+1)).want(t, 201, "")

		r := n.post("/v1/batch", `{"operations":[
		{"op":"put","key":"a","value":"1","ttl":"1m","content_type":"text/plain"},
		{"op":"put","key_base64":"/w==","value_base64":"/w=="},
		{"op":"put","key":"old","value":"new","if_none_match":"*"},
		{"op":"delete","key":"none"},
		{"op":"touch","key":"none2","ttl":"none"},
		{"op":"get","key":"large"},
		{"op":"get","key":"none3"},
		{"op":"get","key":"old2","if_match":"*"},
		{"op":"put","key":"too large","value":"`+strings.Repeat("x", 1<<20+1)+`"}]}`).want(t, 200, "")
		var got batchResponseJSON
		if err := json.Unmarshal(r.body, &got); err != nil {
			t.Fatal(err)
		}

		var results []string
		for _, result := range got.Results {
			results = append(results, fmt.Sprint(result.Status, result.Code))
		}
		want := "200 200 412precondition-failed 200 404key-not-found 200 404key-not-found 404key-not-found 413value-too-large"
		if text := strings.Join(results, " "); text != want {
			t.Fatalf("got results %s, want %s", text, want)
		}

		if v := got.Results[5].Value; v == nil || len(*v) != firstReadSize+1 {
			t.Errorf("got %+v for the large value, want all of it", got.Results[5])
		}
		if got.Results[0].ETag == "" {
			t.Error("put: got no ETag, want one")
		}
		if got.Results[2].ETag == "" {
			t.Error("failed condition: got no ETag, want the current one")
		}
		if *got.Results[3].Existed {
			t.Error("delete of a missing key: got existed true, want false")
		}

		n.do("GET", "/v1/kv/%ff", "").want(t, 200, "")
		if r := n.do("GET", "/v1/kv/a", "").want(t, 200, ""); r.Header.Get("Holdfast-Expires-In") != "60.000" || r.Header.Get("Content-Type") != "text/plain" {
			t.Errorf("got headers %v, want the ttl and type of the batch", r.Header)
		}
	})
}

// The forwarder of a single operation returns to the pool before the response is written.
func TestBatchWithOneWriteSaysThatKeyExisted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		n.do("PUT", "/v1/kv/old", "v").want(t, 201, "")
		r := n.post("/v1/batch", `{"operations":[{"op":"put","key":"old","value":"new"}]}`).want(t, 200, "")
		if !strings.Contains(string(r.body), `"existed":true`) {
			t.Errorf("got %s, want existed true", r.body)
		}
	})
}

// An operation without a response says so, and the others have their results.
func TestBatchWithUnknownOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			if string(op.Key) != "lost" {
				done(f.apply(&op), routing.Replied)
			}
		}
		n := serve(t, f, Limits{})

		r := n.post("/v1/batch?timeout=50ms", `{"operations":[{"op":"put","key":"lost","value":""},{"op":"put","key":"b","value":""}]}`).want(t, 200, "")
		if text := string(r.body); !strings.Contains(text, `{"results":[{"status":504,"code":"outcome-unknown"`) ||
			!strings.Contains(text, `{"status":200,"existed":false`) {
			t.Errorf("got %s, want 504 and 200", text)
		}

		f.mu.Lock()
		defer f.mu.Unlock()
		if len(f.openRequests) > 0 {
			t.Errorf("requests %v are still open, want none", f.openRequests)
		}
	})
}

// Nothing of an invalid request is applied. Other systems stored another key, or ignored a member that
// mattered.
func TestInvalidJSONIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		operations := func(list string) string { return `{"operations":[{"op":"put","key":"good","value":"v"},` + list + `]}` }
		many := strings.Repeat(`{"op":"get","key":"k"},`, maxBatchOperations)

		for _, test := range []struct {
			path, body string
			status     int
			code       string
		}{
			{"/v1/batch", ``, 400, "bad-body"},
			{"/v1/batch", `{}`, 400, "bad-body"},
			{"/v1/batch", `{"operations":[]} x`, 400, "bad-body"},
			{"/v1/batch", operations(`{"op":"put","key":"a\ud800","value":"1"}`), 400, "bad-body"},
			{"/v1/batch", operations("{\"op\":\"put\",\"key\":\"a\xff\",\"value\":\"1\"}"), 400, "bad-body"},
			{"/v1/batch", operations(`{"op":"put","key":"public/a","KEY":"secret/a","value":"1"}`), 400, "bad-body"},
			{"/v1/batch", operations(`{"op":"put","key":"a","key":"b","value":"1"}`), 400, "bad-body"},
			{"/v1/batch", operations(`{"op":"put","key":"a","value":1}`), 400, "bad-body"},
			{"/v1/batch", operations(`{"op":"put","key":"a","value":"1","if_match":null}`), 400, "bad-body"},
			{"/v1/batch", operations(`{"op":"put","key":null,"key_base64":"Yg==","value":"1"}`), 400, "bad-body"},
			{"/v1/batch", operations(`{"op":"put","key":"a","key_base64":"Yg==","value":"1"}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"put","key":"a"}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"put","key":"","value":"1"}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"put","key":"` + strings.Repeat("k", 1025) + `","value":"1"}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"put","key":"a","value":"1","ttl":"292y"}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"put","key":"a","value":"1","delta":1}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"get","key":"a","value":"1"}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"touch","key":"a"}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"increment","key":"a","delta":1}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"put","key":"a","value":"1","if_match":"x"}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"delete","key":"good"}`), 400, "duplicate-key"},
			{"/v1/batch", operations(many + `{"op":"get","key":"k"}`), 400, "too-many-operations"},
			{"/v1/batch", operations(`{"op":"put","key":"a","value":"1","ttl":"1s","keep_ttl":true}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"put","key":"a","value":"1","keep_ttl":false}`), 400, "bad-operation"},
			{"/v1/batch", operations(`{"op":"delete","key":"a","keep_ttl":true}`), 400, "bad-operation"},
			{"/v1/batch?ttl=1s", operations(`{"op":"get","key":"a"}`), 400, "bad-ttl"},
			{"/v1/txn", `{}`, 400, "bad-operation"},
			{"/v1/txn", `{"checks":null,"then":[{"op":"delete","key":"k"}]}`, 400, "bad-body"},
			{"/v1/txn", `{"checks":[` + strings.Repeat(`{"key":"k","exists":true},`, 4096) + `{"key":"k","exists":true}]}`, 400, "too-many-operations"},
			{"/v1/txn", `{"checks":[{"key":"k","absnet":true}],"then":[{"op":"delete","key":"k"}]}`, 400, "bad-body"},
			{"/v1/txn", `{"checks":[{"key":"k"}]}`, 400, "bad-operation"},
			{"/v1/txn", `{"checks":[{"key":"k","absent":true,"value":""}]}`, 400, "bad-operation"},
			{"/v1/txn", `{"checks":[{"key":"k","absent":false}]}`, 400, "bad-operation"},
			{"/v1/txn", `{"checks":[{"key":"k","etag":"x"}]}`, 400, "bad-operation"},
			{"/v1/txn", `{"then":[{"op":"increment","key":"k"}]}`, 400, "bad-operation"},
			{"/v1/txn", `{"then":[{"op":"increment","key":"k","delta":1.5}]}`, 400, "bad-body"},
			{"/v1/txn", `{"then":[{"op":"increment","key":"k","delta":9223372036854775808}]}`, 400, "bad-body"},
			{"/v1/txn", `{"then":[{"op":"put","key":"k","value":"","if_match":"*"}]}`, 400, "bad-operation"},
			{"/v1/txn", `{"then":[{"op":"put","key":"k","value":""},{"op":"get","key":"k"}]}`, 400, "get-in-writing-branch"},
			{"/v1/txn", `{"else":[{"op":"delete","key":"k"}],"return_current":true}`, 400, "get-in-writing-branch"},
			{"/v1/txn", `{"then":[{"op":"delete","key":"k"},{"op":"delete","key":"k"}]}`, 400, "duplicate-key"},
		} {
			n.post(test.path, test.body).want(t, test.status, test.code)
		}

		for body, want := range map[string]string{
			`{"then":[{"op":"incr","key":"k","delta":1}]}`:          "use one of delete, get, increment, put, touch",
			`{"then":[{"op":"increment","key":"k","delta":"1"}]}`:   "want an integer",
			`{"checks":[{"key":"k","absent":"true"}]}`:              "want true or false",
			`{"checks":{"key":"k","absent":true}}`:                  "want a list",
			`{"then":["get"]}`:                                      "want an object",
			`{"then":[{"op":"put","key":"k","value_base64":1}]}`:    "want a string",
			`{"then":[{"op":"put","key":"k","value":"","ttl":30}]}`: "want a string",
		} {
			if r := n.post("/v1/txn", body).want(t, 400, ""); !strings.Contains(string(r.body), want) {
				t.Errorf("%s: got %s, want %q", body, r.body, want)
			}
		}

		n.do("POST", "/v1/batch", `{"operations":[]}`, "Content-Type", "text/plain").want(t, 400, "bad-body")
		n.post("/v1/batch", `{"operations":[]}`, "Idempotency-Key", "x").want(t, 400, "bad-idempotency-key")
		n.post("/v1/txn", `{"then":[{"op":"get","key":"k"}]}`, "If-Match", "*").want(t, 400, "unsupported-condition")
		n.post("/v1/txn", `{"then":[{"op":"delete","key":"k"}]}`, "If-Unmodified-Since", "Mon, 30 Nov 2026 00:00:00 GMT").want(t, 400, "unsupported-condition")
		if n.attempts() > 0 {
			t.Errorf("%d operations were sent, want none", n.attempts())
		}

		n.post("/v1/batch", operations("{\"op\":\"put\",\"key\":\"\ufffd\",\"value\":\"1\"}")).want(t, 200, "")
	})
}

func TestBodyOfBatchIsLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		for path, limit := range map[string]int{"/v1/batch": request.MaxBatchBytes, "/v1/txn": request.MaxTransactionBytes} {
			n.post(path, strings.Repeat(" ", limit)).want(t, 400, "bad-body")
			n.post(path, strings.Repeat(" ", limit+1)).want(t, 413, "value-too-large")
		}
	})
}

// The response to a batch has at most 16 MiB of values. Others can be read one by one.
func TestBatchResponseIsLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		value := strings.Repeat("x", 8<<20)
		for _, key := range []string{"a", "b", "c"} {
			n.do("PUT", "/v1/kv/"+key, value).want(t, 201, "")
		}

		var got batchResponseJSON
		const request = `{"operations":[{"op":"get","key":"a"},{"op":"get","key":"b"},{"op":"get","key":"c"}]}`
		if err := json.Unmarshal(n.post("/v1/batch", request).want(t, 200, "").body, &got); err != nil {
			t.Fatal(err)
		}

		for i, want := range []int{200, 200, 413} {
			if got.Results[i].Status != want || (want == 200 && *got.Results[i].Value != value) {
				t.Errorf("value %d: got status %d, want %d", i, got.Results[i].Status, want)
			}
		}
	})
}

func TestRunningOperationsAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		n := serve(t, f, Limits{})
		f.setMap(newFakeMap(100, 100, "")) // batches wait for a primary
		operations := make([]string, maxBatchOperations)
		for i := range operations {
			operations[i] = fmt.Sprintf(`{"op":"delete","key":"%d"}`, i)
		}
		body := `{"operations":[` + strings.Join(operations, ",") + `]}`
		post := func() response { return n.post("/v1/batch", body) }

		var admitted []func() response
		for range request.MaxRunningOperations / maxBatchOperations {
			admitted = append(admitted, inBackground(t, post))
		}
		synctest.Wait()
		post().want(t, 429, "overloaded")
		admitted = append(admitted, inBackground(t, post)) // this batch waits until another ends
		synctest.Wait()

		f.setMap(newFakeMap(101, 101, "n1"))
		for _, wait := range admitted {
			if r := wait().want(t, 200, ""); strings.Count(string(r.body), `"status":200`) != maxBatchOperations {
				t.Errorf("got %.300s, want 200 for each operation", r.body)
			}
		}

		// The operations of a client that has left count as running for a limited time.
		f.setMap(newFakeMap(102, 102, ""))
		ctx, leave := context.WithTimeout(t.Context(), time.Second)
		defer leave()
		r := httptest.NewRequestWithContext(ctx, "POST", "http://localhost/v1/batch", strings.NewReader(body))
		r.Header.Set("Content-Type", jsonHeader)
		n.gateway.serveDirectly(httptest.NewRecorder(), r)
		if used := n.gateway.requests.RunningOperations.InUse(); used != maxBatchOperations {
			t.Errorf("%d operations count as running, want those of the batch whose client has left", used)
		}
		waittest.Within(t, 2*abandonedTime, "no operation counts as running", func() bool { return n.gateway.requests.RunningOperations.InUse() == 0 })
	})
}

// Values that would take much more room as text come in base64.
func TestValueInJSON(t *testing.T) {
	t.Parallel()
	for value, isText := range map[string]bool{
		"": true, "a\tb\n": true, "<&>": true, "\x1b[1mbold text\x1b[0m in a terminal": true,
		"\xff": false, "\x00\x01\x02": false,
	} {
		text, base64 := jsonValueOf([]byte(value))
		switch {
		case (text != nil) != isText:
			t.Errorf("%q: got it as text: %t, want %t", value, text != nil, isText)
		case isText && *text != value:
			t.Errorf("%q: got text %q, want the same", value, *text)
		case !isText && string(base64) != value:
			t.Errorf("%q: got bytes %q for base64, want the same", value, base64)
		}
	}
	if got := string(httpguard.MarshalJSON("<&>")); got != "\"<&>\"\n" {
		t.Errorf("got %s, want the same characters", got)
	}
}

func TestWritesOfBatchDoNotWaitForMemoryOfItsReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		f.values["big"] = fakeValue{value: make([]byte, 4<<20), sequence: 1}
		n := serve(t, f, Limits{})
		memory := n.gateway.requests.ResponseMemory
		other := memory.Add()
		_ = memory.Reserve(t.Context(), other, n.gateway.limits.ResponseMemory-1<<20)
		defer func() { memory.Remove(other); memory.Release(other.Reserved()) }()
		r := n.post("/v1/batch?timeout=1s", `{"operations":[{"op":"put","key":"w","value":"v"},{"op":"get","key":"big"}]}`)
		if !strings.HasPrefix(string(r.body), `{"results":[{"status":200`) {
			t.Errorf("got %.300s, want 200 for the write", r.body)
		}
	})
}

// Only the loss of a permission ends a response. Close does not.
func TestAuthorizedBatchGetsResultsAtClose(t *testing.T) {
	t.Parallel()
	operations := make([]string, 200)
	for i := range operations {
		operations[i] = fmt.Sprintf(`{"op":"put","key":"a/%d","value":"v"}`, i)
	}

	for range 10 { // the cancellation of the context races with the response
		synctest.Test(t, func(t *testing.T) {
			n := protect(t, access.Read|access.Write)
			n.send = func(partition.NodeID, replica.Operation, func(replica.Response, routing.Delivery)) {}

			r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, n.url+"/v1/batch",
				strings.NewReader(`{"operations":[`+strings.Join(operations, ",")+`]}`))
			r.Header.Set("Authorization", "Bearer "+n.tokens["read-write"])
			r.Header.Set("Content-Type", jsonHeader)

			closed := make(chan error)
			time.AfterFunc(time.Second, func() { closed <- n.gateway.Close() })
			defer func() { <-closed }()
			if got := strings.Count(string(n.sendRequest(r).body), `"status":504`); got != len(operations) {
				t.Errorf("got %d results with 504, want %d", got, len(operations))
			}
		})
	}
}
