package cluster

import (
	"context"

	"github.com/holdfast-io/holdfast/partition"
)

// OnPartitionChange registers a hook that is called when this node is assigned a partition. copyTo is this node, and
// copyFrom is the node that holds the data. If copyFrom is nil, there is nothing to copy: the partition was placed
// for the first time, or starts empty because all its replicas are lost. If an operator recovers a partition from
// this node's own data, the hook is not called.
//
// With a Config.Storage, the client has copied the partition before it calls the hook. Otherwise the hook may copy it.
// In both cases the new replica is in sync only after a call has returned. A server that replicates writes itself
// should use Protocol.OnCopy instead, which also specifies which writes the copy must include.
func (c *Client) OnPartitionChange(hook func(partitionID string, copyFrom, copyTo *Node)) {
	c.Protocol().OnCopy(func(_ context.Context, e CopyEvent) error {
		hook(e.Partition.String(), e.CopyFrom, e.CopyTo)
		return nil
	})

	// A partition that starts empty is not copied, so it must be detected in the maps.
	emptyStarts := &subscription[partition.ID]{c: c, name: "placement"}
	emptyStarts.hook = func(_ context.Context, id partition.ID) error {
		if !c.copies.use(id) {
			return errDropping // the subscription retries until the old data is deleted
		}
		defer c.releaseCopy(id)
		if self, known := c.Self(); known {
			hook(id.String(), nil /* copyFrom */, self)
		}
		return nil
	}

	seen := make(map[partition.ID]placement)
	c.observe(func(m *partition.Map, _ Health) {
		for i := range m.Partitions {
			p := &m.Partitions[i]
			last := seen[p.ID]
			inSync := p.InSync(c.config.NodeID)
			if inSync && last.lineage != p.Lineage && c.startsEmpty(m, p, last) {
				emptyStarts.add(p.ID)
			}
			seen[p.ID] = placement{lineage: p.Lineage, held: last.held || inSync}
		}
	})
}

// placement is what a hook of OnPartitionChange knows about a partition. The zero value means that the
// hook has not seen the partition.
type placement struct {
	lineage uint32 // the ID of the partition's history in the last map
	held    bool   // this node was in sync in some earlier map
}

// startsEmpty reports whether this in-sync replica begins a new lineage without any earlier data. It cannot
// rely on seeing the lineage's first epoch, because the client may have missed that map.
func (c *Client) startsEmpty(m *partition.Map, p *partition.Configuration, last placement) bool {
	copied := c.copies.copiedLineage(p.ID)
	if m.Settings.Ephemeral { // a new lineage has no old data
		return copied != p.Lineage
	}

	isFirstPlacement := p.Epoch == 1
	neverHadData := copied == noLineage && !last.held
	return isFirstPlacement || neverHadData
}
