package raftgroup

import "testing"

// A copy of a group that has lost all its initial members must not call the members of the original.
func TestNewAddressesOfFormerMembersAreRejected(t *testing.T) {
	t.Parallel()
	g := Group{{ID: "c4", Addr: "a4"}}
	before := map[string]string{"c1": "a1", "c2": "a2"}
	if _, err := g.withChangedFlags(before, map[string]string{"c1": "copy1", "c2": "copy2"}); err == nil {
		t.Error("new addresses without c4: got no error")
	}
	if _, err := g.withChangedFlags(before, map[string]string{"c1": "a1"}); err != nil {
		t.Errorf("a shorter list: %v", err)
	}
}
