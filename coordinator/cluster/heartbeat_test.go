package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
)

// The coordinators suspect a node that does not apply new maps. Lookups and Write apply a map at
// once, so an OnMap that blocks does not matter.
func TestAppliedMap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newPrimary(t)
		c.config.OnMap = func(*partition.Map) { <-c.ctx.Done() }
		go c.deliverMaps()
		synctest.Wait()
		publishAndWait(c, mapAtEpoch(6, nil))
		if got := (&layer{c: c}).AppliedMap().Version; got != 6 {
			t.Errorf("got version %d, want 6", got)
		}
	})
}
