package admin

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/holdfast-io/holdfast/coordinator/core/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// idleRebalancer has planned nothing.
type idleRebalancer struct{ Rebalancer }

func (idleRebalancer) PlanState() *rebalance.PlanState { return &rebalance.PlanState{} }

// A plan is expensive for a large map, so each one is used for a second.
func TestPlanIsCached(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := NewServer(ServerConfig{Scope: lifecycle.New(nil, nil), FSM: fsm.New(nil, nil), Rebalancer: idleRebalancer{}, Commands: &Commands{}})
		c.responses.plan.Get(planKey{forMap: weak.Make(c.FSM.Map())}, func() []byte { return []byte(`"first"`) })
		isFirst := func() bool {
			w := httptest.NewRecorder()
			c.getPlan(w, httptest.NewRequest(http.MethodGet, "/v1/plan", http.NoBody))
			return strings.Contains(w.Body.String(), "first")
		}

		<-time.After(time.Second - 1)
		if !isFirst() {
			t.Error("a second plan was computed within a second")
		}

		<-time.After(1)
		if isFirst() {
			t.Error("after a second: got the first plan, want another one")
		}
	})
}

func TestOpenAPIDocumentMatchesTypes(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]any{
		"ActiveMove":           mapjson.Move{},
		"AdminResult":          adminjson.Result{},
		"Cluster":              mapjson.Cluster{},
		"Configuration":        partition.Configuration{},
		"Coordinator":          mapjson.Coordinator{},
		"ForeignNode":          mapjson.ForeignNode{},
		"Key":                  mapjson.Key{},
		"Location":             mapjson.Location{},
		"MapRecovery":          adminjson.MapRecovery{},
		"Move":                 partition.Move{},
		"Moves":                mapjson.Moves{},
		"Node":                 mapjson.Node{},
		"Nodes":                mapjson.Nodes{},
		"Override":             state.Override{},
		"Owner":                ownerJSON{},
		"Partition":            mapjson.Partition{},
		"PartitionRecovery":    adminjson.PartitionRecovery{},
		"Partitions":           mapjson.Partitions{},
		"Plan":                 mapjson.Plan{},
		"Unplaced":             partition.Unplaced{},
		"Progress":             mapjson.Progress{},
		"RebalanceChange":      partition.RebalanceChange{},
		"RebalanceSettings":    partition.RebalanceSettings{},
		"RecoveredPartition":   adminjson.MapRecoveryPartition{},
		"Replica":              partition.Replica{},
		"Revocation":           adminjson.Revocation{},
		"Settings":             partition.Settings{},
		"SettingsChange":       partition.SettingsChange{},
		"SettingsProgress":     mapjson.Settings{},
		"UnsettledIncarnation": state.UnsettledIncarnation{},
	} {
		openapitest.CheckSchema(t, name, value)
	}
}
