package main

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// All nodes have new addresses, and only a forwarded port leads to a coordinator. The command
// asks first, and leaves out a node with two histories.
func TestAcceptAllStartsThroughForwardedPort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		starts := []string{
			waitingStart("n1", 1, "address_changed"),
			waitingStart("n2", 2, "address_changed"),
			waitingStart("n3", 3, "conflicting"),
		}
		responses := map[string]string{
			"/v1/cluster": fmt.Sprintf(clusterJSON, "c1", memnet.FreeHTTPAddr(), "follower"),
			"/v1/status":  `{"source":"c1","waiting_starts":[` + strings.Join(starts, ",") + `]}`,
		}

		var accepted []string
		server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Holdfast-Coordinator", "c1")
			w.Header().Set("Holdfast-Operation-Id", r.Header.Get("Holdfast-Operation-Id"))
			if r.Method != http.MethodPost {
				io.WriteString(w, responses[r.URL.Path])
				return
			}
			accepted = append(accepted, r.URL.Path)
			io.WriteString(w, applied.body)
		}))
		defer server.Close()

		code, _, errOut := execute(t, "no\n", "recover", "node", "--all", "--server", server.URL)
		if code != exitNotApplied {
			t.Errorf("not confirmed: got exit code %d, want %d: %s", code, exitNotApplied, errOut)
		}
		if accepted != nil {
			t.Errorf("not confirmed: accepted %v, want nothing", accepted)
		}
		if want := "must be permanently stopped"; !strings.Contains(errOut, want) {
			t.Errorf("got the prompt %q, want %q in it", errOut, want)
		}

		code, out, errOut := execute(t, "yes\n", "recover", "node", "--all", "--server", server.URL)
		if code != exitOK {
			t.Errorf("confirmed: got exit code %d, want %d: %s%s", code, exitOK, out, errOut)
		}
		if want := []string{"/v1/nodes/n1/accept-start", "/v1/nodes/n2/accept-start"}; !slices.Equal(accepted, want) {
			t.Errorf("confirmed: accepted %v, want %v", accepted, want)
		}
	})
}

func waitingStart(node string, store int, why string) string {
	return fmt.Sprintf(`{"node":%q,"store_id":"%016x","peer_addr":"10.0.0.9:7071",%q:true}`, node, store, why)
}
