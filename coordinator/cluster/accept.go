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
	// replica nor a learner of the partition.
	ErrNotReplica = errors.New("this node has no replica of the partition")
)

// Accept checks whether this node may store data that a primary sent in the given epoch.
// If so, it remembers the epoch and returns nil.
//
// A receiver must call Accept for writes, copies and takeovers while holding the lock that
// protects its data. This ensures that no data from an old epoch is stored after a later primary
// has read the data. The primary must also call Accept before it stores a write locally.
//
// The error wraps ErrStaleEpoch if this node knows a later epoch, ErrNotReplica if the node has
// no replica of the partition or its hook of OnDrop still runs, ErrFenced if the node was fenced, and
// ErrNotPlaced if its map has no placement yet. In an ephemeral cluster, a node whose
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

	// An accepted epoch fences older primaries even before the map with that epoch has arrived.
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

	own.state = copyHeld
	own.epoch = epoch
	own.lineage = cur.Lineage
	return nil
}
