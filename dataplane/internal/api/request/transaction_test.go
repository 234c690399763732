package request

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/twophase"
	"github.com/holdfast-io/holdfast/partition"
)

// primaryBackend has one partition, whose primary is in the given state.
type primaryBackend struct {
	scriptedBackend
	state string
}

func (b *primaryBackend) NodeState(partition.NodeID) string { return b.state }

func TestOnlyTimeoutsInQueuesCountAsContention(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		primary      string
		isLate       bool
		verdict      routing.Verdict
		reason, want routing.Reason
	}{
		"between two locks":  {"live", false, routing.Unavailable, routing.NotReady, routing.Contended},
		"late from the gate": {"live", true, routing.Unavailable, routing.NoResponse, routing.Contended},
		"silent primary":     {"live", false, routing.Unavailable, routing.NoResponse, routing.NoResponse},
		"during an outage":   {"unreachable", true, routing.Unavailable, routing.NotReady, routing.NotReady},
		"possibly applied":   {"live", true, routing.OutcomeUnknown, routing.NotReady, routing.NotReady},
	} {
		s, err := New(Options{Backend: &primaryBackend{state: test.primary}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)

		driven := &drivenTransaction{service: s, isLate: test.isLate, done: make(chan struct{})}
		driven.publish(twophase.Result{Decision: routing.Decision{Verdict: test.verdict, Reason: test.reason}})
		if got := driven.result.Decision.Reason; got != test.want {
			t.Errorf("%s: got the reason %v, want %v", name, got, test.want)
		}
	}
}
