package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// closures tracks the fences that close the cluster for a switch. A real node rejects its clients once it has the map
// with a fence. Simulated nodes keep serving, so that all other checks cover the jump of the epochs. What remains to be
// shown is that a node without that map cannot write beyond the fence.
type closures struct {
	switches uint64
	fences   []epochFence
	sentWith map[entry.RequestID]uint64 // the version of the sender's map at the last attempt of each request
}

type epochFence struct {
	mapVersion uint64
	epoch      partition.Epoch
}

// closeAndReopen begins a switch to a standby, and cancels it a little later.
func (w *world) closeAndReopen() {
	w.closures.switches++
	step := partition.StandbyStep{
		Action:    partition.StandbyClose,
		ClusterID: w.raft.machine.Map().ClusterID,
		Switch:    partition.Switch{Standby: "standby", Promotion: w.closures.switches},
	}
	w.admin.run(state.ChangeStandby{Step: step})

	step.Action = partition.StandbyReopen
	w.after(w.between(0, 3*time.Second), func() { w.admin.run(state.ChangeStandby{Step: step}) })
}

// noteFence records the fence of a map, if the map has set one.
func (c *closures) noteFence(before, after *partition.Map) {
	if after.Closure.IsClosed && after.Closure != before.Closure {
		c.fences = append(c.fences, epochFence{mapVersion: after.Version, epoch: after.Closure.Epoch})
	}
}

// isFence reports whether an epoch is that of the newest fence.
func (c *closures) isFence(epoch partition.Epoch) bool {
	return len(c.fences) > 0 && c.fences[len(c.fences)-1].epoch == epoch
}

func (c *closures) noteAttempt(id entry.RequestID, m *partition.Map) {
	if c.sentWith == nil {
		c.sentWith = map[entry.RequestID]uint64{}
	}
	if id != (entry.RequestID{}) {
		c.sentWith[id] = m.Version
	}
}

// checkFences fails if a committed entry lies beyond a fence that the request's node did not know.
func (w *world) checkFences(e *entry.Entry) {
	version, wasSent := w.closures.sentWith[e.Request]
	for _, f := range w.closures.fences {
		if wasSent && e.Epoch >= f.epoch && version < f.mapVersion {
			w.fail(violation.Fencing, "a write that map %d admitted is committed in epoch %d, beyond the fence of map %d",
				version, e.Epoch, f.mapVersion)
		}
	}
}
