package rebalance

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// partitionsToAdjust returns the partitions that should adopt the cluster's min-in-sync now. Pausing the rebalancer
// does not delay them, because an operator may lower min-in-sync to end an outage.
func (r *Rebalancer) partitionsToAdjust(now time.Duration, m *partition.Map, health NodeHealth) (ids []partition.ID) {
	if r.adjustedMap == m {
		return nil
	}

	allAdjusted := true
	wantedReplicas := min(m.Settings.ReplicationFactor, m.ActiveNodes())
	for i := 0; i < len(m.Partitions) && len(ids) < state.MaxAdjustedPartitions; i++ {
		c := &m.Partitions[i]
		if !state.CanAdjustMinInSync(c, &m.Settings) {
			continue
		}

		allAdjusted = false
		switch {
		case !r.cooldown.unchangedSince(c.ID, now-cooldownTime):
			// Wait until the primary has learned of the last change.
		case c.MinInSync < m.Settings.MinInSync && countCopied(m, c) < wantedReplicas:
			// Wait for the copies, because until then the failure of any replica would stop writes.
		case len(c.Eligible) > 0 && !health[c.Primary].CanBeLastCopy(c.ID):
			// Wait, because the eligible replicas may be the only ones with all acknowledged writes.
		default:
			ids = append(ids, c.ID)
		}
	}

	r.adjustedMap = nil
	if allAdjusted {
		r.adjustedMap = m // later ticks skip this map
	}
	return ids
}

// countCopied counts a partition's replicas, in sync or not, except one that a move is still copying.
func countCopied(m *partition.Map, c *partition.Configuration) int {
	count := len(c.Replicas) + len(c.Learners)
	if v, moving := m.Move(c.ID); moving && c.IsLearner(v.To) {
		count--
	}
	return count
}
