package coordinator_test

import (
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// The plan shows no moves that the rebalancer would not begin: none to a slow node, and none to a node
// whose copies are stuck. Followers show the same.
func TestPlanAvoidsSlowAndStuckNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 64, ReplicationFactor: 1, ExpectNodes: 1}
		g.Start()
		leader := g.Leader()
		coordinatortest.WaitPlaced(t, join(t, g, 1, 1))

		pause := func(paused string) {
			t.Helper()
			if r := sendCommand(t, leader, "", "/v1/rebalance", `{"paused":`+paused+`}`); r.status != http.StatusOK {
				t.Fatalf("paused %s: got %+v", paused, r)
			}
		}
		wantPlan := func(what string, want bool) {
			t.Helper()
			for _, id := range g.IDs {
				coordinatortest.Eventually(t, id+" to plan "+what, func() bool {
					var plan mapjson.Plan
					request(t, g.Coordinator(id), http.MethodGet, "/v1/plan", "", &plan)
					return want == slices.ContainsFunc(plan.Moves, func(v partition.Move) bool { return v.To == "n2" })
				})
			}
		}

		pause("true")
		var isSlow atomic.Bool
		n2 := nodeConfig(g, 2, numbered(1), numbered(0)) // it never copies anything
		var joined atomic.Pointer[cluster.Client]
		n2.Report = func() (r cluster.Report) {
			if c := joined.Load(); c != nil {
				r.MapVersion = c.Map().Version
				r.MapHistory = c.Map().Stamp().History
			}
			if isSlow.Load() {
				r.SlowNodes = []partition.NodeID{"n2"}
			}
			return r
		}
		joined.Store(mustJoin(t, n2))
		wantPlan("moves to the new node", true)

		isSlow.Store(true)
		wantPlan("no move to the slow node", false)
		isSlow.Store(false)
		wantPlan("moves to the node that is quick again", true)

		pause("false")
		coordinatortest.Eventually(t, "the first moves", func() bool { return len(leader.Map().Moves) > 0 })
		<-time.After(2 * time.Second) // a plan is cached for a second
		wantPlan("further moves while the first ones run", true)
		<-time.After(time.Minute) // longer than stuckAfter, shorter than cancelAfter
		wantPlan("no move to the stuck node", false)
	})
}
