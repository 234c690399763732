package gateway

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// runTransactions makes the node's backend run transactions: all checks hold, and all keys exist.
func (n *protectedNode) runTransactions() {
	n.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
		a := n.apply(&op)
		if op.Action == replica.Transact {
			result := transaction.Result{FailedCheck: -1, Operations: make([]transaction.OperationResult, len(op.Transaction.Then))}
			for i := range result.Operations {
				result.Operations[i].Existed = true
			}
			a.Outcome = replica.Decided
			a.Value = result.Encode()
		}
		done(a, routing.Replied)
	}
}

// An operation in a batch or a transaction needs the same verbs as the request for one key. A batch
// denies only this operation, and a transaction everything. All checks and both branches count.
func TestVerbsOfNestedOperations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const r, w = access.Read, access.Write
		all := []access.Verbs{r, w, access.List, access.Watch, r | w}
		n := protect(t, all...)
		n.runTransactions()
		n.Map().ClusterVersion = partition.LatestClusterVersion

		const check = `"checks":[{"key":"a/k","exists":true}]`
		for _, test := range []struct {
			path, body string
			needs      access.Verbs
		}{
			{"/v1/batch", `{"op":"get","key":"a/k"}`, r},
			{"/v1/batch", `{"op":"put","key":"a/k","value":""}`, w},
			{"/v1/batch", `{"op":"delete","key_base64":"YS9r"}`, w},
			{"/v1/batch", `{"op":"put","key":"a/k","value":"","if_none_match":"*"}`, r | w},
			{"/v1/batch", `{"op":"delete","key":"a/k","if_match":"\"0badcafe-1\""}`, r | w},
			{"/v1/batch", `{"op":"touch","key":"a/k","ttl":"none"}`, r | w},
			{"/v1/txn", `{"then":[{"op":"get","key":"a/k"}]}`, r}, {"/v1/txn", `{"else":[{"op":"get","key":"a/k"}]}`, r},
			{"/v1/txn", `{"then":[{"op":"put","key":"a/k","value":""}]}`, w}, {"/v1/txn", `{"else":[{"op":"delete","key":"a/k"}]}`, w},
			{"/v1/txn", `{"then":[{"op":"touch","key":"a/k","ttl":"none"}]}`, r | w}, {"/v1/txn", `{"then":[{"op":"increment","key":"a/k","delta":1}]}`, r | w},
			{"/v1/txn", `{"checks":[{"key":"a/k","at_least":1}]}`, r}, {"/v1/txn", `{"checks":[{"key":"a/k","at_most":1}]}`, r},
			{"/v1/txn", `{` + check + `}`, r}, {"/v1/txn", `{` + check + `,"return_current":true}`, r},
			{"/v1/txn", `{` + check + `,"then":[{"op":"put","key":"a/k","value":""}]}`, r | w},
		} {
			body := test.body
			if test.path == "/v1/batch" {
				body = `{"operations":[` + test.body + `]}`
			}
			for _, has := range all {
				got := n.as(strings.ReplaceAll(has.String(), ",", "-"), "POST", test.path, body, "Content-Type", jsonHeader)
				isAllowed := !strings.Contains(string(got.body), `"code":"permission-denied"`)
				if wantStatus := test.path == "/v1/batch" || isAllowed; isAllowed != (has&test.needs == test.needs) || (got.StatusCode == 200) != wantStatus {
					t.Errorf("%s %s with %v: got %d %s, and it needs %v", test.path, body, has, got.StatusCode, got.body, test.needs)
				}
			}
		}

		// One key without the permission denies a whole transaction, in either branch, before anything is sent.
		before := n.attempts()
		for _, body := range []string{
			`{"then":[{"op":"put","key":"{k}","value":""},{"op":"put","key":"a/{k}","value":""}]}`,
			`{"then":[{"op":"put","key":"a/{k}","value":""}],"else":[{"op":"put","key":"{k}","value":""}]}`,
			`{"then":[{"op":"delete","key":"a/k"},{"op":"delete","key":"b"},{"op":"delete","key":"a/l"}]}`,
			`{"checks":[{"key":"{k}","absent":true}],"then":[{"op":"put","key":"a/{k}","value":""}]}`,
		} {
			n.as("read-write", "POST", "/v1/txn", body, "Content-Type", jsonHeader).want(t, 403, "permission-denied")
		}
		if n.attempts() != before {
			t.Error("a denied transaction was sent")
		}

		r1 := n.as("write", "POST", "/v1/batch", `{"operations":[{"op":"put","key":"b","value":""},{"op":"put","key":"a/k","value":""}]}`,
			"Content-Type", jsonHeader).want(t, 200, "")
		text := string(r1.body)
		if !strings.Contains(text, `[{"status":403,"code":"permission-denied","detail":"token/`) {
			t.Errorf("got %s, want that the first operation is denied", text)
		}
		if !strings.Contains(text, `{"status":200,"etag"`) {
			t.Errorf("got %s, want that the second operation succeeds", text)
		}
		if stored, ok := n.values["b"]; ok {
			t.Errorf("the denied key has the value %q, want none", stored.value)
		}
	})
}

// Results do not tell a caller that may only write whether a key existed.
func TestNestedResultsHideExistence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.Write, access.Read|access.Write)
		n.runTransactions()
		for path, body := range map[string]string{
			"/v1/batch": `{"operations":[{"op":"put","key":"a/k","value":""},{"op":"delete","key":"a/k2"}]}`,
			"/v1/txn":   `{"then":[{"op":"put","key":"a/k","value":""},{"op":"delete","key":"a/{a/k}"}]}`,
		} {
			for role, isShown := range map[string]bool{"write": false, "read-write": true} {
				got := n.as(role, "POST", path, body, "Content-Type", jsonHeader, "Holdfast-Explain", "1").want(t, 200, "")
				if strings.Contains(string(got.body), `"existed"`) != isShown || (path == "/v1/txn" && (got.Header.Get("Holdfast-Route") != "") != isShown) {
					t.Errorf("%s as %s: got %s %v, want existed and the route: %v", path, role, got.body, got.Header, isShown)
				}
			}
		}
	})
}

// A watch needs the verbs for all keys that it names.
func TestVerbsOfWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const w, l, r = access.Watch, access.List, access.Read
		all := []access.Verbs{r, w, l, access.Write, w | l, w | r, w | l | r}
		n := protect(t, all...)

		for query, needs := range map[string]access.Verbs{
			"?prefix=a/": w, "?key=a/k": w, "?prefix=a/&values=true": w | r, "?prefix=a/&initial=true": w | l,
			"?prefix_base64=YS8=&initial=true&values=true": w | l | r,
		} {
			for _, has := range all {
				got := n.as(strings.ReplaceAll(has.String(), ",", "-"), "HEAD", "/v1/watch"+query, "")
				if (got.StatusCode == 200) != (has&needs == needs) {
					t.Errorf("%s with %v: got %d, and it needs %v", query, has, got.StatusCode, needs)
				}
			}
		}

		for _, query := range []string{"?prefix=a", "?prefix=", "?key=b"} {
			n.as("read-list-watch", "GET", "/v1/watch"+query, "").want(t, 403, "permission-denied")
		}
	})
}

// A watch, and a GET that waits, end soon after their caller has lost the permission. The client learns why. That
// holds for both versions of HTTP.
func TestWatchesEndWhenDenied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for name, test := range map[string]struct {
			change func(n *protectedNode) access.Change
			reason string
			status int
		}{
			"token revoked": {func(n *protectedNode) access.Change {
				return access.RevokeToken{ID: strings.Split(n.tokens["read-watch"], "_")[1]}
			}, "unauthenticated", 401},
			"role narrowed": {func(*protectedNode) access.Change { return access.SetRole{Role: access.Role{Name: "read-watch"}} }, "permission-denied", 403},
		} {
			for version, n := range map[int]*protectedNode{1: protect(t, access.Read|access.Watch), 2: protectHTTP2(t, access.Read|access.Watch)} {
				authorization := "Bearer " + n.tokens["read-watch"]
				s := n.watch(t, "GET", "/v1/watch?key=a/k", "", "Authorization", authorization)
				cursor := s.want("synced").Cursor
				waiting := inBackground(t, func() response { return n.do("GET", "/v1/kv/a/k?wait=50s", "", "Authorization", authorization) })
				waittest.Within(t, soon, "both wait", func() bool { return n.gateway.openWatches() == 2 })

				n.change(access.SetUser{User: access.User{Name: "other", Role: "viewer"}}) // does not matter here
				began := time.Now()
				n.change(test.change(n))
				s.wantEnd(test.reason, 0.5, 10, cursor)
				got := waiting().want(t, test.status, test.reason)

				if took := time.Since(began); took > 2*time.Second {
					t.Errorf("%s over HTTP/%d: the watches ended after %v, want at most 2s", name, version, took)
				}
				if got.ProtoMajor != version {
					t.Errorf("%s: the GET used %s, want HTTP/%d", name, got.Proto, version)
				}
				if s.response.ProtoMajor != version {
					t.Errorf("%s: the watch used %s, want HTTP/%d", name, s.response.Proto, version)
				}
			}
		}
	})
}

// A node that has just started waits for its first map. That wait ends with the caller's permission too.
func TestWaitForFirstMapEndsWhenDenied(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/v1/kv/a/x?wait=50s", "/v1/watch?key=a/x"} {
		synctest.Test(t, func(t *testing.T) {
			n := protect(t, access.Read|access.Watch)
			n.setMap(nil)
			got := inBackground(t, func() response { return n.as("read-watch", "GET", path, "") })
			advance(time.Second)
			began := time.Now()
			n.change(access.SetRole{Role: access.Role{Name: "read-watch"}})
			if r := got(); !strings.Contains(string(r.body), "permission-denied") || time.Since(began) > 2*time.Second {
				t.Errorf("%s: got %d %s after %v, want permission-denied within 2s", path, r.StatusCode, r.body, time.Since(began))
			}
		})
	}
}

// largeMessageBackend sends each watch one message with a value of 8 MiB.
type largeMessageBackend struct{ *fakeBackend }

func (largeMessageBackend) Watch(ctx context.Context, _ watch.Request, send func(*watch.Content) error) error {
	write := &entry.Entry{Kind: entry.Put, Key: []byte("a/x"), Value: bytes.Repeat([]byte("v"), 8<<20)}
	if err := send(&watch.Content{Events: []watch.Event{{Kind: watch.Changed, Write: write}}}); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

// A client that reads a large message steadily gets no more time for the message than a client that reads nothing.
func TestWatchEndsWhenDeniedDuringLargeMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		node := serve(t, f, Limits{}, withAuthorization, func(o *testOptions) { o.Backend = largeMessageBackend{f} })
		n := addTokens(node, []access.Verbs{access.Read | access.Watch})
		s := n.watch(t, "GET", "/v1/watch?key=a/x&values=true", "", "Authorization", "Bearer "+n.tokens["read-watch"])
		synctest.Wait()

		n.change(access.SetRole{Role: access.Role{Name: "read-watch"}})
		var taken int64
		for range 20 { // the client takes 2 MiB in each second
			advance(100 * time.Millisecond)
			part, _ := io.CopyN(io.Discard, s.in, 200<<10)
			taken += part
		}

		if open := n.gateway.openWatches(); open != 0 || taken < 1<<20 {
			t.Errorf("2s after the revocation: got %d open watches and %d bytes, want none and a part of the message", open, taken)
		}
	})
}
