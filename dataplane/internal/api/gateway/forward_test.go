package gateway

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// scriptedSends returns a replacement for Backend.Send with one result for each attempt. The last
// result repeats.
func scriptedSends(results ...attemptResult) func(partition.NodeID, replica.Operation, func(replica.Response, routing.Delivery)) {
	next := 0
	return func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
		result := results[min(next, len(results)-1)]
		next++
		result.response.Epoch = op.Epoch
		go done(result.response, result.delivery)
	}
}

// attemptResult is how an attempt ends.
type attemptResult struct {
	response replica.Response
	delivery routing.Delivery
}

func respondedWith(o replica.Outcome) attemptResult {
	r := attemptResult{response: replica.Response{Outcome: o, Lineage: lineage}, delivery: routing.Replied}
	if o == replica.Done {
		r.response.Result.Sequence = 9
	}
	return r
}

func TestForwardingOutcomes(t *testing.T) {
	t.Parallel()
	maybeSent := attemptResult{delivery: routing.MaybeSent}
	neverSent := attemptResult{delivery: routing.NeverSent}
	for _, test := range []struct {
		name, method string
		results      []attemptResult
		status       int
		code         string
	}{
		{"never sent, then done", "PUT", []attemptResult{neverSent, neverSent, respondedWith(replica.Done)}, 201, ""},
		{"maybe sent, then done", "PUT", []attemptResult{maybeSent, respondedWith(replica.Done)}, 201, ""},
		{"maybe sent, then never sent", "PUT", []attemptResult{maybeSent, neverSent}, 504, "outcome-unknown"},
		{"unknown at the primary", "DELETE", []attemptResult{respondedWith(replica.Unknown)}, 504, "outcome-unknown"},
		{"never sent", "PUT", []attemptResult{neverSent}, 503, "unavailable"},
		{"timed out at the primary", "DELETE", []attemptResult{respondedWith(replica.TimedOut)}, 503, "unavailable"},
		{"maybe sent, then 412 in the same epoch", "PUT", []attemptResult{maybeSent, respondedWith(replica.PreconditionFailed)}, 412, "precondition-failed"},
		{"read, maybe sent", "GET", []attemptResult{maybeSent}, 503, "unavailable"},
		{"read after an expired lease", "GET", []attemptResult{respondedWith(replica.LeaseExpired), respondedWith(replica.Found)}, 200, ""},
		{"read with a failed disk", "GET", []attemptResult{respondedWith(replica.StorageFailed)}, 503, "unavailable"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFakeBackend("n4")
				f.send = scriptedSends(test.results...)
				timeout := "100ms"
				if test.status < 300 {
					timeout = "30s"
				}

				r := serve(t, f, Limits{}).do(test.method, "/v1/kv/a?timeout="+timeout, "").want(t, test.status, test.code)
				if (r.Header.Get("Retry-After") != "") != (test.status == 503) {
					t.Errorf("got Retry-After %q with status %d, want it with 503 only", r.Header.Get("Retry-After"), test.status)
				}
			})
		})
	}
}

func TestRequestWaitsForPrimary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.setMap(newFakeMap(2, 2, ""))
		n := serve(t, f, Limits{})

		r := n.do("PUT", "/v1/kv/a?timeout=30ms", "v").want(t, 503, "unavailable")
		if !strings.Contains(string(r.body), "had no primary within 30ms") {
			t.Errorf("got %s, want the reason", r.body)
		}

		// The request waits through a map without a primary, until a map names one.
		status := inBackground(t, func() int { return n.do("PUT", "/v1/kv/a", "v").StatusCode })
		synctest.Wait()
		f.setMap(newFakeMap(3, 2, ""))
		synctest.Wait()
		f.setMap(newFakeMap(4, 3, "n3"))
		if got := status(); got != 201 {
			t.Fatalf("after there was a primary: got status %d, want 201", got)
		}

		f.mu.Lock()
		defer f.mu.Unlock()
		op := f.sent[0]
		if op.Epoch != 3 {
			t.Errorf("sent epoch %d, want 3", op.Epoch)
		}
		if op.Request.Counter == 0 {
			t.Errorf("sent request ID %+v, want one with a counter", op.Request)
		}
		if op.Deadline == 0 {
			t.Error("sent no deadline, want one")
		}
	})
}

func TestUnavailableWriteNamesMissingReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		m := newFakeMap(2, 2, "n2")
		for i := range m.Partitions {
			m.Partitions[i].MinInSync = len(m.Partitions[i].Replicas) + 1
		}
		f.setMap(m)
		f.send = scriptedSends(respondedWith(replica.TimedOut))
		n := serve(t, f, Limits{})
		for method, want := range map[string]bool{"PUT": true, "DELETE": true, "GET": false} {
			r := n.do(method, "/v1/kv/a?timeout=50ms", "").want(t, 503, "unavailable")
			if strings.Contains(string(r.body), "3 in-sync replicas and needs 4") != want {
				t.Errorf("%s: got %s, want the number of replicas: %v", method, r.body, want)
			}
		}
	})
}

func TestRequestsBeforePlacement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		n := serve(t, f, Limits{})
		m := newFakeMap(2, 1, "")
		m.Partitions = nil
		m.Nodes = m.Nodes[:2]
		f.setMap(m)

		for _, path := range []string{"/v1/kv/a", "/v1/partitions/1", "/v1/locate/a"} {
			if r := n.do("GET", path, "").want(t, 503, "unavailable"); !strings.Contains(string(r.body), "waits for 3 nodes, has 2") {
				t.Errorf("%s: got %s, want the number of missing nodes", path, r.body)
			}
		}
		n.do("PUT", "/v1/kv/a", "v").want(t, 503, "unavailable")
		n.do("GET", "/v1/partitions", "").want(t, 200, "")

		f.partitionMap.Store(nil)
		for _, path := range []string{"/v1/kv/a?timeout=30ms", "/v1/partitions", "/v1/nodes", "/v1/cluster", "/v1/locate/a"} {
			n.do("GET", path, "").want(t, 503, "unavailable")
		}
	})
}

// If another node becomes primary, the attempt at the old one is given up. It may still complete
// later, so it keeps the memory of the body.
func TestSilentPrimaryIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		late := make(chan func(), 1)
		f.send = func(to partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			if to == "n2" {
				f.setMap(newFakeMap(2, 2, "n3"))
				late <- func() { done(replica.Response{Outcome: replica.Unknown}, routing.Replied) }
				return
			}
			done(f.apply(&op), routing.Replied)
		}
		n := serve(t, f, Limits{})

		n.do("PUT", "/v1/kv/a", "value").want(t, 201, "")
		if n.isMemoryFree() {
			t.Fatal("the body's memory is released while the attempt at n2 uses it")
		}

		(<-late)()
		waittest.Within(t, soon, "the body's memory is released", n.isMemoryFree)
	})
}

// The old primary may respond while the attempt at the new one is in flight. That attempt may still apply the write,
// so the old response must not reach the client.
func TestLateResponseOfOldPrimaryIsIgnored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		var respondLate func(replica.Response, routing.Delivery)
		f.send = func(to partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
			if to == "n2" {
				respondLate = done
				f.setMap(newFakeMap(2, 2, "n3"))
				return
			}
			respondLate(replica.Response{Outcome: replica.PreconditionFailed, Epoch: 1}, routing.Replied)
			time.AfterFunc(time.Millisecond, func() { done(f.apply(&op), routing.Replied) })
		}
		serve(t, f, Limits{}).do("PUT", "/v1/kv/a", "v", "If-None-Match", "*").want(t, 201, "")
	})
}

// When the client disconnects, the gateway stops waiting, but the attempt continues.
func TestClientDisconnect(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n4")
	f.overTCP = true
	sent := make(chan struct{})
	response := make(chan struct{})
	f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
		go func() {
			close(sent)
			<-response
			done(f.apply(&op), routing.Replied)
		}()
	}
	n := serve(t, f, Limits{})

	ctx, hangUp := context.WithCancel(t.Context())
	go func() {
		<-sent
		hangUp()
	}()
	r, err := http.NewRequestWithContext(ctx, "PUT", n.url+"/v1/kv/a", strings.NewReader("value"))
	if err != nil {
		t.Fatal(err)
	}
	if a, err := n.client.Do(r); err == nil {
		a.Body.Close()
		t.Fatal("got a response after the client had disconnected")
	}

	waittest.Within(t, soon, "the handler returns", func() bool { f.mu.Lock(); defer f.mu.Unlock(); return len(f.openRequests) == 0 })
	if n.isMemoryFree() {
		t.Fatal("the body's memory is released while the backend uses it")
	}

	close(response)
	waittest.Within(t, soon, "the body's memory is released", n.isMemoryFree)
	f.mu.Lock()
	defer f.mu.Unlock()
	if got := string(f.values["a"].value); got != "value" {
		t.Fatalf("stored value: got %q, want %q", got, "value")
	}
}

func TestCloseRespondsToWaitingRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.setMap(newFakeMap(2, 2, ""))
		n := serve(t, f, Limits{})
		responded := inBackground(t, func() response { return n.do("PUT", "/v1/kv/a", "v") })
		waittest.Within(t, soon, "the write waits", func() bool { f.mu.Lock(); defer f.mu.Unlock(); return len(f.openRequests) == 1 })
		if err := n.gateway.Close(); err != nil {
			t.Fatal(err)
		}
		if r := responded().want(t, 503, "unavailable"); !strings.Contains(string(r.body), "shutting down") {
			t.Fatalf("got %s, want the reason", r.body)
		}
	})
}

// soon limits the waits of tests. It is shorter than the gateway's own limits for stalled clients, which
// would release memory and end requests anyway.
const soon = 10 * time.Second

func TestRequestWaitsForFirstMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.partitionMap.Store(nil)
		n := serve(t, f, Limits{})
		statuses := make(chan int, 2)
		for _, method := range []string{"PUT", "GET"} {
			go func() { statuses <- n.do(method, "/v1/kv/"+method+"?timeout=30s", "").StatusCode }()
		}
		n.do("PUT", "/v1/kv/a?timeout=30ms", "v").want(t, 503, "unavailable")
		f.setMap(newFakeMap(1, 1, "n3"))
		if a, b := <-statuses, <-statuses; a+b != 201+404 {
			t.Errorf("got statuses %d and %d, want 201 and 404", a, b)
		}
	})
}

// lateMapBackend gets its first map while a request begins. Its WaitMap always fails.
type lateMapBackend struct {
	*fakeBackend
	missing atomic.Int32 // number of calls of Map that still return nil
}

func (l *lateMapBackend) Map() *partition.Map {
	if l.missing.Add(-1) >= 0 {
		return nil
	}
	return l.fakeBackend.Map()
}

func (l *lateMapBackend) WaitMap(context.Context, uint64) error { return errors.New("not joined") }

func TestFirstMapArrivesDuringRequest(t *testing.T) {
	t.Parallel()
	for without := range int32(3) {
		backend := &lateMapBackend{fakeBackend: newFakeBackend("n2")}
		backend.missing.Store(without)
		g, err := newGateway(testOptions{Backend: backend})
		if err != nil {
			t.Fatal(err)
		}
		response := httptest.NewRecorder()
		g.serveDirectly(response, httptest.NewRequestWithContext(t.Context(), "GET", "http://localhost/v1/kv/a", http.NoBody))
		if response.Code != 404 {
			t.Errorf("map at call %d: got %d %s, want 404", without+1, response.Code, response.Body)
		}
	}
}

func TestShutdownWaitsForRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		sent := make(chan func(replica.Response, routing.Delivery), 1)
		f.send = func(_ partition.NodeID, _ replica.Operation, done func(replica.Response, routing.Delivery)) {
			sent <- done
		}
		n := serve(t, f, Limits{})

		status := inBackground(t, func() int { return n.do("PUT", "/v1/kv/a", "v").StatusCode })
		done := <-sent
		short, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
		defer cancel()
		if err := n.gateway.Shutdown(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Shutdown with a request in progress: got %v, want %v", err, context.DeadlineExceeded)
		}

		done(replica.Response{Outcome: replica.Done}, routing.Replied)
		if err := n.gateway.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
		if got := status(); got != 201 {
			t.Errorf("got status %d, want 201", got)
		}
	})
}

// A new primary gets an operation at once. While other operations of a batch wait for responses, it may take one
// request.MapCheckInterval.
func TestNewMapEndsWaitForPrimary(t *testing.T) {
	t.Parallel()
	for body, limit := range map[string]time.Duration{
		`{"operations":[{"op":"delete","key":"a"}]}`:                           0,
		`{"operations":[{"op":"delete","key":"a"},{"op":"delete","key":"b"}]}`: request.MapCheckInterval,
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBackend("n4")
			m := newFakeMap(2, 2, "n2")
			m.Partitions[partition.OfString("a", fakePartitions)].Primary = ""
			f.setMap(m)
			sent := make(chan struct{})
			f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
				if string(op.Key) == "a" {
					close(sent)
				}
				go func() { <-sent; done(f.apply(&op), routing.Replied) }()
			}

			const delay = 1001 * time.Millisecond
			n := serve(t, f, Limits{})
			began := time.Now()
			time.AfterFunc(delay, func() { f.setMap(newFakeMap(3, 3, "n2")) })
			n.do("POST", "/v1/batch", body, "Content-Type", jsonHeader).want(t, 200, "")
			if late := time.Since(began) - delay; late < 0 || late > limit {
				t.Errorf("%s: got the response %v after the map, want 0 to %v", body, late, limit)
			}
		})
	}
}
