package cluster

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

var (
	// ErrStaleEpoch means that this node knows a later epoch of the partition.
	ErrStaleEpoch = errors.New("stale epoch")
	// ErrNotReplica means that in the newest map, this incarnation has neither an in-sync
	// replica nor a learner of the partition, or that the map of the sender's epoch has not arrived yet.
	ErrNotReplica = errors.New("this node has no replica of the partition")
)

// Accept checks whether this node may store data that a primary sent in the given epoch.
// If so, it remembers the epoch and returns nil.
//
// A receiver must call Accept for writes, copies and takeovers while holding the lock that
// protects its data. This ensures that no data from an old epoch is stored after a later primary
// has read the data. The primary must also call Accept before it stores a write locally.
// A server with a disk then stores the partition's current Configuration no later than the data.
//
// The error wraps ErrStaleEpoch if this node knows a later epoch, ErrNotReplica if the node has
// no replica of the partition, lacks the map of that epoch or still runs its hook of OnDrop, ErrFenced if the node
// was fenced, and ErrNotPlaced if its map has no placement yet. In an ephemeral cluster, a node whose
// lease has expired has no replica; the error then wraps ErrLeaseExpired too.
func (pr Protocol) Accept(p *Partition, epoch partition.Epoch) error {
	c := pr.c
	if p == nil {
		return fmt.Errorf("accept: %w", ErrNotPlaced)
	}

	m := c.Map() // load the map before checking Fenced, which is set before the map that causes it is published
	if err := c.Fenced(); err != nil {
		return fmt.Errorf("accept for %s: %w", p.ID, err)
	}
	cur, placed := m.Partition(p.Number)
	if !placed {
		return fmt.Errorf("accept for %s: %w", p.ID, ErrNotPlaced)
	}

	var leaseErr error
	if !c.lease.isValid() { // the partition may have started empty elsewhere
		leaseErr = ErrLeaseExpired
	}

	c.copies.mu.Lock()
	defer c.copies.mu.Unlock()

	// An epoch on the disk fences older primaries even if the map is older, as it can be after a restart.
	own := c.copies.get(p.Number)
	if known := max(cur.Epoch, own.epoch); epoch < known {
		stale := fmt.Errorf("accept for %s at epoch %d: %w, the current epoch is %d", p.ID, epoch, ErrStaleEpoch, known)
		return errors.Join(stale, leaseErr)
	}
	if leaseErr != nil {
		return fmt.Errorf("accept for %s at epoch %d: %w: %w", p.ID, epoch, ErrNotReplica, leaseErr)
	}
	hasReplica := cur.InSync(c.config.NodeID) || cur.IsLearner(c.config.NodeID)
	if !c.namesSelf(m) || !hasReplica {
		return fmt.Errorf("accept for %s at epoch %d: %w", p.ID, epoch, ErrNotReplica)
	}
	if own.state == copyDropping {
		return fmt.Errorf("accept for %s at epoch %d: %w: %w", p.ID, epoch, ErrNotReplica, errDropping)
	}

	// A recovery of the map sees only the configurations that nodes report. If this node stored data of an epoch that it
	// cannot report, the recovery could trust a replica that this epoch has removed, and lose acknowledged writes.
	if epoch > cur.Epoch {
		return fmt.Errorf("accept for %s at epoch %d: %w yet, its map has epoch %d", p.ID, epoch, ErrNotReplica, cur.Epoch)
	}

	own.state = copyHeld
	own.epoch = epoch
	own.lineage = cur.Lineage
	return nil
}
