package gateway

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestPanicIsLoggedAndReleasesMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n4")
		f.send = func(partition.NodeID, replica.Operation, func(replica.Response, routing.Delivery)) {
			panic("test panic")
		}
		var log bytes.Buffer
		f.log = slog.New(slog.NewTextHandler(&log, nil))
		n := serve(t, f, Limits{})

		for _, size := range []int{1, 100 << 10} {
			c := n.dial(t)
			body := strings.Repeat("x", size)
			if _, err := c.Write([]byte("PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: " + formatLength(size) + "\r\n\r\n" + body)); err != nil {
				t.Fatal(err)
			}
			if n, err := c.Read(make([]byte, 1)); n > 0 || err == nil {
				t.Error("got a response after the handler panicked")
			}
		}

		waittest.Within(t, soon, "the memory is released", n.isMemoryFree)
		if err := n.gateway.Close(); err != nil { // the log is complete after Close
			t.Error(err)
		}

		f.mu.Lock()
		defer f.mu.Unlock()
		if len(f.openRequests) > 0 {
			t.Errorf("%d request IDs are open, want 0", len(f.openRequests))
		}
		if text := log.String(); strings.Count(text, "level=ERROR") != 2 || !strings.Contains(text, "test panic") {
			t.Errorf("got log %s, want two errors with the panic", text)
		}
	})
}
