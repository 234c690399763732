package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// newCompactingNode starts a node whose compaction is done at the third request for its progress.
// others are the other nodes of its cluster.
func newCompactingNode(t *testing.T, name string, commands *atomic.Int64, others ...string) string {
	t.Helper()
	var asked atomic.Int64
	var server *httptest.Server
	server = memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Holdfast-Node", name)
		switch r.Method + " " + r.URL.Path {
		case "GET /v1/nodes":
			nodes := fmt.Sprintf(`{"id":%q,"http_addr":%q}`, name, strings.TrimPrefix(server.URL, "http://"))
			for _, other := range others {
				nodes += fmt.Sprintf(`,{"id":"n9","http_addr":%q}`, strings.TrimPrefix(other, "http://"))
			}
			fmt.Fprintf(w, `{"version":1,"nodes":[%s]}`, nodes)
		case "POST /v1/compact":
			commands.Add(1)
			io.WriteString(w, `{"number":1,"running":true}`)
		case "GET /v1/compact":
			fmt.Fprintf(w, `{"number":1,"running":%t,"files":2,"candidates":3,"skipped":1,"bytes_before":3145728,"bytes_after":1048576}`, asked.Add(1) < 3)
		case "GET /v1/quarantine", "POST /v1/quarantine/empty":
			io.WriteString(w, `{"bytes":2048,"files":[{"partition":7,"bytes":2048,"path":"quarantine/00007.db","modified":"2026-01-02T03:04:05Z"}]}`)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	t.Cleanup(server.Close)

	return server.URL
}

func TestCompactWaitsForNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var commands atomic.Int64
		elsewhere := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Holdfast-Node", "n9")
			w.WriteHeader(http.StatusForbidden)
			io.WriteString(w, `{"code":"local-only","detail":"run it there"}`)
		}))
		defer elsewhere.Close()
		n1 := newCompactingNode(t, "n1", &commands, elsewhere.URL)
		n2 := newCompactingNode(t, "n2", &commands)

		code, out, errOut := execute(t, "", "compact", "--server", n1, "--server", n2)
		for _, name := range []string{"n1", "n2"} {
			if want := name + ": freed 2 MiB: compacted 2 files from 3 MiB to 1 MiB; skipped 1 file"; !strings.Contains(out, want) {
				t.Errorf("got %q, want %q in it", out, want)
			}
		}
		if code != exitOK || commands.Load() != 2 {
			t.Errorf("got exit code %d and %d requests, want 0 and 2: %s", code, commands.Load(), errOut)
		}

		code, out, errOut = execute(t, "", "compact", "--all", "--server", n1)
		if code != exitUsage {
			t.Errorf("--all: got exit code %d, want %d: %s", code, exitUsage, errOut)
		}
		if want := "n1: freed 2 MiB"; !strings.Contains(out, want) {
			t.Errorf("--all: got the output %q, want %q in it", out, want)
		}
		for _, want := range []string{elsewhere.URL, "run it there"} {
			if !strings.Contains(errOut, want) {
				t.Errorf("--all: got the error %q, want %q in it", errOut, want)
			}
		}

		if code, out, errOut = execute(t, "", "compact", "--json", "--server", n2); code != exitOK || !strings.Contains(out, `"bytes_after": 1048576`) {
			t.Errorf("--json: got exit code %d, want 0: %s%s", code, out, errOut)
		}

		if code, _, errOut = execute(t, "", "compact", "--server", memnet.FreeHTTPAddr()); code != exitNotApplied {
			t.Errorf("no node: got exit code %d, want %d: %s", code, exitNotApplied, errOut)
		}
	})
}

func TestQuarantineListsAndDeletesFiles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := newCompactingNode(t, "n1", new(atomic.Int64))
		if code, out, errOut := execute(t, "", "quarantine", "--server", server); code != exitOK ||
			!strings.Contains(out, "n1    partition-7  2 KiB  2026-01-02 03:04:05  automatic  quarantine/00007.db") {
			t.Errorf("got exit code %d: %s%s", code, out, errOut)
		}
		if code, out, errOut := execute(t, "", "quarantine", "empty", "--server", server); code != exitOK || out != "n1: deleted 1 file, 2 KiB\n" {
			t.Errorf("got exit code %d: %s%s", code, out, errOut)
		}
	})
}

func TestQuarantineEmptyCountsKeptFiles(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for remaining, want := range map[string]string{
			`{"files":[]}`: "",
			`{"bytes":2048,"files":[{"partition":7,"bytes":2048}]}`: "n4 keeps 1 file, 2 KiB",
		} {
			responses := map[string]string{"POST /v1/quarantine/empty": `{"files":[]}`, "GET /v1/quarantine": remaining}
			code, _, errOut := execute(t, "", "quarantine", "empty", "--server", newFakeNode(t, responses, http.StatusOK))
			if code != exitOK {
				t.Errorf("%s: got exit code %d, want 0: %s", remaining, code, errOut)
			}
			if !strings.Contains(errOut, want) {
				t.Errorf("%s: got %q, want %q in it", remaining, errOut, want)
			}
			if want == "" && errOut != "" {
				t.Errorf("%s: got %q, want no warning", remaining, errOut)
			}
		}
	})
}
