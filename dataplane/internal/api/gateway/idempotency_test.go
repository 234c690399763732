package gateway

import (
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

// TestFingerprint changes one part of a request at a time. Each change gives another fingerprint
// for the same ID.
func TestFingerprint(t *testing.T) {
	t.Parallel()
	base := func() replica.Operation {
		return replica.Operation{Action: replica.Put, Key: []byte("k"), Write: replica.Write{Value: []byte("v")}}
	}
	first := base()
	was := newIdempotency("", "name", &first)

	for name, edit := range map[string]func(op *replica.Operation){
		"method":           func(op *replica.Operation) { op.Action = replica.Delete },
		"body":             func(op *replica.Operation) { op.Value = []byte("w") },
		"keep_ttl":         func(op *replica.Operation) { op.KeepTTL = true },
		"ttl":              func(op *replica.Operation) { op.TTL = time.Second },
		"If-Match":         func(op *replica.Operation) { op.Condition.IfMatch = []entry.ETag{{Lineage: 1, Sequence: 2}} },
		"If-None-Match":    func(op *replica.Operation) { op.Condition.IfNoneMatch = []entry.ETag{{Lineage: 1, Sequence: 2}} },
		"If-Match: *":      func(op *replica.Operation) { op.Condition.IfMatchAny = true },
		"If-None-Match: *": func(op *replica.Operation) { op.Condition.IfNoneMatchAny = true },
	} {
		op := base()
		edit(&op)
		if got := newIdempotency("", "name", &op); got.ID != was.ID || got.Fingerprint == was.Fingerprint {
			t.Errorf("other %s: got ID %x and fingerprint %x, want ID %x and a fingerprint other than %x",
				name, got.ID, got.Fingerprint, was.ID, was.Fingerprint)
		}
	}

	// The order of the tags and their repetition do not matter.
	tags := []entry.ETag{{Lineage: 1, Sequence: 2}, {Lineage: 1, Sequence: 3}, {Lineage: 0, Sequence: 9}}
	one := base()
	two := base()
	one.Condition.IfMatch = tags
	two.Condition.IfMatch = []entry.ETag{tags[2], tags[1], tags[0], tags[1]}
	if a, b := newIdempotency("", "name", &one), newIdempotency("", "name", &two); *a != *b {
		t.Errorf("same tags in another order: got %v and %v, want the same", a, b)
	}

	retried := base()
	other := base()
	other.Key = []byte("l")
	if got := newIdempotency("", "name", &retried); *got != *was {
		t.Errorf("same request: got %v, want %v", got, was)
	}

	if newIdempotency("reader", "name", &first).ID == was.ID {
		t.Errorf("another caller: got ID %x again, want another", was.ID)
	}
	if newIdempotency("", "name", &other).ID == was.ID {
		t.Errorf("another key: got ID %x again, want another", was.ID)
	}
	if newIdempotency("", "another", &retried).ID == was.ID {
		t.Errorf("another Idempotency-Key: got ID %x again, want another", was.ID)
	}
}

// An Idempotency-Key of a transaction belongs to the hash tag of its keys, even if two tags are in one
// partition.
func TestIdempotencyOfTransaction(t *testing.T) {
	t.Parallel()
	idempotency := func(key string) *entry.Idempotency {
		tx := &transaction.Transaction{Then: []transaction.Op{{Action: transaction.Delete, Key: []byte(key)}}}
		op := replica.NewOperation(replica.Transact, tx)
		return newIdempotency("", "name", &op)
	}

	a := idempotency("{user-1}a")
	if b := idempotency("{user-1}b"); b.ID != a.ID || b.Fingerprint == a.Fingerprint {
		t.Errorf("another key with the same tag: got %v and %v, want the same ID and another fingerprint", a, b)
	}
	if b := idempotency("{user-2}a"); b.ID == a.ID {
		t.Errorf("another tag: got %v twice, want another ID", a)
	}
}

func TestTTLAndIdempotencyKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n1")
		n := serve(t, f, Limits{})

		n.do("PUT", "/v1/kv/a?ttl=1m30s", "v", "Idempotency-Key", "name").want(t, 201, "")
		n.do("PUT", "/v1/kv/a", "v").want(t, 200, "")
		f.mu.Lock()
		with := f.sent[0]
		without := f.sent[1]
		f.mu.Unlock()

		if with.TTL != 90*time.Second {
			t.Errorf("with ttl: sent TTL %v, want 1m30s", with.TTL)
		}
		if with.Idempotency == nil {
			t.Error("with Idempotency-Key: sent no idempotency, want one")
		}
		if without.TTL != 0 {
			t.Errorf("without ttl: sent TTL %v, want 0", without.TTL)
		}
		if without.Idempotency != nil {
			t.Errorf("without Idempotency-Key: sent idempotency %v, want none", without.Idempotency)
		}

		for outcome, want := range map[replica.Outcome]struct {
			status int
			code   string
			retry  string
		}{
			replica.InProgress: {http.StatusConflict, "in-progress", "1"},
			replica.KeyReused:  {http.StatusUnprocessableEntity, "idempotency-key-reused", ""},
		} {
			f.send = func(_ partition.NodeID, op replica.Operation, done func(replica.Response, routing.Delivery)) {
				done(replica.Response{Outcome: outcome, Partition: op.Partition, Epoch: op.Epoch}, routing.Replied)
			}
			r := n.do("PUT", "/v1/kv/a", "v", "Idempotency-Key", "name").want(t, want.status, want.code)
			if got := r.Header.Get("Retry-After"); got != want.retry {
				t.Errorf("%s: got Retry-After %q, want %q", want.code, got, want.retry)
			}
		}
	})
}

func TestPatchChangesOnlyTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		n.do("PATCH", "/v1/kv/k?ttl=1h", "").want(t, 404, "key-not-found")
		first := n.do("PUT", "/v1/kv/k?ttl=1m", "v", "Content-Type", "text/plain").want(t, 201, "").Header.Get("ETag")

		for query, code := range map[string]string{
			"": "bad-ttl", "?timeout=1s": "bad-ttl", "?ttl=": "bad-ttl", "?ttl=-1s": "bad-ttl",
			"?ttl=never": "bad-ttl", "?consistency=stale&ttl=1s": "bad-consistency",
		} {
			n.do("PATCH", "/v1/kv/k"+query, "").want(t, 400, code)
		}
		n.do("PATCH", "/v1/kv/k?ttl=1h", "a body").want(t, 400, "bad-body")
		n.do("PATCH", "/v1/kv/k?ttl=1h", "", "If-Match", `"0badcafe-9"`).want(t, 412, "precondition-failed")
		if got := n.do("GET", "/v1/kv/k", "").want(t, 200, ""); got.Header.Get("ETag") != first || got.Header.Get("Holdfast-Expires-In") != "60.000" {
			t.Errorf("after rejected requests: got %v, want ETag %s and 60 s", got.Header, first)
		}

		patched := n.do("PATCH", "/v1/kv/k?ttl=1h", "", "If-Match", first).want(t, 200, "").Header.Get("ETag")
		if patched == first {
			t.Errorf("PATCH: got the old ETag %s, want a new one", patched)
		}

		got := n.do("GET", "/v1/kv/k", "").want(t, 200, "")
		if string(got.body) != "v" {
			t.Errorf("after a PATCH: got value %q, want %q", got.body, "v")
		}
		for name, want := range map[string]string{
			"ETag":                patched,
			"Holdfast-Expires-In": "3600.000",
			"Content-Type":        "text/plain",
		} {
			if value := got.Header.Get(name); value != want {
				t.Errorf("after a PATCH: got %s %q, want %q", name, value, want)
			}
		}

		n.do("PATCH", "/v1/kv/k?ttl=none", "").want(t, 200, "")
		if got := n.do("GET", "/v1/kv/k", "").want(t, 200, ""); got.Header.Get("Holdfast-Expires-In") != "" {
			t.Errorf("after ttl=none: the value expires in %s s", got.Header.Get("Holdfast-Expires-In"))
		}
	})
}

func TestFormatIsReturned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n4"), Limits{})
		for _, test := range []struct{ contentType, encoding, wantType, wantEncoding string }{
			{"", "", "application/octet-stream", ""},
			{"text/html; charset=utf-8", "", "text/html; charset=utf-8", ""},
			{"", "br", "application/octet-stream", "br"},
			{"application/json", "identity", "application/json", ""},
			{strings.Repeat("x", 255), strings.Repeat("y", 255), strings.Repeat("x", 255), strings.Repeat("y", 255)},
		} {
			var headers []string
			if test.contentType != "" {
				headers = append(headers, "Content-Type", test.contentType)
			}
			if test.encoding != "" {
				headers = append(headers, "Content-Encoding", test.encoding)
			}
			n.do("PUT", "/v1/kv/k", "the bytes", headers...)

			for _, method := range []string{"GET", "HEAD"} {
				r := n.do(method, "/v1/kv/k", "", "Accept-Encoding", "identity").want(t, 200, "")
				for name, want := range map[string]string{
					"Content-Type":              test.wantType,
					"Content-Encoding":          test.wantEncoding,
					"Holdfast-Content-Encoding": test.wantEncoding,
				} {
					if got := r.Header.Get(name); got != want {
						t.Errorf("%s after a PUT with %q: got %s %q, want %q", method, headers, name, got, want)
					}
				}
			}
		}
	})
}

func TestDisableKeepAlives(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n1"), Limits{})
		if n.do("PUT", "/v1/kv/a", "v").want(t, 201, "").Close {
			t.Error("before DisableKeepAlives: the response closes the connection")
		}
		n.gateway.DisableKeepAlives()
		if !n.do("GET", "/v1/kv/a", "").want(t, 200, "").Close {
			t.Error("after DisableKeepAlives: the response does not close the connection")
		}
	})
}
