package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// fakeStorage counts commands.
type fakeStorage struct {
	compactions, emptied atomic.Int64
	err                  error
}

func (d *fakeStorage) Disk() (own, used, total int64) { return 20, 30, 100 }

func (d *fakeStorage) ReplicaSizes() []status.ReplicaSize {
	return []status.ReplicaSize{{Partition: 3, Keys: 2, Bytes: 20}}
}

func (d *fakeStorage) DatabaseBytes() *database.Sizes { return nil }

func (d *fakeStorage) LargeCollections() status.LargeCollections {
	return status.LargeCollections{{Key: mapjson.Key{Text: "a/large"}, Partition: 3, Bytes: 600_000}}
}

func (d *fakeStorage) Compact() CompactionStatus {
	return CompactionStatus{Number: uint64(d.compactions.Add(1)), Running: true}
}

func (d *fakeStorage) CompactionStatus() CompactionStatus {
	return CompactionStatus{Number: uint64(d.compactions.Load())}
}

func (d *fakeStorage) PreservedReplicas() int { return 0 }

func (d *fakeStorage) SyncTime() (time.Duration, bool) { return 200 * time.Microsecond, true }

func (d *fakeStorage) QuarantinedFiles() ([]QuarantinedFile, error) {
	return []QuarantinedFile{{Partition: 3, Bytes: 5}, {Partition: 4, Bytes: 6}}, d.err
}

func (d *fakeStorage) EmptyQuarantine() ([]QuarantinedFile, error) {
	d.emptied.Add(1)
	return nil, d.err
}

func TestStorageAdminRoutes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})

		var c CompactionStatus
		for _, want := range []struct {
			method  string
			number  uint64
			running bool
		}{{"GET", 0, false}, {"POST", 1, true}, {"GET", 1, false}} {
			r := n.do(want.method, "/v1/compact", "").want(t, 200, "")
			if err := json.Unmarshal(r.body, &c); err != nil {
				t.Fatalf("%s /v1/compact: %v in %s", want.method, err, r.body)
			}
			if c.Number != want.number {
				t.Errorf("%s /v1/compact: got number %d, want %d", want.method, c.Number, want.number)
			}
			if c.Running != want.running {
				t.Errorf("%s /v1/compact: got running %t, want %t", want.method, c.Running, want.running)
			}
		}

		var q quarantineResponse
		r := n.do("GET", "/v1/quarantine", "").want(t, 200, "")
		if err := json.Unmarshal(r.body, &q); err != nil {
			t.Fatalf("GET /v1/quarantine: %v in %s", err, r.body)
		}
		if len(q.Files) != 2 {
			t.Errorf("GET /v1/quarantine: got %d files, want 2", len(q.Files))
		}
		if q.Bytes != 11 {
			t.Errorf("GET /v1/quarantine: got %d bytes, want 11", q.Bytes)
		}

		r = n.do("POST", "/v1/quarantine/empty", "").want(t, 200, "")
		if want := "{\"files\":[],\"bytes\":0}\n"; string(r.body) != want {
			t.Errorf("POST /v1/quarantine/empty: got %s, want %s", r.body, want)
		}

		n.do("POST", "/v1/quarantine/empty", "", "Origin", "http://evil.example").want(t, 403, "cross-origin")
	})
}

func TestStorageAdminRequiresLocalCaller(t *testing.T) {
	t.Parallel()
	d := &fakeStorage{err: errors.New("test error")}
	g, err := newGateway(testOptions{Backend: newFakeBackend("n2"), StorageAdmin: d})
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		from, to, header string
		want             int
	}{
		{"127.0.0.1:9", "", "", 200},
		{"[::1]:9", "", "", 200},
		{"[::ffff:127.0.0.1]:9", "", "", 200},
		{"10.0.0.5:9", "10.0.0.5:7070", "", 200},
		{"[fe80::1%eth0]:9", "[fe80::1%eth0]:7070", "", 200},
		{"10.0.0.6:9", "10.0.0.5:7070", "", 403},
		{"10.0.0.6:9", "", "", 403},
		{"", "", "", 403},
		{"127.0.0.1:9", "", "X-Forwarded-For", 403},
		{"127.0.0.1:9", "", "Forwarded", 403},
		{"127.0.0.1:9", "", "Via", 403},
	} {
		for _, path := range []string{"/v1/compact", "/v1/quarantine/empty"} {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://127.0.0.1"+path, http.NoBody)
			r.RemoteAddr = c.from
			if c.header != "" {
				r.Header.Set(c.header, "10.0.0.6")
			}
			if c.to != "" {
				to, err := net.ResolveTCPAddr("tcp", c.to)
				if err != nil {
					t.Fatal(err)
				}
				r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, net.Addr(to)))
			}

			want := c.want
			if path != "/v1/compact" && want == 200 {
				want = 500 // d.err causes this status
			}

			before := d.compactions.Load() + d.emptied.Load()
			w := httptest.NewRecorder()
			g.serveDirectly(w, r)
			if done := d.compactions.Load() + d.emptied.Load() - before; w.Code != want || done != 0 == (want == 403) {
				t.Errorf("%s from %q to %q with header %q: got %d, executed %d times; want %d", path, c.from, c.to, c.header, w.Code, done, want)
			}
		}
	}
}
