package dataplane

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
)

// registerGauges registers the gauges that are computed from the state of the replicas.
func (n *DataNode) registerGauges() {
	sum := func(value func(*executor.Status) int) func() float64 {
		return func() float64 { return float64(executor.Sum(n.executors, value)) }
	}
	gauge := n.registry.GaugeFunc

	gauge("partitions_primary", "Partitions that this node serves as primary.",
		sum(func(s *executor.Status) int { return s.Serving }))
	gauge("primary_keys", "Keys in the partitions that this node serves as primary.",
		func() float64 { return float64(n.published.PrimaryKeys()) })
	gauge("partitions_secondary", "Partitions that have a secondary on this node.",
		sum(func(s *executor.Status) int { return s.Secondaries }))
	gauge("partitions_learner", "Partitions that have a learner on this node.",
		sum(func(s *executor.Status) int { return s.Learners }))
	gauge("partitions_not_serving", "Partitions that this node should serve as primary, and does not serve yet.",
		sum(func(s *executor.Status) int { return s.NotServing }))

	gauge("replication_log_bytes", "Bytes of the partitions' logs in memory.",
		func() float64 { return float64(n.logBytes()) })
	gauge("replication_lag_entries", "Uncommitted entries of the partition that has the most.", func() float64 {
		return float64(executor.Max(n.executors, func(s *executor.Status) uint64 { return s.Uncommitted }))
	})
	gauge("operations_waiting_bytes", "Memory of operations that are accepted and not completed.", func() float64 {
		waiting := int64(0)
		for _, e := range n.executors {
			waiting += e.HeldBytes()
		}
		return float64(waiting)
	})

	gauge("transaction_commit_records", "Commit records at this node's primaries.",
		func() float64 { return float64(n.transactionTotals().CommitRecords) })
	gauge("transaction_locks", "Locks of transactions at this node's primaries.",
		func() float64 { return float64(n.transactionTotals().Locks) })
	gauge("transaction_oldest_lock_seconds", "Age of the oldest lock at this node's primaries; 0 without locks.",
		func() float64 { return n.transactionTotals().OldestLock.Seconds() })

	gauge("watch_history_bytes", "Bytes of the newest changes that are kept for watches.",
		func() float64 { return float64(n.history.Bytes()) })
	gauge("longest_hold_seconds",
		"The longest time for which a backup has stopped the commits of a primary on this node, "+
			"since the node's start.",
		func() float64 { return time.Duration(n.longestHold.Load()).Seconds() })

	gauge("slow_nodes",
		"Nodes whose disk or process delays the writes of this node's primaries. "+
			"This node is counted if its own disk is slow.",
		func() float64 { return float64(len(n.executors.SlowNodes())) })
	gauge("disk_saturation",
		"Share of about the last 10 s in which cold reads queued, or writes waited for flushes: "+
			"the larger of the two, from 0 to 1.",
		func() float64 { return n.saturation.get().Max() })
	gauge("corrupt_replicas", "Corrupt replicas on this node that are not replaced yet.",
		func() float64 { return float64(len(n.corruptReplicas())) })
	gauge("map_version", "Version of the newest map that all executors have.",
		func() float64 { return float64(n.executors.MapStamp().Version) })
}
