package rebalance

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// cooldown tracks when each partition last changed. If a move begins right after another
// change, the partition's primary may receive both at the same time. The primary then misses an epoch,
// must take over again, and commits nothing until its old promises expire (rules C6 and L6).
type cooldown struct {
	lastMap   *partition.Map
	epochs    []partition.Epoch
	changedAt []time.Duration // when the epoch was first seen
}

// observe compares the map with the last one. A partition seen for the first time has no cooldown.
func (c *cooldown) observe(now time.Duration, m *partition.Map) {
	if c.lastMap == m {
		return
	}
	c.lastMap = m

	for i := range m.Partitions {
		switch epoch := m.Partitions[i].Epoch; {
		case i == len(c.epochs):
			c.epochs = append(c.epochs, epoch)
			c.changedAt = append(c.changedAt, now-time.Hour) // any time before the cooldown will do
		case c.epochs[i] != epoch:
			c.epochs[i] = epoch
			c.changedAt[i] = now
		}
	}
}

// unchangedSince reports whether the partition has not changed after that time.
func (c *cooldown) unchangedSince(id partition.ID, at time.Duration) bool {
	return c.changedAt[id] <= at
}
