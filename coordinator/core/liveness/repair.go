package liveness

import (
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// planLoss removes one marked replica of a partition, if a better copy is live (rule C9). The node must have
// reported the mark in the present epoch, because the copy may have been replaced since an earlier one.
func (p *failoverPlanner) planLoss(c *partition.Configuration) {
	for _, r := range slices.Concat(c.Replicas, c.Learners) {
		report := p.health[r.Node].corruptReplica(c.ID)
		if report.Epoch != c.Epoch || !p.hasBetterCopy(c, report.Mark) {
			continue
		}
		primary := c.Primary
		if primary == r.Node {
			others := slices.DeleteFunc(slices.Clone(c.Replicas), func(o partition.Replica) bool { return o == r })
			primary = p.choosePrimary(c.ID, others)
			if primary == "" && len(others) > 0 {
				continue // an eligible replica is promoted only when none is in sync
			}
		}
		p.countPrimary(c, primary)
		p.losses = append(p.losses, state.Loss{Partition: c.ID, Epoch: c.Epoch, Node: r.Node, Primary: primary})
		return
	}
}

// hasBetterCopy reports whether a live in-sync or eligible replica has a lower mark. A damaged copy still has an
// intact log, so it stays until the better copy has been compared with that log (rule T4).
func (p *failoverPlanner) hasBetterCopy(c *partition.Configuration, mark partition.Mark) bool {
	return slices.ContainsFunc(c.Complete(), func(r partition.Replica) bool {
		h := p.health[r.Node]
		needsLog := mark == partition.Damaged && h.IsUnverified(c.ID)
		return h.State == Live && h.Mark(c.ID) < mark && !needsLog
	})
}

// planPromotion makes an eligible replica the primary of a partition that has lost all in-sync replicas (rule C5).
// It reports whether it has added a change. In an ephemeral cluster, package ownership does this.
func (p *failoverPlanner) planPromotion(c *partition.Configuration) bool {
	if len(c.Replicas) > 0 || p.m.Settings.Ephemeral {
		return false
	}
	r, found := partition.FindReplica(c.Eligible, p.choosePrimary(c.ID, c.Eligible))
	if !found {
		return false
	}
	p.countPrimary(c, r.Node)
	p.withoutPrimary = append(p.withoutPrimary, partition.Change{
		Partition: c.ID, Epoch: c.Epoch, Primary: r.Node, Replicas: []partition.Replica{r},
		Reason: "the last in-sync replica is lost, and an eligible one has every acknowledged write",
	})
	return true
}

// AwaitsComparison reports whether a partition serves nothing because the node's replica is in sync and unverified,
// and no replica that it could be compared with runs (rule T4).
func AwaitsComparison(c *partition.Configuration, node partition.NodeID, health map[partition.NodeID]Health) bool {
	if !c.InSync(node) || health[node].State != Live || !health[node].IsUnverified(c.ID) {
		return false
	}
	complete := c.Complete()
	mayRun := func(r partition.Replica) bool { return r.Node != node && health[r.Node].State != Suspected }
	return len(complete) > 1 && !slices.ContainsFunc(complete, mayRun)
}
