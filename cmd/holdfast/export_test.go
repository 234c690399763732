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

func TestExportOfPrefixIsOneSnapshotOrWarns(t *testing.T) {
	t.Parallel()
	const (
		snapshot = "limit=10000&prefix=k&values=true"
		perKey   = "consistency=per_key&" + snapshot
		first    = `{"key":"k1","value":"1"}`
		second   = `{"key":"k2","value":"2"}`
		both     = `{"items":[` + first + "," + second + "]"
	)
	for name, test := range map[string]struct {
		flags []string
		pages map[string]string
		warns bool
	}{
		"one page": {pages: map[string]string{snapshot: both + `,"snapshot":true}`}},
		"two pages": {warns: true, pages: map[string]string{
			snapshot:             `{"items":[{"key":"k0","value":"deleted meanwhile"}],"next":"k0","snapshot":true}`,
			perKey:               `{"items":[` + first + `],"next":"k1"}`,
			"after=k1&" + perKey: `{"items":[` + second + `]}`,
		}},
		"keys that stay locked": {warns: true, pages: map[string]string{snapshot: unavailablePage, perKey: both + "}"}},
		"cluster version 5":     {warns: true, pages: map[string]string{snapshot: both + "}", perKey: both + "}"}},
		"no snapshot wanted":    {flags: []string{"--snapshot=false"}, pages: map[string]string{perKey: both + "}"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				args := append([]string{"export", "--prefix", "k", "--server", serveLists(t, test.pages)}, test.flags...)
				code, out, errOut := execute(t, "", args...)

				const want = `{"key":"k1","size":0,"value":"1"}` + "\n" + `{"key":"k2","size":0,"value":"2"}` + "\n" +
					`{"end":true}` + "\n"
				if code != exitOK || out != want {
					t.Errorf("got exit code %d and %q, want %q", code, out, want)
				}
				if warns := strings.Contains(errOut, "not a snapshot"); warns != test.warns {
					t.Errorf("got the messages %q, want a warning: %t", errOut, test.warns)
				}
			})
		})
	}
}
