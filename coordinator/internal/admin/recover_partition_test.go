package admin

import (
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// recover says that it loses nothing, so it takes no replica that is known to be corrupt.
func TestRecoverPromotesNoCorruptReplica(t *testing.T) {
	t.Parallel()
	config := &partition.Configuration{Eligible: []partition.Replica{{Node: "n2"}, {Node: "n3"}}}
	intact := liveness.Health{State: liveness.Live}
	down := liveness.Health{State: liveness.Suspected}
	corrupt := liveness.Health{State: liveness.Live, CorruptReplicas: []liveness.CorruptReplica{{Mark: partition.Damaged}}}
	corruptAndDown := liveness.Health{State: liveness.Suspected, CorruptReplicas: corrupt.CorruptReplicas}

	for name, test := range map[string]struct {
		n2, n3       liveness.Health
		chosen, want partition.NodeID
		rejection    string
	}{
		"one is corrupt":            {corrupt, intact, "", "n3", ""},
		"one is down":               {down, intact, "", "n3", ""},
		"the intact one is down":    {corrupt, down, "", "", "no node is live"},
		"both are corrupt":          {corrupt, corrupt, "", "", "is corrupt on n2, n3"},
		"a restart would hide it":   {corruptAndDown, intact, "n2", "", "is corrupt on n2: choose one of n3"},
		"the operator's is corrupt": {corrupt, intact, "n2", "", "is corrupt on n2: choose one of n3"},
	} {
		health := map[partition.NodeID]liveness.Health{"n2": test.n2, "n3": test.n3}
		got, err := planSafeRecovery(config, health, test.chosen)
		if got.node != test.want {
			t.Errorf("%s: got node %q, want %q", name, got.node, test.want)
		}
		if (err == nil) != (test.rejection == "") || (err != nil && !strings.Contains(err.Error(), test.rejection)) {
			t.Errorf("%s: got %v, want rejection %q", name, err, test.rejection)
		}
	}

	if got := (candidate{live: true, eligible: true, corrupt: true}).possibleLoss(); !strings.Contains(got, "corrupt") {
		t.Errorf("recover partition --allow-data-loss may lose %q, want what is corrupt", got)
	}
}

// The best replica is not known while a node has not reported how much its replica has.
func TestUnreportedCandidates(t *testing.T) {
	t.Parallel()
	full := candidate{node: "n1", live: true, hasReported: true, storedEntries: 5}
	empty := candidate{node: "n2", live: true, hasReported: true}

	for _, test := range []struct {
		name       string
		candidates []candidate
		want       int
	}{
		{"all have reported", []candidate{full, empty}, 0},
		{"one is not live", []candidate{empty, {node: "n3", hasReported: true, storedEntries: 5}}, 1},
		{"one has not reported", []candidate{empty, {node: "n3", live: true}}, 1},
		{"none is live", []candidate{{node: "n1"}, {node: "n2"}}, 2},
		{"the best is in sync", []candidate{{node: "n1", live: true, inSync: true}, {node: "n2"}}, 0},
		{"the best is eligible", []candidate{{node: "n1", live: true, eligible: true}, {node: "n2"}}, 0},
		{"there is only one", []candidate{{node: "n1"}}, 0},
	} {
		if got := unreportedCandidates(test.candidates); len(got) != test.want {
			t.Errorf("%s: got %v, want %d candidates", test.name, got, test.want)
		}
	}
}

// divergedNode is a Detector whose node n1 has a diverged replica.
type divergedNode struct{ Detector }

func (divergedNode) Health(*partition.Map) map[partition.NodeID]liveness.Health {
	return map[partition.NodeID]liveness.Health{"n1": {CorruptReplicas: []liveness.CorruptReplica{{Mark: partition.Diverged}}}}
}

func TestNewLineageClearsNoMark(t *testing.T) {
	t.Parallel()
	var c Commands
	c.Detector = divergedNode{}
	m := &partition.Map{Nodes: []partition.Node{{ID: "n1"}}}
	if _, err := c.planAdminCommand(m, &protocol.AdminRequest{Action: protocol.ActionNewLineage}); !errors.Is(err, state.ErrStale) {
		t.Errorf("got %v, want %v", err, state.ErrStale)
	}
}
