package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

const restoredMapJSON = `{"frozen":true,"reports_revision":77,"version":50,"reported":["n1","n2"],"missing":[%s],
"waiting":["n2"],"lost":[],"frozen_partitions":[3],
	"partitions":[{"id":3,"epoch":5,"adopted":9,"primary":"n2","replicas":["n1","n2"],"learners":[],"eligible":[],"may_lose":"%s"}],"done":%v}`

// newRestoredCoordinator starts a coordinator with an old partition map. requests returns the bodies of
// the requests for holdfast recover map.
func newRestoredCoordinator(t *testing.T, missing, mayLose string) (url string, requests func() string) {
	t.Helper()
	var got []string
	server := memnet.NewHTTPServer(nil)
	t.Cleanup(server.Close)
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Holdfast-Coordinator", "c1")
		w.Header().Set("Holdfast-Operation-Id", r.Header.Get("Holdfast-Operation-Id"))
		switch r.URL.Path {
		case "/v1/cluster":
			fmt.Fprintf(w, clusterJSON, "c1", strings.TrimPrefix(server.URL, "http://"), "leader")
		case "/v1/recover-map":
			b, _ := io.ReadAll(r.Body)
			if r.Method == http.MethodPost {
				got = append(got, string(b))
			}
			fmt.Fprintf(w, restoredMapJSON, missing, mayLose, strings.Contains(string(b), "confirm"))
		}
	})

	return server.URL, func() string { return strings.Join(got, "\n") }
}

func TestRecoverMapAsksForConfirmation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		url, requests := newRestoredCoordinator(t, "", "the last writes")

		code, out, _ := execute(t, "", "recover", "map", "--dry-run", "--server", url)
		if code != 0 {
			t.Errorf("--dry-run: got exit code %d, want 0: %s", code, out)
		}
		for _, want := range []string{
			"Nodes newer than the map:",
			"epoch 5 in the map, 9 on the nodes; new primary n2, in sync n1, n2",
			"possible data loss: the last writes",
		} {
			if !strings.Contains(out, want) {
				t.Errorf("--dry-run: got %q, want %q in it", out, want)
			}
		}

		if code, _, errOut := execute(t, "no\n", "recover", "map", "--server", url); code != exitNotApplied ||
			!strings.Contains(errOut, "possible data loss: the last writes") {
			t.Errorf("got exit code %d: %s", code, errOut)
		}

		if code, out, errOut := execute(t, "yes\n", "recover", "map", "--lost", "n7", "--lost", "n8", "--server", url); code != 0 ||
			!strings.Contains(out, "recovered") {
			t.Errorf("got exit code %d: %s%s", code, out, errOut)
		}

		want := strings.Join([]string{`{}`, `{}`, `{"lost":["n7","n8"]}`, `{"reports_revision":77,"lost":["n7","n8"],"confirm":true}`}, "\n")
		if got := requests(); got != want {
			t.Errorf("got requests\n%s\nwant\n%s", got, want)
		}
	})
}

func TestRecoverMapNamesWhatItDoesNotRecover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		url, _ := newRestoredCoordinator(t, "", "")
		code, _, errOut := execute(t, "", "recover", "map", "--yes", "--json", "--server", url)
		for _, want := range []string{"weights", "drains", "hold of the cluster version", "revocations"} {
			if code != exitOK || !strings.Contains(errOut, want) {
				t.Errorf("got exit code %d and %q, want %q in it", code, errOut, want)
			}
		}
	})
}

func TestRecoverMapNeedsAllReports(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		url, requests := newRestoredCoordinator(t, `"n3"`, "")
		code, _, errOut := execute(t, "yes\n", "recover", "map", "--server", url)
		if code != exitPrecondition {
			t.Errorf("got exit code %d, want %d: %s", code, exitPrecondition, errOut)
		}
		for _, want := range []string{"n3", "--lost"} {
			if !strings.Contains(errOut, want) {
				t.Errorf("got %q, want %q in it", errOut, want)
			}
		}

		code, out, _ := execute(t, "", "recover", "map", "--dry-run", "--json", "--server", url)
		if code != exitPrecondition || !strings.Contains(out, `"n3"`) {
			t.Errorf("--dry-run --json: got exit code %d: %s", code, out)
		}
		if strings.Contains(requests(), "confirm") {
			t.Errorf("got a confirmed request, want none: %s", requests())
		}
	})
}
