package dataplane

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/dataplane/executor"
	"github.com/holdfast-io/holdfast/dataplane/replica"
)

// unreachableAfter is how long the data link to a node must be down before a heartbeat reports it.
const unreachableAfter = 3 * time.Second

// heartbeat returns the contents of the next heartbeat. The coordinators' client calls it from the
// start of join on, when there are no replicas to report yet.
func (n *DataNode) heartbeat() cluster.Report {
	r := cluster.Report{OldestFsync: n.storage.LogStall(), OldestUnsynced: n.storage.LogQueueAge()}
	r.Load.FreeBytes, r.Load.DiskFull = uint64(max(0, n.storage.DiskFree())), n.storage.DiskFull()
	// The headroom is a share of the space that this node can use, not of the disk, which others may fill.
	stored := n.storage.FileBytes()
	usable := max(0, stored+n.storage.DiskFree()-n.cfg.DiskReserve)
	r.Load.StoredBytes, r.Load.HeadroomBytes = uint64(stored), uint64(max(0, n.cfg.DiskReserve)+usable/100*int64(n.cfg.DiskHeadroom))
	// A node that failed may still send heartbeats for a while. It must not count as alive: the
	// coordinators would believe its heartbeats, and not the nodes that accuse it (C4).
	r.Leaving = n.leaving.grantsSettled.Load() || n.Err() != nil
	if !n.ready.Load() {
		return r
	}
	stamp := n.executors.MapStamp()
	r.MapVersion, r.MapHistory = stamp.Version, stamp.History
	r.CorruptReplicas, r.UnreachableNodes, r.SlowNodes = n.corruptReplicas(), n.links.Unreachable(unreachableAfter), n.executors.SlowNodes()
	now := n.cfg.Clock()
	for _, e := range n.executors {
		r.Load.Operations += e.Answered()
		n.reportStatus(&r, e.Status(), now)
	}
	return r
}

// reportStatus adds the pending takeovers and the learners of an executor.
func (n *DataNode) reportStatus(r *cluster.Report, s *executor.Status, now replica.Time) {
	first := len(r.NotServing)
	r.NotServing = slices.Grow(r.NotServing, len(s.PendingTakeovers))[:first+len(s.PendingTakeovers)]
	for i, t := range s.PendingTakeovers {
		to := &r.NotServing[first+i]
		to.Partition, to.Epoch, to.For = t.Partition, t.Epoch, now.Sub(t.Since)
	}
	first = len(r.Learners)
	r.Learners = slices.Grow(r.Learners, len(s.CatchingUp))[:first+len(s.CatchingUp)]
	for i, c := range s.CatchingUp {
		to := &r.Learners[first+i]
		to.Partition, to.Epoch, to.DurableSequence, to.CommittedSequence = c.Partition, c.Epoch, c.Durable, c.Committed
		to.CopiedBytes, to.TotalBytes = n.snapshots.receiver.Progress(c.Partition)
	}
}
