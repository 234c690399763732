package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/partition"
)

func TestPartitionChangeWithoutSource(t *testing.T) {
	t.Parallel()
	type step struct {
		epoch   partition.Epoch
		lineage uint32
		want    int // calls so far
	}
	for name, test := range map[string]struct {
		ephemeral bool
		stored    uint32 // lineage of the copy on the store
		copied    uint32 // lineage of the copy from a primary
		steps     []step
	}{
		"the first placement": {steps: []step{{1, 7, 1}, {2, 7, 1}}},
		// Maps may follow each other quickly, and the application may register its hook late.
		"the first placement was missed": {steps: []step{{5, 7, 1}, {6, 7, 1}}},
		"a restart with a store":         {stored: 7, steps: []step{{5, 7, 0}, {6, 7, 0}}},
		"a copy":                         {copied: 7, steps: []step{{5, 7, 0}}},
		// The operator has chosen this replica because of its data.
		"unsafe recovery from a running server":   {steps: []step{{1, 7, 1}, {7, 8, 1}}},
		"unsafe recovery from a store":            {stored: 7, steps: []step{{7, 8, 0}}},
		"unsafe recovery from an incomplete copy": {copied: 7, steps: []step{{7, 8, 0}}},
		"all replicas of an ephemeral cluster":    {ephemeral: true, copied: 7, steps: []step{{5, 7, 0}, {7, 8, 1}, {8, 8, 1}}},
		"the same before the hook":                {ephemeral: true, copied: 7, steps: []step{{7, 8, 1}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newPrimary(t)
				if test.stored != 0 {
					c.copies.init([]StoredReplica{{Partition: 0, Epoch: 4, Lineage: test.stored}})
				}
				if test.copied != 0 && c.copies.useForCopy(0, test.copied) {
					c.releaseCopy(0)
				}

				calls := 0
				c.OnPartitionChange(func(id string, from, to *Node) {
					calls++
					if id != "partition-0" {
						t.Errorf("got a call for %s, want partition-0", id)
					}
					if from != nil {
						t.Errorf("got the source %s, want none", from.ID)
					}
					if to.ID != "n1" {
						t.Errorf("got the target %s, want n1", to.ID)
					}
				})

				for _, s := range test.steps {
					m := mapAtEpoch(s.epoch, func(p *partition.Configuration) { p.Lineage = s.lineage })
					m.Settings.Ephemeral = test.ephemeral
					c.lifecycle.handleMap(m, Health{})
					synctest.Wait()
					if calls != s.want {
						t.Errorf("after %v: got %d calls, want %d", s, calls, s.want)
					}
				}
			})
		})
	}
}
