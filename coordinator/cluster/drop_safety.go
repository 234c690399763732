package cluster

import "github.com/holdfast-io/holdfast/partition"

// This file decides, under copies.mu, whether this node may delete its copy of a partition. A copy is deleted only
// if the newest map proves it unneeded and nothing is using it. drops.go runs the hook that deletes it.

// isUnneeded reports whether the newest map proves that the cluster does not need this node's copy of a
// partition. The caller holds copies.mu.
func (c *Client) isUnneeded(id partition.ID, own *localCopy) bool {
	m := c.Map() // load the map before checking Fenced, which is set before the map that causes it is published
	cur, placed := m.Partition(id)
	mapAppliesToSelf := placed && c.namesSelf(m) && c.maps.Fenced() == nil
	switch {
	case !mapAppliesToSelf: // the map proves nothing about this process's data
		return false
	case m.Version <= c.copies.mu.keepUpToVersion: // the coordinators have gone back to an old map
		return false
	case cur.Contains(c.config.NodeID): // this node still has a role in the partition
		return false
	case len(cur.Replicas) < m.Settings.ReplicationFactor: // too few other nodes hold the data
		return false
	case own.lineage != noLineage && own.lineage != cur.Lineage: // the partition was recovered without this copy
		return false
	case cur.Epoch < own.epoch: // a primary of a later epoch than this map's has sent data already
		return false
	}
	return true
}

// mayNeedCopy is the opposite of isUnneeded, for a caller that does not hold copies.mu.
func (c *Client) mayNeedCopy(id partition.ID) bool {
	c.copies.mu.Lock()
	defer c.copies.mu.Unlock()
	return !c.isUnneeded(id, c.copies.get(id))
}

// unneededCopies returns the partitions whose data must be deleted.
func (c *Client) unneededCopies() (out []partition.ID) {
	c.copies.mu.Lock()
	defer c.copies.mu.Unlock()
	for id, own := range c.copies.mu.byID {
		mayHaveData := own.state == copyHeld || own.state == copyIncomplete
		if mayHaveData && c.isUnneeded(id, own) {
			out = append(out, id)
		}
	}
	return out
}

// tryMarkDropping marks a copy as being deleted. It returns false if the copy is needed or in use.
//
// Accept, Write and the copy hooks check the mark under the same lock. Even if one of them acts on an older map, it
// has therefore either recorded its epoch or its use of the data before this check, or will see the mark.
func (c *Client) tryMarkDropping(id partition.ID) bool {
	c.copies.mu.Lock()
	defer c.copies.mu.Unlock()

	own := c.copies.get(id)
	if !c.isUnneeded(id, own) {
		return false
	}
	if own.users > 0 {
		own.dropWaits = true // releaseCopy triggers another attempt
		return false
	}

	own.state = copyDropping
	return true
}

// clearDropping removes the mark of tryMarkDropping. The copy counts as incomplete if the hook has failed, or if the
// node has been given a role in the partition again.
func (c *Client) clearDropping(id partition.ID, deleted bool) {
	c.copies.mu.Lock()
	defer c.copies.mu.Unlock()
	own := c.copies.get(id)
	cur, placed := c.Map().Partition(id)
	if deleted && placed && !cur.Contains(c.config.NodeID) {
		own.state = copyDropped
	} else {
		own.state = copyIncomplete
	}
}
