package snapshot

import "github.com/holdfast-io/holdfast/partition"

// reserveSpace rejects a snapshot that would fill the disk, counting what the other accepted snapshots have yet to
// write. The learner's old file frees nothing until the snapshot is complete. A snapshot may use the space that moves
// leave free for writes, because a replica that is already placed on this node must be able to catch up.
func (r *Receiver) reserveSpace(in *incoming) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	// LacksSpace reports only a snapshot that would not fit even alone.
	space := r.Destination.SpaceForSnapshot(in.meta.Partition, in.meta.EstimatedBytes)
	delete(r.tooLarge, in.meta.Partition)
	if in.meta.EstimatedBytes > space {
		r.tooLarge[in.meta.Partition] = in.meta
	}

	for _, other := range r.open {
		if other.hasSpace {
			space -= max(0, other.meta.EstimatedBytes-other.bytes.Load())
		}
	}
	if in.meta.EstimatedBytes > space {
		return errNoSpace
	}

	in.hasSpace = true
	return nil
}

// LacksSpace reports whether the node has rejected a partition's snapshot in this epoch, and still has no space for it.
func (r *Receiver) LacksSpace(id partition.ID, epoch partition.Epoch) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	meta, isRejected := r.tooLarge[id]
	if !isRejected || meta.Epoch != epoch {
		return false
	}
	return meta.EstimatedBytes > r.Destination.SpaceForSnapshot(id, meta.EstimatedBytes)
}
