package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

const (
	clusterJSON = `{"id":"abc","application":"holdfast","map_version":7,"leader":"%s",
		"coordinators":[{"id":"c1","state":"leader","http_addr":%q},{"id":"c2","state":"%s"}],
		"settings":{"partitions":2,"replication_factor":3,"min_in_sync":2,"expect_nodes":3}}`
	partitionsJSON = `{"version":7,"partitions":[{"id":0,"epoch":1,"primary":"n1","replicas":["n1","n2","n3"],"learners":[],"eligible":[]},
		{"id":1,"epoch":3,"primary":"%s","replicas":[%s],"learners":["n3"],"eligible":[]}]}`
)

func TestStatusPrintsTheServersWords(t *testing.T) {
	t.Parallel()
	const head = `Cluster abc, application holdfast, cluster version 0, map version 7

Coordinators  c1 (leader), c2 (lagging)
Nodes         n1 is live in zone z at h:70: primary of 1 partition, 2 replicas in sync
              n2 is live, drained, at kv=h:80: primary of 0 partitions, 0 replicas in sync; role="two words" version=1.2
Partitions    2 with 3 replicas each; a write needs 2 in sync
Backups       no schedule

`

	for name, c := range map[string]struct {
		verdict, want string
		code          int
	}{
		"healthy": {`"summary":"Healthy."`, "Healthy.\n", exitOK},
		"note":    {`"summary":"Healthy.","findings":[{"severity":"info","title":"T.","todo":"Do."}]`, "Healthy.\n\nNote: T.\n  To do: Do.\n", exitOK},
		"warning": {`"findings":[{"severity":"warning","title":"T.","detail":"D.","todo":"Do.","wait":"W.","risk":"R.","runbook":"B"}]`,
			"Warning: T.\n  D.\n  To do: Do.\n  If you wait: W.\n  Risk: R.\n  Runbook: B\n", exitDegraded},
		"control characters of a rejected process": {`"findings":[{"severity":"critical","title":"\u001b[2J"}]`, `Critical: "\x1b[2J"` + "\n", exitDegraded},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server := newFakeNode(t, map[string]string{"GET /v1/status": fmt.Sprintf(`{"cluster":%s,"served":{"partitions":2},%s,"nodes":[
					{"id":"n1","state":"live","zone":"z","http_addr":"h:70","primaries":1,"replicas":2},
					{"id":"n2","state":"live","membership":"draining","services":{"kv":"h:80"},"metadata":{"version":"1.2","role":"two words"}}]}`,
					fmt.Sprintf(clusterJSON, "c1", "", "lagging"), c.verdict)}, http.StatusOK)

				code, out, errOut := execute(t, "", "status", "--server", server)
				if code != c.code {
					t.Errorf("got exit code %d, want %d", code, c.code)
				}
				if out != head+c.want {
					t.Errorf("got\n%s\nwant\n%s", out, head+c.want)
				}
				if errOut != "" {
					t.Errorf("got %q on standard error, want nothing", errOut)
				}

				var got status.Status
				code, out, _ = execute(t, "", "status", "--json", "--server", server)
				if code != c.code {
					t.Errorf("--json: got exit code %d, want %d", code, c.code)
				}
				if err := json.Unmarshal([]byte(out), &got); err != nil {
					t.Fatalf("--json: got %q, want JSON: %v", out, err)
				}
				if len(got.Nodes) != 2 {
					t.Errorf("--json: got %d nodes, want 2: %s", len(got.Nodes), out)
				}
			})
		})
	}
}

func TestStatusWithoutServer(t *testing.T) {
	t.Parallel()
	if code, _, errOut := execute(t, "", "status", "--server", memnet.FreeHTTPAddr()); code != exitNotApplied ||
		!strings.Contains(errOut, "connection refused") {
		t.Errorf("got exit code %d, want %d: %s", code, exitNotApplied, errOut)
	}
}
