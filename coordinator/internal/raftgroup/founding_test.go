package raftgroup

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

func TestDecideGroup(t *testing.T) {
	t.Parallel()
	initial := map[string]string{"c1": "a1", "c2": "a2", "c3": "a3"}
	identity := func(id string, store partition.StoreID) protocol.CoordinatorIdentity {
		return protocol.CoordinatorIdentity{ID: id, Store: store}
	}
	group := []protocol.CoordinatorIdentity{identity("c1", 1), identity("c2", 2), identity("c3", 3)}
	answer := func(id string, store partition.StoreID, group ...protocol.CoordinatorIdentity) protocol.DiscoveryResponse {
		return protocol.DiscoveryResponse{Self: identity(id, store), Group: group}
	}
	vacant, assigned := answer("c1", 1, group...), answer("c2", 2, identity("c1", 1), identity("c2", 2), identity("c3", 33))
	vacant.VoterVacant, assigned.VoterAssigned = true, true
	for name, test := range map[string]struct {
		store   partition.StoreID // of c3, which decides
		answers map[string]protocol.DiscoveryResponse
		missing []string
		vacant  bool
		want    []partition.StoreID // of the group, in the order of IDs
		emptied bool                // want ErrDataDirEmptied
		err     string
	}{
		"no answers":              {store: 3, missing: []string{"c1", "c2"}},
		"one new member":          {store: 3, answers: map[string]protocol.DiscoveryResponse{"c1": answer("c1", 1)}, missing: []string{"c2"}},
		"all members are new":     {store: 3, answers: map[string]protocol.DiscoveryResponse{"c1": answer("c1", 1), "c2": answer("c2", 2)}, want: []partition.StoreID{1, 2, 3}},
		"a group exists":          {store: 3, answers: map[string]protocol.DiscoveryResponse{"c1": answer("c1", 1, group...)}, want: []partition.StoreID{1, 2, 3}},
		"another one is emptied":  {store: 3, answers: map[string]protocol.DiscoveryResponse{"c1": answer("c1", 1, group...), "c2": answer("c2", 22)}, want: []partition.StoreID{1, 2, 3}},
		"c3 is emptied":           {store: 33, answers: map[string]protocol.DiscoveryResponse{"c1": answer("c1", 1, group...)}, emptied: true},
		"two are emptied":         {store: 33, answers: map[string]protocol.DiscoveryResponse{"c1": answer("c1", 11), "c2": answer("c2", 2, group...)}, emptied: true},
		"c3 was removed":          {store: 33, answers: map[string]protocol.DiscoveryResponse{"c1": vacant, "c2": answer("c2", 2, group...)}, vacant: true},
		"c3 was added again":      {store: 33, answers: map[string]protocol.DiscoveryResponse{"c1": vacant, "c2": assigned}, want: []partition.StoreID{1, 2, 33}},
		"a group without c3":      {store: 3, answers: map[string]protocol.DiscoveryResponse{"c1": answer("c1", 1, identity("c1", 1), identity("c2", 2), identity("c4", 4))}, err: "c1, c2, c4"},
		"c9 at the address of c1": {store: 3, answers: map[string]protocol.DiscoveryResponse{"c1": answer("c9", 1)}, err: `"c9"`},
		"two groups": {store: 3, err: "different groups", answers: map[string]protocol.DiscoveryResponse{
			"c1": answer("c1", 1, group...), "c2": answer("c2", 22, identity("c1", 1), identity("c2", 22), identity("c3", 3)),
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, err := decideGroup(identity("c3", test.store), initial, test.answers)
			if wantErr := test.emptied || test.err != ""; errors.Is(err, ErrDataDirEmptied) != test.emptied || (err != nil) != wantErr || err != nil && !strings.Contains(err.Error(), test.err) {
				t.Fatalf("got error %v, want ErrDataDirEmptied: %v, or %q", err, test.emptied, test.err)
			}
			var stores []partition.StoreID
			for _, g := range got.founders {
				stores = append(stores, g.Store)
				if g.Addr != initial[g.ID] {
					t.Errorf("%s: got address %s, want %s", g.ID, g.Addr, initial[g.ID])
				}
			}
			if !slices.Equal(stores, test.want) || !slices.Equal(got.missing, test.missing) || got.vacant != test.vacant {
				t.Errorf("got %+v, want stores %v, missing %v, vacant %v", got, test.want, test.missing, test.vacant)
			}
		})
	}
}
