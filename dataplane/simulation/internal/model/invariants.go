// Package model contains what the simulator and the random walk share: the invariants of replication, and the
// heartbeat of a modelled node. It is stateless and depends on neither of its callers.
//
// Names such as W3 refer to the numbered rules of the replication protocol.
package model

import (
	"bytes"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// SameEntry reports whether two entries have the same position and content.
func SameEntry(a, b *entry.Entry) bool {
	if a == b {
		return true
	}

	sameHeader := a.Position == b.Position && a.Kind == b.Kind && a.LoggedAt == b.LoggedAt
	sameRequest := a.Request == b.Request && a.LowestOpen == b.LowestOpen &&
		SameIdempotency(a.Idempotency, b.Idempotency)
	if !sameHeader || !sameRequest {
		return false
	}

	sameEffect := a.Existed == b.Existed && a.Refreshed == b.Refreshed && a.NoEffect == b.NoEffect && a.Expires == b.Expires
	sameData := a.Format == b.Format && bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
	return sameEffect && sameData
}

// SameIdempotency reports whether both are nil, or have the same key and fingerprint.
func SameIdempotency(a, b *entry.Idempotency) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b
}

// CheckApplied checks an entry that a replica applies: it is in the committed log, or continues that log (W3, Q5).
func CheckApplied(committed []*entry.Entry, e *entry.Entry) error {
	n := uint64(len(committed))
	switch {
	case e.Sequence > n+1:
		return violation.Divergence.Errorf("the last committed entry is %d", n)
	case e.Sequence <= n && !SameEntry(committed[e.Sequence-1], e):
		return violation.Divergence.Errorf("another entry %d is committed, of epoch %d",
			e.Sequence, committed[e.Sequence-1].Epoch)
	case e.Sequence > n && n > 0 && e.LoggedAt < committed[n-1].LoggedAt:
		return violation.Expiry.Errorf("logged time goes back from %d to %d", committed[n-1].LoggedAt, e.LoggedAt)
	}
	return nil
}

// IsPreserved reports whether a replica may apply uncommitted entries, because it only keeps them for the quarantine.
// The coordinators have ended its lineage at an earlier point of the log, so no reader sees them (T5).
func IsPreserved(v *replica.View, m *partition.Map, id partition.ID) bool {
	isDiverged := v != nil && v.Diverged
	return isDiverged && len(m.SwitchpointsOf(id)) > 0 && v.Lineage != m.Partitions[id].Lineage
}

// CheckComplete checks that each in-sync and eligible replica stores all committed entries on disk (W3, C5). onDisk
// returns how many of them a replica stores, and false if a fault has removed some.
func CheckComplete(c *partition.Configuration, committed uint64, onDisk func(partition.Replica) (uint64, bool)) error {
	for _, list := range [2][]partition.Replica{c.Replicas, c.Eligible} {
		for _, r := range list {
			if stored, isIntact := onDisk(r); isIntact && stored < committed {
				return fmt.Errorf("%s has %d of %d committed entries on disk (epoch %d, in sync %v, eligible %v)",
					r.Node, stored, committed, c.Epoch, partition.NodeIDs(c.Replicas), partition.NodeIDs(c.Eligible))
			}
		}
	}
	return nil
}

// CheckDiscard checks that the map does not rely on a copy that its node deletes or replaces (C9, K3).
func CheckDiscard(c *partition.Configuration, discarded partition.Replica) error {
	for _, r := range c.Complete() {
		if r == discarded {
			return fmt.Errorf("%s discards a copy that is in sync or eligible in epoch %d", r.Node, c.Epoch)
		}
	}
	return nil
}

// CheckReader checks that a replica cannot serve stale reads. v, now and logEnd describe that replica, while epoch and
// committed describe the primary that serves on another node. The replica must not read as the primary of an earlier
// epoch (L3), nor as a secondary whose log lacks a committed entry (R1).
func CheckReader(v *replica.View, now replica.Time, logEnd uint64, epoch partition.Epoch, committed uint64) error {
	switch {
	case v.MayRead(now) && v.Epoch < epoch:
		return fmt.Errorf("it may read as the primary of epoch %d, but epoch %d is served", v.Epoch, epoch)
	case v.MayReadClean(now) && logEnd < committed:
		return fmt.Errorf("it may read under a grant of epoch %d with %d of %d committed entries",
			v.Epoch, logEnd, committed)
	}
	return nil
}
