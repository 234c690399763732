package dataplane

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// transactionTotals sums the locks and commit records of this node's primaries, and finds the age of the oldest lock.
func (n *DataNode) transactionTotals() (all replica.TransactionStatus) {
	for _, e := range n.executors {
		for _, t := range e.Status().Transactions {
			all.Locks += t.Locks
			all.CommitRecords += t.CommitRecords
			all.OldestLock = max(all.OldestLock, t.OldestLock)
		}
	}
	return all
}

// oldLocks returns the oldest locks of this node's primaries, the oldest first.
func (n *DataNode) oldLocks() (old []status.OldLock) {
	if !n.ready.Load() {
		return nil
	}

	for _, e := range n.executors {
		for _, t := range e.Status().Transactions {
			if t.OldestLock >= status.OldLockAge {
				old = append(old, status.OldLock{
					Partition:  t.Partition,
					Home:       t.OldestLockHome,
					Age:        mapjson.Seconds(t.OldestLock),
					LockedKeys: t.LockedKeys,
				})
			}
		}
	}

	slices.SortFunc(old, func(a, b status.OldLock) int {
		return cmp.Or(cmp.Compare(b.Age, a.Age), cmp.Compare(a.Partition, b.Partition))
	})
	return old[:min(len(old), status.MaxOldLocks)]
}
