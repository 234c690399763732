package dataplane

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// unreachableAfter is how long the data link to a node must be down before a heartbeat reports it.
const unreachableAfter = 3 * time.Second

// heartbeat returns the contents of the next heartbeat. The coordinators' client also calls heartbeat
// during join, when only the registered replicas are known.
func (n *DataNode) heartbeat(registered []partition.StoredReplica) mapclient.Report {
	r := mapclient.Report{OldestFsync: n.storage.WALStall(), OldestUnsynced: n.storage.WALQueueAge()}
	n.reportDisk(&r)
	r.IntactWAL = n.storage.HasIntactWAL()
	r.Resigned = n.leaving.grantsSettled.Load()

	// A node that failed may still send heartbeats for a while. Such a node must not count as alive:
	// the coordinators would believe the heartbeats, and not the accusations of other nodes (C4).
	r.Leaving = r.Resigned || n.Err() != nil

	if !n.ready.Load() {
		reportRegistered(&r, registered)
		return r
	}

	stamp := n.executors.MapStamp()
	r.MapVersion = stamp.Version
	r.MapHistory = stamp.History
	r.CorruptReplicas = n.corruptReplicas()
	r.UnreachableNodes = n.links.Unreachable(unreachableAfter)
	r.SlowNodes = n.executors.SlowNodes()

	now := n.cfg.Clock()
	n.sampleDisk(now)
	r.Stuck = n.isStuck()
	r.Notices = n.notices(now)
	r.Load.Operations = n.requestService.Metrics.ReadsWithoutExecutor()
	for _, e := range n.executors {
		r.Load.Operations += e.Completed()
		n.reportStatus(&r, e.Status(), now)
	}

	slices.Sort(r.UnverifiedReplicas)
	slices.SortFunc(r.WaitingLogs, func(a, b mapclient.WaitingLog) int { return cmp.Compare(a.Partition, b.Partition) })
	return r
}

// reportDisk adds the disk space, and the sizes of the largest replicas.
func (n *DataNode) reportDisk(r *mapclient.Report) {
	usage := n.storage.DiskUsage()
	r.Load.FreeBytes = uint64(max(0, n.storage.DiskFree()))
	r.Load.DiskFull = n.storage.DiskFull()

	// The headroom is a share of the space that this node can use, not of the disk, which others may fill.
	stored := usage.FileBytes
	usable := max(0, stored+n.storage.DiskFree()-n.cfg.DiskReserve)
	r.Load.StoredBytes = uint64(stored)
	r.Load.HeadroomBytes = uint64(max(0, n.cfg.DiskReserve) + usable/100*int64(n.cfg.DiskHeadroom))
	r.Load.ReserveBytes = uint64(max(0, n.cfg.DiskReserve))

	for _, f := range usage.Files[:min(len(usage.Files), mapclient.MaxLargestReplicas)] {
		size := mapclient.ReplicaSize{Partition: f.Partition, Bytes: uint64(f.Bytes)}
		r.Load.LargestReplicas = append(r.Load.LargestReplicas, size)
	}
}

// reportRegistered adds the marks of replicas that do not run yet. All of them are unverified.
func reportRegistered(r *mapclient.Report, registered []partition.StoredReplica) {
	for _, stored := range registered {
		if stored.IsLost() {
			continue
		}
		r.UnverifiedReplicas = append(r.UnverifiedReplicas, stored.Partition)
		if stored.Mark != partition.Unmarked {
			corrupt := mapclient.CorruptReplica{Partition: stored.Partition, Mark: stored.Mark}
			r.CorruptReplicas = append(r.CorruptReplicas, corrupt)
		}
	}
}

// reportStatus adds the pending takeovers, the unverified replicas and the learners of an executor.
func (n *DataNode) reportStatus(r *mapclient.Report, s *executor.Status, now replica.Time) {
	r.UnverifiedReplicas = append(r.UnverifiedReplicas, s.Unverified...)
	r.WaitingLogs = append(r.WaitingLogs, s.WaitingLogs...)
	for _, t := range s.PendingTakeovers {
		pending := mapclient.NotServing{Partition: t.Partition, Epoch: t.Epoch, For: now.Sub(t.Since)}
		r.NotServing = append(r.NotServing, pending)
	}
	for _, l := range s.CatchingUp {
		l.CopiedBytes, l.TotalBytes = n.snapshots.receiver.Progress(l.Partition)
		l.NoSpace = n.snapshots.receiver.LacksSpace(l.Partition, l.Epoch)
		r.Learners = append(r.Learners, l)
	}
}

// corruptReplicas returns the corrupt replicas of this node, sorted by partition.
func (n *DataNode) corruptReplicas() (corrupt []mapclient.CorruptReplica) {
	for _, e := range n.executors {
		corrupt = append(corrupt, e.Status().Corrupt...)
	}
	slices.SortFunc(corrupt, func(a, b mapclient.CorruptReplica) int { return cmp.Compare(a.Partition, b.Partition) })
	return corrupt
}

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

// Report implements executor.Host.
func (n replicaHost) Report(o replica.Observation) {
	attrs := []any{slog.String("partition", o.Partition.String()), slog.Uint64("sequence", o.Sequence)}

	switch o.Kind {
	case replica.HoldEnded:
		n.recordHold(o.Pause)
	case replica.HashesEqual:
		n.metrics.HashesEqual.Inc()
	case replica.HashesDiffer:
		n.metrics.HashesDiffer.Inc()
		if o.CorruptNode == "" {
			n.cfg.Logger.Error("replicas differ, and no majority shows which is right; "+
				"see the runbook \"A replica is corrupt\"", attrs...)
			return
		}
		n.cfg.Logger.Error("replicas differ; replacing the one that differs from the majority",
			append(attrs, slog.String("node", string(o.CorruptNode)))...)
	case replica.CorruptReplica:
		n.cfg.Logger.Error("corrupt replica; replacing it as soon as an intact one is live",
			append(attrs, slog.String("reason", o.Reason))...)
		n.noticeLog.add(n.cfg.Clock(), mapclient.Notice{Kind: mapclient.ReplicaCorrupt, Partition: o.Partition})
		n.metrics.ReplicasCorrupted.Inc()
	case replica.LearnerPaused:
		n.metrics.LearnersPaused.Inc()
		notice := mapclient.Notice{Kind: mapclient.LearnerPaused, Partition: o.Partition, Learner: o.Learner}
		n.noticeLog.add(n.cfg.Clock(), notice)
		attrs = append(attrs,
			slog.String("node", string(o.Learner)), slog.String("reason", o.Reason), slog.Duration("pause", o.Pause))
		n.cfg.Logger.Warn("learner paused; retrying later", attrs...)
	case replica.SlowNode:
		n.cfg.Logger.Warn("slow node delays writes; removing it from in-sync sets if enough other replicas are in sync",
			slog.String("node", string(o.Slow)), slog.Duration("took", o.AckTime))
	case replica.InvalidEntries:
		n.metrics.EntriesRejected.Inc()
		n.cfg.Logger.Error("rejected entries with a gap or out of order; the primary resends them",
			append(attrs, slog.String("node", string(o.Sender)))...)
	}
}
