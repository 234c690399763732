package raftgroup

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
)

// Members that wait for each other reply to each request with their own. If duplicate requests woke them,
// they would ask without a pause.
func TestDuplicateDiscoveryRequestDoesNotWake(t *testing.T) {
	t.Parallel()
	first := protocol.DiscoveryRequest{Self: protocol.CoordinatorIdentity{ID: "c1", Store: 1}}
	emptied := protocol.DiscoveryRequest{Self: protocol.CoordinatorIdentity{ID: "c1", Store: 2}}
	called := emptied
	called.ForeignNodes = []protocol.ForeignNode{{Node: "n1", ClusterID: "other"}}

	requests := newDiscoveryRequests()
	for _, step := range []struct {
		name    string
		request protocol.DiscoveryRequest
		want    bool
	}{
		{"the first request", first, true},
		{"duplicate", first, false},
		{"from another directory", emptied, true},
		{"duplicate from it", emptied, false},
		{"with a foreign node", called, true},
		{"duplicate with it", called, false},
	} {
		requests.record(step.request)
		woken := false
		select {
		case <-requests.wake:
			woken = true
		default:
		}
		if woken != step.want {
			t.Errorf("%s: woken %v, want %v", step.name, woken, step.want)
		}
	}
}
