package liveness

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// unservedPartition is a partition that its primary does not serve although it could.
type unservedPartition struct {
	epoch partition.Epoch
	since time.Duration
}

// trackUnserved updates since when each partition has gone unserved although its primary could serve it. It returns
// the primaries for which that has lasted too long, each with the reason.
func (d *Detector) trackUnserved(
	now time.Duration, m *partition.Map, health map[partition.NodeID]Health,
) map[partition.NodeID]string {
	failing := map[partition.NodeID]string{}
	current := map[partition.ID]unservedPartition{}
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if health[n.ID].State != Live {
			continue
		}

		for _, s := range d.incarnations[IncarnationOf(n)].report.NotServing {
			c, placed := m.Partition(s.Partition)
			isCurrent := placed && c.Epoch == s.Epoch && c.Primary == n.ID
			if !isCurrent || !couldServe(c, health) {
				continue
			}

			unserved, known := d.unservedPartitions[s.Partition]
			if !known || unserved.epoch != s.Epoch {
				unserved = unservedPartition{epoch: s.Epoch, since: now}
			}
			current[s.Partition] = unserved
			if s.For > notServingAfter && now-unserved.since > notServingAfter {
				failing[n.ID] = fmt.Sprintf("it has not served %v for over %v", s.Partition, notServingAfter)
			}
		}
	}

	d.unservedPartitions = current
	return failing
}

// couldServe reports whether a healthy primary would serve the partition, and another replica could
// take over. A primary cannot serve below min-in-sync, and may be waiting for the removal of a
// replica that is not live.
func couldServe(c *partition.Configuration, health map[partition.NodeID]Health) bool {
	hasSecondary := len(c.Replicas) > 1
	if !hasSecondary || len(c.Replicas) < c.MinInSync {
		return false
	}
	for _, r := range c.Replicas {
		if health[r.Node].State != Live {
			return false
		}
	}
	return true
}
