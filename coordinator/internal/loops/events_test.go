package loops

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
)

// surveyOf returns the survey of a cluster in which n1, the primary of two partitions, has sent a report. A move
// brings partition 1 to n2.
func surveyOf(report liveness.Report, stuck map[partition.ID]string) *survey {
	m := &partition.Map{
		Nodes:      []partition.Node{{ID: "n1"}, {ID: "n2"}},
		Partitions: []partition.Configuration{{ID: 0, Primary: "n1"}, {ID: 1, Primary: "n1", Learners: []partition.Replica{{Node: "n2"}}}},
		Moves:      []partition.Move{{Partition: 1, To: "n2"}},
	}
	v := newSurvey(m, map[partition.NodeID]liveness.Health{"n1": {State: liveness.Live}})
	v.addNode(&m.Nodes[0], report)
	v.addStuckMoves(stuck)
	return v
}

func TestSurveyTrustsOnlyPrimaryAboutLearner(t *testing.T) {
	t.Parallel()
	v := surveyOf(liveness.Report{Notices: []liveness.Notice{
		{Kind: state.LearnerPaused, Partition: 1, Learner: "n2"}, {Kind: state.LearnerPaused, Partition: 1, Learner: "n7"},
		{Kind: state.LearnerPaused, Partition: 9, Learner: "n2"}, {Kind: state.NodeDown}, {Kind: state.ProcessRejected},
	}}, nil)
	c := v.conditions[conditionKey{state.LearnerPaused, "n2"}]
	if len(v.conditions) != 1 || c == nil {
		t.Fatalf("got conditions %+v, want only the learner on n2", v.conditions)
	}
	if len(c.Partitions) != 1 {
		t.Errorf("got partitions %v, want one", c.Partitions)
	}
}

// A new leader needs 30 s to find that a move is still stuck.
func TestNewLeaderDoesNotRepeatStuckMove(t *testing.T) {
	t.Parallel()
	stuck := surveyOf(liveness.Report{}, map[partition.ID]string{1: "no progress"})
	free := surveyOf(liveness.Report{}, nil)
	first, _ := newRecorder(1, 0).reconcile(0, state.EventState{}, stuck)
	if len(first.Begun) != 1 {
		t.Fatalf("got the new conditions %+v, want one", first.Begun)
	}
	if got := first.Begun[0].Kind; got != state.MoveStuck {
		t.Fatalf("got a condition of the kind %v, want MoveStuck", got)
	}
	if got := first.Begun[0].Subject; got != "n2" {
		t.Fatalf("got a stuck move to %q, want n2", got)
	}

	r := newRecorder(2, 0)
	recorded := state.EventState{Conditions: first.Begun}
	for i, v := range []*survey{free, free, stuck, stuck, free} {
		if c, isNeeded := r.reconcile(time.Duration(i)*31*time.Second, recorded, v); isNeeded {
			t.Errorf("step %d: got %+v, want nothing", i, c)
		}
	}
	if c, _ := r.reconcile(5*31*time.Second, recorded, free); len(c.Ended) != 1 || c.Ended[0].Ago != 62*time.Second {
		t.Errorf("got %+v, want the end, 62 s ago", c)
	}
}

func TestSpreadingConditionIsReportedSeldom(t *testing.T) {
	t.Parallel()
	r := newRecorder(1, 0)
	recorded := state.EventState{Conditions: []state.Condition{{Kind: state.ReplicaCorrupt, Subject: "n1", Partitions: []partition.ID{0}}}}
	v := surveyOf(liveness.Report{CorruptReplicas: []liveness.CorruptReplica{{Partition: 1}}}, nil)
	reports := 0
	for now := time.Duration(0); now < 3*spreadInterval; now += eventsInterval {
		c, _ := r.reconcile(now, recorded, v)
		reports += len(c.Begun)
	}
	if reports != 2 {
		t.Errorf("got %d reports, want 2", reports)
	}
}

func TestOnlyHigherSeverityOfFindingIsReported(t *testing.T) {
	t.Parallel()
	recorded := state.EventState{Conditions: []state.Condition{{Kind: state.FindingWarning, Subject: "no-space"}}}
	for severity, want := range map[status.Severity]int{status.Info: 0, status.Warning: 0, status.Critical: 1} {
		v := surveyOf(liveness.Report{}, nil)
		v.addFindings([]status.Finding{{Code: "no-space", Severity: severity}}, recorded.Conditions)
		if c, _ := newRecorder(1, 0).reconcile(0, recorded, v); len(c.Begun) != want {
			t.Errorf("%s: got %+v, want %d conditions", severity, c, want)
		}
	}
}
