package cluster_test

import (
	"encoding/json"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// The servers of the library have no /v1/report. Any coordinator describes their cluster.
func TestCoordinatorsDescribeClusterOfLibrary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 4, ReplicationFactor: 3, MinInSync: 2}
		g.Application = "shop"
		g.Start()

		waitForFindings := func(codes ...string) {
			t.Helper()
			codes = append(codes, "insecure") // the addresses in memory are not those of the loopback interface
			for _, id := range g.IDs {
				coordinatortest.Eventually(t, id+" to report the findings", func() bool {
					r, err := memnet.NewHTTPClient().Get("http://" + g.Coordinator(id).HTTPAddr() + "/v1/status?fresh=true")
					if err != nil {
						t.Fatal(err)
					}
					defer r.Body.Close()
					var s status.Status
					if err := json.NewDecoder(r.Body).Decode(&s); err != nil {
						t.Fatal(err)
					}
					t.Logf("%s: %+v", id, s.Findings)
					return s.PlannedMoves != nil && slices.EqualFunc(s.Findings, codes, func(f status.Finding, code string) bool { return f.Code == code })
				})
			}
		}

		join(t, config(g, 1))
		waitForFindings("not-placed")

		join(t, config(g, 2))
		third := join(t, config(g, 3))
		waitForFindings()

		if err := third.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		waitForFindings("node-down")
	})
}
