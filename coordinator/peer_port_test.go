package coordinator

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
)

// Many requests of nodes do not crowd out the commands of operators.
func TestSlotsForOperators(t *testing.T) {
	t.Parallel()
	c := &peerPort{requestSlots: make(chan struct{}, maxConcurrentRequests)}
	taken := 0
	for c.takeSlot(protocol.Register{}) {
		taken++
	}
	if taken != maxNodeRequests {
		t.Errorf("got %d requests of nodes, want %d", taken, maxNodeRequests)
	}
	if !c.takeSlot(protocol.ChangeRBACPolicyRequest{}) {
		t.Error("the requests of nodes leave no slot for a command")
	}
	if c.takeSlot(protocol.ProposeChanges{}) {
		t.Error("a proposal got a slot beyond the limit for nodes")
	}

	for c.takeSlot(protocol.AdminRequest{}) {
		taken++
	}
	if taken+1 != maxConcurrentRequests {
		t.Errorf("got %d requests, want %d", taken+1, maxConcurrentRequests)
	}
}
