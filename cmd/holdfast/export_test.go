package main

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestExportChecksSpaceFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := newFakeNode(t, map[string]string{
			"GET /v1/nodes":       `{"nodes":[{"id":"n4"}]}`,
			"GET /v1/cluster":     `{}`,
			"GET /v1/rbac-policy": `{}`,
			"GET /v1/load":        `{"bytes":[null,1152921504606846976]}`,
		}, http.StatusOK)

		code, out, errOut := execute(t, "", "export", "--server", server)
		if code != exitUsage || out != exportFailed+"\n" {
			t.Errorf("got exit code %d and the output %q, want %d and %s", code, out, exitUsage, exportFailed)
		}
		for _, want := range []string{"the keys have 1048576 TiB", "set TMPDIR", "--snapshot=false"} {
			if !strings.Contains(errOut, want) {
				t.Errorf("got %q, want %q in it", errOut, want)
			}
		}
	})
}

func TestFailedSnapshotNamesTheList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Holdfast-Node", "n1")
			if r.Method == http.MethodPost { // every step of the capture fails
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			io.WriteString(w, `{"nodes":[{"id":"n1"}],"settings":{"partitions":1}}`)
		}))
		defer server.Close()

		code, _, errOut := execute(t, "", "export", "--server", server.URL)
		if code != exitNotApplied || !strings.Contains(errOut, "--snapshot=false") {
			t.Errorf("got exit code %d and %q, want %d and the way out", code, errOut, exitNotApplied)
		}
	})
}
