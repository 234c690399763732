package cluster

import (
	"context"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// The coordinators suspect a node that does not apply new maps. Lookups and Write apply a map at
// once, so an OnMap that blocks does not matter, unless the application replicates by itself.
func TestAppliedMap(t *testing.T) {
	t.Parallel()
	for manages, want := range map[bool]uint64{false: 5, true: 3} {
		c := newClient(context.Background(), Config{ManagesReplication: manages})
		c.current.Store(&view{m: &partition.Map{Version: 5}})
		c.deliveredMap.Store(&partition.Stamp{Version: 3})
		if got := (&layer{c: c}).AppliedMap().Version; got != want {
			t.Errorf("with ManagesReplication %t: got version %d, want %d", manages, got, want)
		}
	}
}
