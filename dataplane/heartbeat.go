package dataplane

import (
	"cmp"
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

	// A node that shuts down asks for its partitions to be handed over only after it has ended its read grants.
	r.Resigned = n.leaving.grantsSettled.Load()

	// A node that failed may still send heartbeats for a while. It must not count as alive, or the coordinators would
	// reject the proposals of other nodes to remove its unresponsive replicas (C4).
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

	// The headroom is the space that new replicas must leave free for writes. It is a share of the space that this
	// node can use, and not of the whole disk, which other programs may fill.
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

// reportRegistered adds the replicas that do not run yet, and whether they are marked as corrupt. All of them are
// unverified, because their logs have not been compared with those of other replicas.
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
