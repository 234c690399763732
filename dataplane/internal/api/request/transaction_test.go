package request

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/twophase"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// primaryBackend has one partition, whose primary is in the given state.
type primaryBackend struct {
	scriptedBackend
	state mapjson.NodeState
}

func (b *primaryBackend) NodeState(partition.NodeID) mapjson.NodeState { return b.state }

func TestOnlyTimeoutsInQueuesCountAsContention(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		primary      string
		isLate       bool
		tries        int
		verdict      routing.Verdict
		reason, want routing.Reason
	}{
		"between two locks":          {"live", false, 1, routing.Unavailable, routing.NotReady, routing.Contended},
		"late from the gate":         {"live", true, 1, routing.Unavailable, routing.NoResponse, routing.Contended},
		"late after a conflict":      {"live", false, 2, routing.Unavailable, routing.NoResponse, routing.Contended},
		"no time for the next round": {"live", false, 2, routing.Unavailable, 0, routing.Contended},
		"silent primary":             {"live", false, 1, routing.Unavailable, routing.NoResponse, routing.NoResponse},
		"during an outage":           {"unreachable", true, 1, routing.Unavailable, routing.NotReady, routing.NotReady},
		"possibly applied":           {"live", true, 1, routing.OutcomeUnknown, routing.NotReady, routing.NotReady},
	} {
		s, err := New(Options{Backend: &primaryBackend{state: mapjson.NodeState(test.primary)}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)

		driven := &drivenTransaction{service: s, isLate: test.isLate, done: make(chan struct{})}
		driven.publish(twophase.Result{Decision: routing.Decision{Verdict: test.verdict, Reason: test.reason}, Tries: test.tries})
		if got := driven.result.Decision.Reason; got != test.want {
			t.Errorf("%s: got the reason %v, want %v", name, got, test.want)
		}
	}
}
