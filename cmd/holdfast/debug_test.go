package main

import (
	"archive/zip"
	"fmt"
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
				case r.URL.Path == "/v1/nodes":
					fmt.Fprintf(w, `{"nodes":[%s]}`, strings.Join(nodes, ","))
				}
			})).Close()
		}

		file := filepath.Join(t.TempDir(), "debug.zip")
		began := time.Now()
		code, out, errOut := execute(t, "", "debug", file, "--server", addrs[0], "--server", addrs[99], "--timeout", "5s")
		if code != exitOK || time.Since(began) != 5*time.Second ||
			!strings.Contains(out, "files of 60 processes") || !strings.Contains(out, "Missing: node-n39: ") ||
			!strings.Contains(out, "Missing: node-n40/") || views.Load() > maxNodeViews {
			t.Errorf("got exit code %d after %v and %d requests for the status: %s %s", code, time.Since(began), views.Load(), out, errOut)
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

func TestDebugWithoutResponseLeavesNoFile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "debug.zip")
	code, _, errOut := execute(t, "", "debug", file, "--server", memnet.FreeHTTPAddr())
	if _, err := os.Stat(file); code != exitNotApplied || !os.IsNotExist(err) {
		t.Errorf("got exit code %d, %s and %v, want %d and no file", code, errOut, err, exitNotApplied)
	}
}
