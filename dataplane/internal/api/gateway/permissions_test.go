package gateway

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// protectedNode is a node with authorization, and tokens for it.
type protectedNode struct {
	*testNode
	policy *access.Policy
	tokens map[string]string // a token for each role
}

// protect starts a node with a role and a token for each grant, named after its verbs. The grants are for
// the keys below "a/". The role none has no permissions, and the role viewer the view capability.
func protect(t testing.TB, grants ...access.Verbs) *protectedNode {
	t.Helper()
	return addTokens(serve(t, newFakeBackend("n4"), Limits{}, withAuthorization), grants)
}

// protectHTTP2 is protect for a node with certificates. The client uses HTTP/2, and has no certificate.
func protectHTTP2(t *testing.T, grants ...access.Verbs) *protectedNode {
	t.Helper()
	n := serveSecure(t, newFakeBackend("n4"), Limits{}, withAuthorization)
	n.testNode.client = n.http2Client(t)
	return addTokens(n.testNode, grants)
}

func withAuthorization(o *testOptions) { o.Authorization.Enabled = true }

func addTokens(node *testNode, grants []access.Verbs) *protectedNode {
	node.t.Helper()
	n := &protectedNode{testNode: node, policy: &access.Policy{}, tokens: map[string]string{}}
	for _, v := range grants {
		n.addToken(strings.ReplaceAll(v.String(), ",", "-"), access.NoCapability, access.Grant{Prefix: "a/", Verbs: v})
	}
	n.addToken("none", access.NoCapability)
	n.addToken("view", access.View)
	return n
}

func (n *protectedNode) addToken(role string, c access.Capability, grants ...access.Grant) {
	n.t.Helper()
	token, text := access.NewToken(access.TokenRandomness{byte(len(n.tokens))})
	token.Role = role
	n.tokens[role] = text
	n.change(access.SetRole{Role: access.Role{Name: role, Capability: c, Grants: grants}})
	n.change(access.CreateToken{Token: token})
}

func (n *protectedNode) change(c access.Change) {
	n.t.Helper()
	next, err := n.policy.Apply(c, n.policy.Version+1, access.TimeOf(time.Now()))
	if err != nil {
		n.t.Fatal(err)
	}
	n.policy = next
	n.gateway.authorizer.SetPolicy(next)
}

// as sends a request with the token of a role.
func (n *protectedNode) as(role, method, path, body string, headers ...string) response {
	n.t.Helper()
	return n.do(method, path, body, append([]string{"Authorization", "Bearer " + n.tokens[role]}, headers...)...)
}

// Each route requires the permission that the OpenAPI document names. A new route needs its permission there.
func TestPermissionsOfRoutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t)
		n.addToken("operate", access.Operate)
		n.addToken("job", access.Backup)
		queries := map[string]string{"GET /v1/kv": "?prefix=a", "DELETE /v1/kv": "?prefix=a", "GET /v1/watch": "?prefix=a"}
		bodies := map[string]string{
			"/v1/batch": `{"operations":[{"op":"get","key":"a"}]}`,
			"/v1/txn":   `{"then":[{"op":"get","key":"a"}]}`,
			"/v1/watch": `{"prefix":"a"}`,
		}

		roles := map[string][]string{
			"none":    {"", "none", "view", "operate", "job"},
			"any":     {"none", "view", "operate", "job"},
			"view":    {"view", "operate"},
			"operate": {"operate"},
			"backup":  {"job"},
		}

		err := chi.Walk(n.gateway.router, func(method, route string, _ http.Handler, _ ...func(http.Handler) http.Handler) error {
			permission := openapitest.PermissionOf(t, method, route)
			path := strings.NewReplacer("{id}", "3", "{profile}", "goroutine", "*", "a").Replace(route) +
				queries[strings.Replace(method, "HEAD", "GET", 1)+" "+route]
			for _, role := range []string{"", "none", "view", "operate", "job"} {
				body := ""
				headers := []string{}
				if method == http.MethodPost && bodies[route] != "" {
					body = bodies[route]
					headers = []string{"Content-Type", jsonHeader}
				}
				if role != "" {
					headers = append(headers, "Authorization", "Bearer "+n.tokens[role])
				}

				got := n.do(method, path, body, headers...)
				denial := 403
				if role == "" {
					denial = 401
				}
				isDenied := got.StatusCode == denial ||
					strings.Contains(string(got.body), `{"status":403,"code":"permission-denied"`) // a batch denies single operations
				if mayCall := slices.Contains(roles[permission], role); isDenied == mayCall {
					t.Errorf("%s %s needs %s: got %d %s for role %q", method, path, permission, got.StatusCode, got.body, role)
				}
			}
			return nil
		})

		if err != nil {
			t.Fatal(err)
		}
	})
}

// Each operation needs exactly its verbs.
func TestVerbsOfOperations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const r, w, l = access.Read, access.Write, access.List
		all := []access.Verbs{r, w, l, access.Watch, r | w, r | l, w | l}
		n := protect(t, all...)
		n.do("PUT", "/v1/kv/a/k", "v").want(t, 401, "unauthenticated")

		for _, test := range []struct {
			method, path string
			needs        access.Verbs
			headers      []string
		}{
			{"GET", "/v1/kv/a/k", r, nil}, {"HEAD", "/v1/kv/a/k", r, nil}, {"GET", "/v1/kv/a%2Fk?consistency=stale", r, nil},
			{"PUT", "/v1/kv/a/k", w, nil}, {"PUT", "/v1/kv/a/k", w, []string{"Idempotency-Key", "x"}},
			{"PUT", "/v1/kv/a/k", r | w, []string{"If-None-Match", "*"}}, {"PUT", "/v1/kv/a/k", r | w, []string{"If-Match", "*"}},
			{"PATCH", "/v1/kv/a/k?ttl=1h", r | w, nil},
			{"DELETE", "/v1/kv/a/k", w, nil}, {"DELETE", "/v1/kv/a/k", r | w, []string{"If-Match", `"1-1"`}},
			{"GET", "/v1/kv?prefix=a/", l, nil}, {"GET", "/v1/kv?prefix=a/&values=true", r | l, nil},
			{"GET", "/v1/kv?prefix_base64=YS8=", l, []string{"Accept", "application/x-ndjson"}},
			{"DELETE", "/v1/kv?prefix=a/k", w | l, nil},
		} {
			for _, has := range all {
				role := strings.ReplaceAll(has.String(), ",", "-")
				got := n.as(role, test.method, test.path, "", test.headers...)
				if allowed := has&test.needs == test.needs; (got.StatusCode != 403) != allowed {
					t.Errorf("%s %s %v with %v: got %d %s, want allowed=%v", test.method, test.path, test.headers, has, got.StatusCode, got.body, allowed)
				}
			}
		}

		// Permissions for a prefix do not reach beyond it. A wider list is denied, and not filtered.
		for _, path := range []string{"/v1/kv/a", "/v1/kv/b", "/v1/kv/a%2e", "/v1/kv?prefix=a", "/v1/kv", "/v1/kv?after=a/"} {
			n.as("read-list", "GET", path, "").want(t, 403, "permission-denied")
		}
		n.as("read-list", "GET", "/v1/kv/a/../b", "").want(t, 404, "key-not-found") // a key below a/
	})
}

func TestGrantsDoNotReachOtherDatabases(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t)
		const key = ".holdfast/db/1/a/k"
		for i, prefix := range []string{".", ".h", "a/", ".holdfast/db/", ".holdfast/db/1", ".holdfast/db/0/", ".holdfast/db/10/", ".holdfast/db/1/"} {
			role := "role" + strings.Repeat("x", i)
			n.addToken(role, access.NoCapability, access.Grant{Prefix: prefix, Verbs: access.AllVerbs})

			if strings.HasPrefix(prefix, ".holdfast/db/1/") {
				n.as(role, "GET", "/v1/kv/"+key, "").want(t, 404, "key-not-found")
			} else {
				for _, method := range []string{"GET", "PUT", "DELETE"} {
					n.as(role, method, "/v1/kv/"+key, "").want(t, 403, "permission-denied")
				}
				n.as(role, "GET", "/v1/watch?key="+key, "").want(t, 403, "permission-denied")
				n.as(role, "POST", "/v1/txn", `{"then":[{"op":"get","key":"`+key+`"}]}`, "Content-Type", jsonHeader).want(t, 403, "permission-denied")
			}

			for _, wide := range []string{".", ".h", ".holdfast/db/", ".holdfast/db/1"} {
				n.as(role, "GET", "/v1/kv?prefix="+wide, "").want(t, 403, "permission-denied")
				n.as(role, "DELETE", "/v1/kv?prefix="+wide, "").want(t, 403, "permission-denied")
				n.as(role, "GET", "/v1/watch?prefix="+wide, "").want(t, 403, "permission-denied")
			}
		}
	})
}

// A caller that may only write does not learn whether a key exists. One without permissions gets the same
// response for every key.
func TestResponsesHideExistence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.Write, access.Read|access.Write)
		comparable := func(r response) string {
			h := r.Header.Clone()
			for _, changing := range []string{"Date", "Etag", "Holdfast-Partition", "Server-Timing"} {
				h.Del(changing)
			}
			return fmt.Sprint(r.StatusCode, h, strings.ReplaceAll(string(r.body), "absent", "exists"))
		}

		for _, role := range []string{"write", "none"} {
			for _, method := range []string{"PUT", "DELETE", "GET", "HEAD", "PATCH"} {
				for _, headers := range [][]string{{"Holdfast-Explain", "1"}, {"If-None-Match", "*"}, {"If-Match", "*"}} {
					n.as("read-write", "PUT", "/v1/kv/a/exists", "v")
					n.as("read-write", "DELETE", "/v1/kv/a/absent", "")
					path := "?ttl=1h"
					if method != "PATCH" {
						path = ""
					}
					exists := comparable(n.as(role, method, "/v1/kv/a/exists"+path, "", headers...))
					absent := comparable(n.as(role, method, "/v1/kv/a/absent"+path, "", headers...))
					if exists != absent {
						t.Errorf("%s %s %v: got %s for a key that exists, and %s for one that does not", role, method, headers, exists, absent)
					}
				}
			}
		}

		if got := n.as("read-write", "DELETE", "/v1/kv/a/absent", "").Header.Get("Holdfast-Existed"); got != "false" {
			t.Errorf("a caller that may read: got Holdfast-Existed %q, want false", got)
		}
	})
}

// For a caller that may only write, the primary stores a deletion even if the key has no value. Otherwise the next
// ETag in the partition would tell whether it had one.
func TestDeletionsHideAbsence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.Write, access.Read|access.Write)
		for role, isHidden := range map[string]bool{"write": true, "read-write": false} {
			n.as(role, "DELETE", "/v1/kv/a/absent", "").want(t, 204, "")
			n.as(role, "POST", "/v1/batch", `{"operations":[{"op":"delete","key":"a/absent"}]}`, "Content-Type", jsonHeader).want(t, 200, "")

			n.mu.Lock()
			if len(n.sent) != 2 {
				t.Errorf("%s: got %d operations, want 2", role, len(n.sent))
			}
			for _, op := range n.sent {
				if (op.Idempotency != nil) != isHidden {
					t.Errorf("%s: got %+v, want that it is stored in any case: %v", role, op, isHidden)
				}
			}
			n.sent = nil
			n.mu.Unlock()
		}
	})
}

// A list that is being sent ends soon after its caller has lost the permission, and says why.
func TestStreamEndsWhenDenied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.List)
		for i := range maxListLimit + 1 {
			n.values[fmt.Sprintf("a/%05d", i)] = fakeValue{value: []byte("v"), sequence: 1}
		}
		started := make(chan struct{})
		proceed := make(chan struct{})
		n.beforeList = func(page int) {
			if page == 2 {
				close(started)
				<-proceed
			}
		}

		lines := make(chan string)
		go func() {
			body := string(n.as("list", "GET", "/v1/kv?prefix=a/", "", "Accept", "application/x-ndjson").body)
			lines <- body[strings.LastIndexByte(strings.TrimSpace(body), '\n')+1:]
		}()

		<-started
		n.change(access.SetRole{Role: access.Role{Name: "list"}})
		close(proceed)
		if last := <-lines; !strings.Contains(last, `"code":"permission-denied"`) || !strings.Contains(last, `"next":"a/0`) {
			t.Errorf("got the last line %s, want permission-denied and where to continue", last)
		}
	})
}

// A node with a replica asks no other node, so only the end of the wait can deny the caller.
func TestLocalWaitEndsWhenDenied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := addTokens(serve(t, newFakeBackend("n2"), Limits{}, withAuthorization), []access.Verbs{access.Read})
		got := inBackground(t, func() response { return n.as("read", "GET", "/v1/kv/a/x?wait=50s", "") })
		waittest.Within(t, soon, "the request waits", func() bool { return n.gateway.openWatches() == 1 })
		n.change(access.SetRole{Role: access.Role{Name: "read"}})
		got().want(t, 403, "permission-denied")
	})
}

// A GET that waits for a change ends when its caller loses the permission, also while its first read gets no response.
func TestWaitEndsWhenDenied(t *testing.T) {
	t.Parallel()
	for _, hasPrimary := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			n := protect(t, access.Read)
			n.send = func(partition.NodeID, replica.Operation, func(replica.Response, routing.Delivery)) {}
			if !hasPrimary {
				n.setMap(newFakeMap(2, 2, ""))
			}

			got := inBackground(t, func() response { return n.as("read", "GET", "/v1/kv/a/x?wait=50s", "") })
			advance(time.Second)

			began := time.Now()
			n.change(access.SetRole{Role: access.Role{Name: "read"}})
			got().want(t, 403, "permission-denied")
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("with a primary: %v: the request ended after %v, want at most 2s", hasPrimary, took)
			}
		})
	}
}

// A short request is authorized once. So only its timeout limits how long it outlasts its caller's permission.
func TestShortRequestOutlastsPermissionUntilTimeout(t *testing.T) {
	t.Parallel()
	const put = `[{"op":"put","key":"a/x","value":""}]`
	for request, body := range map[string]string{
		"GET /v1/kv/a/x": "", "PUT /v1/kv/a/x": "value", "POST /v1/txn": `{"then":` + put + `}`, "POST /v1/batch": `{"operations":` + put + `}`,
	} {
		synctest.Test(t, func(t *testing.T) {
			n := protect(t, access.Read|access.Write)
			n.setMap(newFakeMap(2, 2, ""))

			method, path, _ := strings.Cut(request, " ")
			began := time.Now()
			got := inBackground(t, func() response {
				return n.as("read-write", method, path+"?timeout=60s", body, "Content-Type", jsonHeader)
			})

			advance(time.Second)
			n.change(access.SetRole{Role: access.Role{Name: "read-write"}})
			if r := got(); !bytes.Contains(r.body, []byte(`"code":"unavailable"`)) || time.Since(began) > 61*time.Second {
				t.Errorf("%s: got %d %s after %v, want unavailable after 60s", request, r.StatusCode, r.body, time.Since(began))
			}
		})
	}
}

// The list and the deletions have a timeout each. So the caller is authorized again between them.
func TestDeletionByPrefixIsAuthorizedAfterList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.Write|access.List)
		n.values["a/x"] = fakeValue{value: []byte("v"), sequence: 1}
		n.beforeList = func(int) { advance(2 * time.Second) }
		got := inBackground(t, func() response { return n.as("write-list", "DELETE", "/v1/kv?prefix=a/", "") })
		advance(time.Second)
		n.change(access.SetRole{Role: access.Role{Name: "write-list"}})
		got().want(t, 403, "permission-denied")
		if attempts := n.attempts(); attempts != 0 {
			t.Errorf("got %d attempts, want none", attempts)
		}
	})
}

// A caller that loses its permission while its body arrives changes nothing.
func TestSlowBodyIsAuthorizedAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.Write)
		bodies := map[string]string{
			"PUT /v1/kv/a/x": "value",
			"POST /v1/batch": `{"operations":[{"op":"put","key":"a/x","value":""}]}`,
			"POST /v1/txn":   `{"then":[{"op":"put","key":"a/x","value":""}]}`,
		}

		conns := map[string]net.Conn{}
		for request, body := range bodies {
			c := n.dial(t)
			conns[request] = c
			fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer %s\r\nContent-Type: application/json\r\n"+
				"Content-Length: %d\r\nExpect: 100-continue\r\n\r\n", request, n.tokens["write"], len(body))
		}
		for _, c := range conns { // the caller was authorized, and the node waits for the body
			if r, text := readResponse(t, c); r.StatusCode != http.StatusContinue {
				t.Fatalf("got %d %s, want 100", r.StatusCode, text)
			}
		}

		begun := time.Now()
		waittest.Within(t, soon, "the bodies to be slow", func() bool { return time.Since(begun) > slowBodyTime })
		n.change(access.SetRole{Role: access.Role{Name: "write"}})

		for request, c := range conns {
			fmt.Fprint(c, bodies[request])
			if r, text := readResponse(t, c); !strings.Contains(text, "permission-denied") {
				t.Errorf("%s: got %d %s, want permission-denied", request, r.StatusCode, text)
			}
		}
	})
}

// A large value that a client reads slowly ends when the caller loses its permission.
func TestLargeValueEndsWhenDenied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.Read)
		const size = 32 << 20 // the value is larger than the system's buffers
		n.values["a/x"] = fakeValue{value: make([]byte, size), sequence: 1}
		c := n.dial(t)
		fmt.Fprintf(c, "GET /v1/kv/a/x HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer %s\r\n\r\n", n.tokens["read"])
		if _, err := io.ReadFull(c, make([]byte, 1<<10)); err != nil {
			t.Fatal(err)
		}
		n.change(access.SetRole{Role: access.Role{Name: "read"}})
		synctest.Wait() // in memory, the whole value may pass before another goroutine runs
		if got, _ := io.Copy(io.Discard, c); got > size/2 {
			t.Errorf("got %d bytes more, want that the value ends soon", got)
		}
	})
}

// So do the values of a batch, and those of a transaction.
func TestLargeResultsEndWhenDenied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 7 << 20
		value := bytes.Repeat([]byte("\\"), size) // twice as long in JSON
		result := transaction.Result{FailedCheck: -1, Operations: []transaction.OperationResult{{Value: &transaction.Value{Data: value}}}}
		for path, body := range map[string]string{"/v1/batch": `{"operations":[{"op":"get","key":"a/x"}]}`, "/v1/txn": `{"then":[{"op":"get","key":"a/x"}]}`} {
			n := protect(t, access.Read)
			n.values["a/x"] = fakeValue{value: value, sequence: 1}
			if path == "/v1/txn" {
				n.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
					a := replica.Response{Outcome: replica.Decided, Value: result.Encode()}
					if op.MaxValueSize < len(a.Value) {
						a.OmittedSize = len(a.Value)
						a.Value = nil
					}
					done(a, routing.Replied)
				}
			}

			c := n.dial(t)
			fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer %s\r\nContent-Type: application/json\r\n"+
				"Content-Length: %d\r\n\r\n%s", path, n.tokens["read"], len(body), body)
			if _, err := io.ReadFull(c, make([]byte, 1<<10)); err != nil {
				t.Fatal(err)
			}

			n.change(access.SetRole{Role: access.Role{Name: "read"}})
			synctest.Wait()
			_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
			if got, err := io.Copy(io.Discard, c); got > size || err != nil {
				t.Errorf("%s: got %d bytes more, %v, want that the values end soon", path, got, err)
			}
		}
	})
}

// Without any permission for keys, a caller cannot make the node read a large body.
func TestBodyNeedsSomePermission(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.Write)
		for role, want := range map[string]int{"view": 403, "write": 400} {
			for _, path := range []string{"/v1/batch", "/v1/txn"} {
				if r := n.as(role, "POST", path, "x", "Content-Type", "application/json"); r.StatusCode != want {
					t.Errorf("%s as %s: got %d %s, want %d", path, role, r.StatusCode, r.body, want)
				}
			}
		}
	})
}

// The caller is authorized before the node asks for the body.
func TestBodyIsNotRequested(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t, access.Write)
		for path, want := range map[string]string{"/v1/kv/a/k": "401", "/v1/kv/b": "403"} {
			conn := n.dial(t)
			header := ""
			if want == "403" {
				header = "Authorization: Bearer " + n.tokens["write"] + "\r\n"
			}
			fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n%s\r\n", path, header)
			if line, err := bufio.NewReader(conn).ReadString('\n'); err != nil || !strings.Contains(line, want) {
				t.Errorf("%s: got %q, %v, want %s", path, line, err, want)
			}
		}
	})
}

// The reason why a node is not ready is for callers with the view capability.
func TestReadinessReasons(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := protect(t)
		n.readyError = fmt.Errorf("n2 is down")
		n.syncError = fmt.Errorf("n2 is down")
		for _, path := range []string{"/readyz", "/syncz"} {
			if got := string(n.do("GET", path, "").body); strings.Contains(got, "n2") {
				t.Errorf("%s: got %s without a credential, want no reason", path, got)
			}
			if got := string(n.as("view", "GET", path, "").body); !strings.Contains(got, "n2") {
				t.Errorf("%s: got %s, want the reason", path, got)
			}
		}
	})
}

func BenchmarkGetWithToken(b *testing.B) {
	n := protect(b, access.Read)
	n.values["a/k"] = fakeValue{value: []byte("v"), sequence: 1}
	for b.Loop() {
		if r := n.as("read", "GET", "/v1/kv/a/k", ""); r.StatusCode != 200 {
			b.Fatal(r.StatusCode)
		}
	}
}
