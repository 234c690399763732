package partition

import (
	"strings"
	"testing"
)

func TestValidateMetadata(t *testing.T) {
	t.Parallel()
	largest := strings.Repeat("v", MaxMetadataSize-1)
	for name, test := range map[string]struct {
		metadata map[string]string
		want     string // part of the error; "" for none
	}{
		"none":              {nil, ""},
		"an empty value":    {map[string]string{"canary": ""}, ""},
		"the largest":       {map[string]string{"k": largest}, ""},
		"one byte too many": {map[string]string{"k": largest, "l": ""}, "got 4097 bytes in keys and values, want at most 4096"},
		"no key":            {map[string]string{"": "v"}, `"v" has no key`},
		"an invalid key":    {map[string]string{"\xff": "v"}, "UTF-8"},
		"an invalid value":  {map[string]string{"k": "\xff"}, `"k": want`},
	} {
		err := ValidateMetadata(test.metadata)
		if (err == nil) != (test.want == "") || (err != nil && !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: got %v, want %q", name, err, test.want)
		}
	}
}

func TestIsSuperseded(t *testing.T) {
	t.Parallel()
	const previousStore, store, otherStore = 6, 7, 8
	self := Node{ID: "n1", Store: store, IncarnationNumber: 3, IncarnationID: 5}
	// named returns a map of the given version, in which n1 has the given store and incarnation number.
	named := func(version uint64, store StoreID, incarnation uint64) *Map {
		return &Map{Version: version, Nodes: []Node{{ID: "n1", Store: store, IncarnationNumber: incarnation, IncarnationID: 5}}}
	}
	twin := named(6, store, 3)
	twin.Nodes[0].IncarnationID = 6
	without := func(version uint64) *Map { return &Map{Version: version} }

	for name, test := range map[string]struct {
		old, next *Map
		want      bool
	}{
		"same incarnation":                         {named(5, store, 3), named(6, store, 3), false},
		"later incarnation of the store":           {named(5, store, 3), named(6, store, 4), true},
		"other incarnation with the same number":   {named(5, store, 3), twin, true},
		"other store":                              {named(5, store, 3), named(6, otherStore, 1), true},
		"other store that the old map had already": {named(5, otherStore, 1), named(6, otherStore, 1), false},
		"other store after an earlier incarnation": {named(5, store, 2), named(6, otherStore, 1), true},
		"other store after the node was removed":   {without(5), named(6, otherStore, 1), true},
		"earlier incarnation of the store":         {named(5, store, 3), named(6, store, 2), false},
		"node removed":                             {named(5, store, 3), without(6), false},
		"restored map with an earlier incarnation": {named(5, store, 3), named(4, store, 2), false},
		"restored map of the same version":         {named(5, store, 3), named(5, store, 4), false},
		"restored map with the previous store":     {named(5, store, 3), named(4, previousStore, 9), false},
		"change after a restored map":              {named(4, previousStore, 9), named(5, previousStore, 9), false},
		"later incarnation after a restored map":   {named(4, previousStore, 9), named(5, previousStore, 10), true},
	} {
		if got := IsSuperseded(test.old, test.next, &self); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
