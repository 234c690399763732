package liveness

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

func TestWhenWaitEnds(t *testing.T) { // T5
	t.Parallel()
	const replaceAfter = 5 * time.Minute
	down := Health{State: Suspected, NoHeartbeat: true}
	live := func(d time.Duration) Health { return Health{State: Live, heardFor: d} }

	for name, test := range map[string]struct {
		waited            time.Duration
		learner, eligible Health
		want              bool
	}{
		"the eligible replica stays away":        {replaceAfter, live(time.Minute), down, true},
		"it is too early":                        {time.Minute, live(time.Minute), down, false},
		"no write could follow":                  {time.Hour, down, down, false},
		"the learner has just returned":          {time.Hour, live(time.Second), down, false},
		"the eligible replica has just returned": {time.Hour, down, live(time.Minute), false},
		"the eligible replica may be live":       {time.Hour, live(time.Hour), Health{State: Unknown}, false},
		"the link to it stays cut":               {time.Hour, live(time.Hour), live(time.Hour), true},
	} {
		all := []partition.Replica{{Node: "n1"}, {Node: "n2"}, {Node: "n3"}}
		m := &partition.Map{
			Nodes:      []partition.Node{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}},
			Partitions: []partition.Configuration{{Epoch: 4, MinInSync: 2, Primary: "n3", Replicas: all[2:], Learners: all[:2], Eligible: all[1:2]}},
		}
		waiting := Health{State: Live, IntactWAL: true, UnverifiedReplicas: []partition.ID{0}, waitingLogs: []WaitingLog{{Epoch: 4, For: test.waited}}}

		got := EndWaits(m, map[partition.NodeID]Health{"n1": test.learner, "n2": test.eligible, "n3": waiting}, replaceAfter)
		if (len(got) > 0) != test.want {
			t.Errorf("%s: got %+v, want a command: %v", name, got, test.want)
		}
	}
}
