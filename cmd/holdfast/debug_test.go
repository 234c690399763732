package main

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// Of 100 nodes, 40 never respond, and one stops while it is asked. All of them together cost one timeout.
func TestStuckProcessesDelayDebugOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var addrs, nodes []string
		var views atomic.Int32
		for i := range 100 {
			addrs = append(addrs, memnet.FreeHTTPAddr())
			nodes = append(nodes, fmt.Sprintf(`{"id":"n%d","http_addr":%q}`, i, addrs[i]))
		}
		for i, addr := range addrs {
			defer memnet.NewHTTPServerAt(addr, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Holdfast-Node", fmt.Sprint("n", i))
				switch {
				case i < 40, i == 40 && r.URL.Path != "/v1/cluster":
					memnet.Hang(w, r)
				case r.URL.Path == "/v1/status":
					views.Add(1)
					fmt.Fprint(w, "{}")
				case r.URL.Path == "/v1/events":
					fmt.Fprint(w, "{}")
				case r.URL.Path == "/v1/nodes":
					fmt.Fprintf(w, `{"nodes":[%s]}`, strings.Join(nodes, ","))
				}
			})).Close()
		}

		file := filepath.Join(t.TempDir(), "debug.zip")
		began := time.Now()
		code, out, errOut := execute(t, "", "debug", file, "--server", addrs[0], "--server", addrs[99], "--timeout", "5s")
		if code != exitOK {
			t.Errorf("got exit code %d, want 0: %s%s", code, out, errOut)
		}
		if took := time.Since(began); took != 5*time.Second {
			t.Errorf("the command took %v, want one timeout of 5s", took)
		}
		for _, want := range []string{"files of 60 processes", "Missing: node-n39: ", "Missing: node-n40/"} {
			if !strings.Contains(out, want) {
				t.Errorf("got %q, want %q in it", out, want)
			}
		}
		if got := views.Load(); got > maxNodeViews {
			t.Errorf("got %d requests for the status, want at most %d", got, maxNodeViews)
		}

		archive, err := zip.OpenReader(file)
		if err != nil {
			t.Fatal(err)
		}
		defer archive.Close()
		if _, err := archive.Open("node-n77/cpu.pprof"); err != nil {
			t.Error(err)
		}

		if code, _, _ := execute(t, "", "debug", file, "--server", addrs[99]); code != exitUsage {
			t.Errorf("the file exists: got exit code %d, want %d", code, exitUsage)
		}

		_, out, errOut = execute(t, "", "debug", "-", "--server", addrs[99])
		if _, err := zip.NewReader(strings.NewReader(out), int64(len(out))); err != nil {
			t.Errorf("the archive on standard output: %v %s", err, errOut)
		}
	})
}

func TestDebugArchiveHasNoKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := newFakeNode(t, map[string]string{
			"GET /v1/cluster": `{}`,
			"GET /v1/events":  `{"events":[{"text":"kept","prefix":"secret"},{"prefix_base64":"secretAA"}]}`,
			"GET /v1/status":  `{"findings":[{"code":"large-collections","title":"kept","detail":"The key secret"}]}`,
		}, http.StatusOK)
		_, out, errOut := execute(t, "", "debug", "-", "--server", server)
		archive, err := zip.NewReader(strings.NewReader(out), int64(len(out)))
		if err != nil {
			t.Fatal(err, errOut)
		}

		for _, name := range []string{"node-n4/events.json", "node-n4/status.json"} {
			text, err := fs.ReadFile(archive, name)
			if err != nil || strings.Contains(string(text), "secret") || !strings.Contains(string(text), "kept") {
				t.Errorf("%s: got %s, %v; want everything but the keys", name, text, err)
			}
		}
	})
}

func TestDebugWithoutResponseLeavesNoFile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "debug.zip")
	code, _, errOut := execute(t, "", "debug", file, "--server", memnet.FreeHTTPAddr())
	if _, err := os.Stat(file); code != exitNotApplied || !os.IsNotExist(err) {
		t.Errorf("got exit code %d, %s and %v, want %d and no file", code, errOut, err, exitNotApplied)
	}
}
