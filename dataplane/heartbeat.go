package dataplane

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// unreachableAfter is how long the data link to a node must be down before a heartbeat reports it.
const unreachableAfter = 3 * time.Second

// A heartbeater collects what the node tells the coordinators in each heartbeat. From these reports they decide whether
// the node is alive, which of its replicas they can rely on, and whether it has room for more.
type heartbeater struct {
	scope    *scope
	replicas *localReplicas
	storage  *storage.Engine
	links    *peer.Links
	requests *request.Service
	gateway  *gateway.Gateway

	registered   []partition.StoredReplica // the replicas with which the node has registered
	diskReserve  int64
	diskHeadroom int
}

// report returns the contents of the next heartbeat. The coordinators' client also calls it
// during join, when only the registered replicas are known.
func (h *heartbeater) report() mapclient.Report {
	r := mapclient.Report{OldestFsync: h.storage.WALStall(), OldestUnsynced: h.storage.WALQueueAge()}
	h.reportDisk(&r)
	r.IntactWAL = h.storage.HasIntactWAL()

	// A node that shuts down asks for its partitions to be handed over only after it has ended its read grants.
	r.Resigned = h.scope.resigned.Load()

	// A node that failed may still send heartbeats for a while. It must not count as alive, or the coordinators would
	// reject the proposals of other nodes to remove its unresponsive replicas (C4).
	r.Leaving = r.Resigned || h.scope.err() != nil

	if !h.scope.isRunning() {
		reportRegistered(&r, h.registered)
		return r
	}

	stamp := h.replicas.executors.MapStamp()
	r.MapVersion = stamp.Version
	r.MapHistory = stamp.History
	r.CorruptReplicas = h.replicas.executors.Corrupt()
	r.UnreachableNodes = h.links.Unreachable(unreachableAfter)
	r.SlowNodes = h.replicas.executors.SlowNodes()

	now := h.scope.now()
	h.replicas.saturation.add(now, h.replicas.cold.IsSaturated(), h.storage.SlowsWrites())
	r.Stuck = h.replicas.isStuck()

	// Notices are findings that only this node knows. The coordinators turn them into events.
	expiry := status.ExpiryOf(h.requests.Certificates).Near(time.Now())
	notices := append(noticesOf(h.gateway.HealthStats(), expiry), h.replicas.observed.recentNotices(now)...)
	r.Notices = notices[:min(len(notices), mapclient.MaxNotices)]

	r.Load.Operations = h.requests.Metrics.ReadsWithoutExecutor()
	for _, e := range h.replicas.executors {
		r.Load.Operations += e.Completed()
		s := e.Status()
		r.UnverifiedReplicas = append(r.UnverifiedReplicas, s.Unverified...)
		r.WaitingLogs = append(r.WaitingLogs, s.WaitingLogs...)
		for _, t := range s.PendingTakeovers {
			pending := mapclient.NotServing{Partition: t.Partition, Epoch: t.Epoch, For: now.Sub(t.Since)}
			r.NotServing = append(r.NotServing, pending)
		}
		for _, l := range s.CatchingUp {
			l.CopiedBytes, l.TotalBytes = h.replicas.snapshots.receiver.Progress(l.Partition)
			l.NoSpace = h.replicas.snapshots.receiver.LacksSpace(l.Partition, l.Epoch)
			r.Learners = append(r.Learners, l)
		}
	}

	slices.Sort(r.UnverifiedReplicas)
	slices.SortFunc(r.WaitingLogs, func(a, b mapclient.WaitingLog) int { return cmp.Compare(a.Partition, b.Partition) })
	return r
}

// reportDisk adds the disk space, and the sizes of the largest replicas.
func (h *heartbeater) reportDisk(r *mapclient.Report) {
	usage := h.storage.DiskUsage()
	r.Load.FreeBytes = uint64(max(0, h.storage.DiskFree()))
	r.Load.DiskFull = h.storage.DiskFull()

	// The headroom is the space that new replicas must leave free for writes. It is a share of the space that this
	// node can use, and not of the whole disk, which other programs may fill.
	stored := usage.FileBytes
	usable := max(0, stored+h.storage.DiskFree()-h.diskReserve)
	r.Load.StoredBytes = uint64(stored)
	r.Load.HeadroomBytes = uint64(max(0, h.diskReserve) + usable/100*int64(h.diskHeadroom))
	r.Load.ReserveBytes = uint64(max(0, h.diskReserve))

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

// noticesOf returns the findings in a node's stats. expiry is zero unless a certificate expires soon.
func noticesOf(s status.Stats, expiry time.Time) (list []mapclient.Notice) {
	if !expiry.IsZero() {
		list = append(list, mapclient.Notice{Kind: mapclient.CertificateExpiring, Value: expiry.Unix()})
	}
	if hot := s.HotPartition; hot != nil {
		list = append(list, mapclient.Notice{
			Kind:      mapclient.KeyHot,
			Partition: hot.Partition,
			Value:     int64(hot.Requests),
		})
	}
	if s.RejectedConnections > 0 {
		list = append(list, mapclient.Notice{Kind: mapclient.TooManyConnections, Value: int64(s.MaxConnections)})
	}
	return list
}
