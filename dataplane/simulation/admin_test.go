package simulation

import (
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// A drain may strike a clone, whose machine no longer has the node's ID when the drain ends.
func TestDrainOfCloneEndsAtItsNode(t *testing.T) {
	t.Parallel()
	var admin *adminClient
	runScript(t, 1, func(w *world) {
		admin = w.admin
		w.spare().id = "n1"
		admin.drainNode(w.spare())
		w.spare().id = ""
	})

	undrains := 0
	for _, a := range admin.commands {
		if c, ok := a.command.(state.SetMembership); ok && c.Membership == partition.Active {
			undrains++
			if c.Node != "n1" {
				t.Errorf("%s undrains %q, want n1", a, c.Node)
			}
		}
	}
	if undrains == 0 {
		t.Error("no drain ended")
	}
}
