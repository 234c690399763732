package raftgroup

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

func TestDecideGroup(t *testing.T) {
	t.Parallel()
	initial := map[string]string{"c1": "a1", "c2": "a2", "c3": "a3"}
	member := func(id string, store partition.StoreID) protocol.GroupMember {
		return protocol.GroupMember{ID: id, Store: store, PeerAddr: initial[id]}
	}
	identity := func(id string, store partition.StoreID) protocol.CoordinatorIdentity {
		return protocol.CoordinatorIdentity{ID: id, Store: store}
	}

	group := []protocol.GroupMember{member("c1", 1), member("c2", 2), member("c3", 3)}
	response := func(id string, store partition.StoreID, group ...protocol.GroupMember) protocol.DiscoveryResponse {
		return protocol.DiscoveryResponse{Self: identity(id, store), InitialMembers: group, Members: group}
	}
	removed := response("c1", 1, group...)
	added := response("c2", 2, group...)
	removed.Members = group[:2]
	added.Members = []protocol.GroupMember{member("c1", 1), member("c2", 2), member("c3", 33)}

	for name, test := range map[string]struct {
		store   partition.StoreID // of c3, which decides
		replies map[string]protocol.DiscoveryResponse
		missing []string
		waits   bool                // for an operator
		want    []partition.StoreID // of the group, in the order of IDs
		emptied bool                // it waits, because the group has an earlier directory
		err     string
	}{
		"no replies":     {store: 3, missing: []string{"c1", "c2"}},
		"one new member": {store: 3, replies: map[string]protocol.DiscoveryResponse{"c1": response("c1", 1)}, missing: []string{"c2"}},
		"all members are new": {
			store:   3,
			replies: map[string]protocol.DiscoveryResponse{"c1": response("c1", 1), "c2": response("c2", 2)},
			want:    []partition.StoreID{1, 2, 3},
		},
		"a group exists": {
			store:   3,
			replies: map[string]protocol.DiscoveryResponse{"c1": response("c1", 1, group...)},
			want:    []partition.StoreID{1, 2, 3},
		},
		"another one is emptied": {
			store:   3,
			replies: map[string]protocol.DiscoveryResponse{"c1": response("c1", 1, group...), "c2": response("c2", 22)},
			want:    []partition.StoreID{1, 2, 3},
		},
		"c3 is emptied": {store: 33, replies: map[string]protocol.DiscoveryResponse{"c1": response("c1", 1, group...)}, emptied: true},
		"two are emptied": {
			store:   33,
			replies: map[string]protocol.DiscoveryResponse{"c1": response("c1", 11), "c2": response("c2", 2, group...)},
			emptied: true,
		},
		"c3 was removed":     {store: 33, replies: map[string]protocol.DiscoveryResponse{"c1": removed, "c2": response("c2", 2, group...)}, waits: true},
		"c3 was added again": {store: 33, replies: map[string]protocol.DiscoveryResponse{"c1": removed, "c2": added}, want: []partition.StoreID{1, 2, 33}},
		"a group without c3": {
			store: 3,
			replies: map[string]protocol.DiscoveryResponse{
				"c1": response("c1", 1, member("c1", 1), member("c2", 2), member("c4", 4)),
			},
			waits: true,
		},
		"other initial members": {
			store: 3,
			replies: map[string]protocol.DiscoveryResponse{
				"c1": response("c1", 1, member("c1", 1), member("c3", 3), member("c4", 4)),
			},
			err: "c1, c3, c4",
		},
		"c9 at the address of c1": {store: 3, replies: map[string]protocol.DiscoveryResponse{"c1": response("c9", 1)}, err: `"c9"`},
		"two groups": {store: 3, err: "different groups", replies: map[string]protocol.DiscoveryResponse{
			"c1": response("c1", 1, group...), "c2": response("c2", 22, member("c1", 1), member("c2", 22), member("c3", 3)),
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, err := decideGroup(identity("c3", test.store), initial, initial, test.replies)
			if (err != nil) != (test.err != "") || (err != nil && !strings.Contains(err.Error(), test.err)) {
				t.Fatalf("got error %v, want %q", err, test.err)
			}

			var stores []partition.StoreID
			for _, g := range got.members {
				stores = append(stores, g.Store)
				if g.Addr != initial[g.ID] {
					t.Errorf("%s: got address %s, want %s", g.ID, g.Addr, initial[g.ID])
				}
			}
			if !slices.Equal(stores, test.want) {
				t.Errorf("got stores %v, want %v", stores, test.want)
			}

			if !slices.Equal(got.missing, test.missing) {
				t.Errorf("got missing %v, want %v", got.missing, test.missing)
			}
			if want := test.waits || test.emptied; got.awaitsOperator != want {
				t.Errorf("awaits an operator: got %t, want %t", got.awaitsOperator, want)
			}
			if got.isEmptied != test.emptied {
				t.Errorf("is emptied: got %t, want %t", got.isEmptied, test.emptied)
			}
		})
	}
}
