package main

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
)

// The table shows what servers with the library have registered.
func TestNodesShowsMetadata(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := newFakeNode(t, map[string]string{
			"GET /v1/partitions": `{"partitions":[]}`,
			"GET /v1/nodes": `{"nodes":[{"id":"n1","state":"live","weight":1,"services":{"kv":"h:80"},"metadata":{"b":"2\u001b[2J","a":"1"}},
			{"id":"n2","state":"live","weight":1,"http_addr":"h:81"}]}`,
		}, 200)

		code, out, errOut := execute(t, "", "nodes", "--server", server)
		want := []string{
			"NODE STATE MEMBERSHIP ZONE MACHINE WEIGHT PRIMARIES IN SYNC LEARNERS ADDRESS METADATA",
			`n1 live active - - 1 0 0 0 kv=h:80 a=1 b="2\x1b[2J"`,
			"n2 live active - - 1 0 0 0 h:81 -",
		}
		lines := strings.Split(strings.TrimSpace(out), "\n")
		for i := range lines {
			lines[i] = strings.Join(strings.Fields(lines[i]), " ")
		}
		if got := strings.Join(lines, "\n"); code != exitOK || got != strings.Join(want, "\n") {
			t.Errorf("got exit code %d and\n%s\n%s\nwant\n%s", code, got, errOut, strings.Join(want, "\n"))
		}
	})
}

func TestPartitionsAndLocatePrintReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := newFakeNode(t, map[string]string{
			"GET /v1/partitions": fmt.Sprintf(partitionsJSON, "", `"n1","n2"`),
			"GET /v1/locate/a/b": `{"key":"a/b","partition":1,"epoch":3,"primary":"","replicas":["n1","n2"]}`,
		}, 200)

		if code, out, _ := execute(t, "", "partitions", "--server", server); code != 0 ||
			!strings.Contains(out, "partition-1  3      -        n1 n2     n3        -") {
			t.Errorf("got exit code %d:\n%s", code, out)
		}

		if code, out, _ := execute(t, "", "partitions", "--partition", "1", "--json", "--server", server); code != 0 || strings.Contains(out, `"id": 0`) {
			t.Errorf("got exit code %d:\n%s", code, out)
		}
		if code, _, _ := execute(t, "", "partitions", "--partition", "2", "--server", server); code != exitFailure {
			t.Errorf("partition that does not exist: got exit code %d, want %d", code, exitFailure)
		}

		if code, out, _ := execute(t, "", "locate", "a/b", "--server", server); code != 0 ||
			!strings.Contains(out, `"a/b" is in partition-1: primary none, in sync n1 n2, epoch 3`) {
			t.Errorf("got exit code %d: %s", code, out)
		}
	})
}

func TestPlanSaysBalancedOnlyIfItIs(t *testing.T) {
	t.Parallel()
	for plan, want := range map[string]string{
		`{}`:                "Nothing to move: the cluster is balanced.\n",
		`{"in_progress":2}`: "No further move is planned, 2 in progress.\n",
		`{"obstacles":["n5 has a full disk"],"unplaced":[{"partition":3,"bytes":2048,"reason":"why"}]}`: "partition-3 needs 2.0 KiB " +
			"and fits on no other node (why)\n" +
			"n5 has a full disk\nNothing can move now, and the cluster is not balanced.\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			leader := newFakeNode(t, map[string]string{"GET /v1/plan": plan}, 200)
			cluster := fmt.Sprintf(`{"leader":"c1","coordinators":[{"id":"c1","http_addr":%q}]}`, strings.TrimPrefix(leader, "http://"))
			server := newFakeNode(t, map[string]string{"GET /v1/cluster": cluster}, 200)
			if _, got, errOut := execute(t, "", "moves", "plan", "--server", server); got != want {
				t.Errorf("got %q and %q, want %q", got, errOut, want)
			}
		})
	}
}
