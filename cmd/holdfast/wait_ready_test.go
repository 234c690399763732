package main

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestWaitReadyWaitsForState(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int64
		server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Holdfast-Node", "n1")
			if r.URL.Path != "/syncz" || asked.Add(1) < 3 {
				w.WriteHeader(http.StatusServiceUnavailable)
				io.WriteString(w, `{"code":"not-in-sync","detail":"2 partitions of this node are not in sync"}`)
			}
		}))
		defer server.Close()

		code, out, errOut := execute(t, "", "wait-ready", "--server", server.URL)
		if code != exitOK {
			t.Errorf("got exit code %d, want 0: %s", code, errOut)
		}
		if got := asked.Load(); got != 3 {
			t.Errorf("got %d requests, want 3", got)
		}
		if want := "the replicas are up to date"; !strings.Contains(out, want) {
			t.Errorf("got %q, want %q in it", out, want)
		}

		asked.Store(-1000)
		if code, _, errOut := execute(t, "", "wait-ready", "--timeout", "300ms", "--server", server.URL); code != exitNotApplied ||
			!strings.Contains(errOut, "not in sync") {
			t.Errorf("timeout: got exit code %d, want %d: %s", code, exitNotApplied, errOut)
		}

		if code, _, errOut := execute(t, "", "wait-ready", "--server", newFakeNode(t, nil, http.StatusOK)); code != exitUsage ||
			!strings.Contains(errOut, "--for ready") {
			t.Errorf("coordinator: got exit code %d, want %d: %s", code, exitUsage, errOut)
		}

		for state, path := range map[string]string{"startup": "/startupz", "ready": "/readyz"} {
			server := newFakeNode(t, map[string]string{"GET " + path: "ok"}, http.StatusOK)
			if code, _, errOut := execute(t, "", "wait-ready", "--for", state, "--server", server); code != exitOK {
				t.Errorf("--for %s: got exit code %d, want 0: %s", state, code, errOut)
			}
		}
	})
}
