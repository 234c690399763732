package model

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// ReportReplicas adds to a heartbeat what the failure detector needs to know about a node's replicas.
func ReportReplicas(r *liveness.Report, now replica.Time, statuses func(yield func(replica.Status))) {
	statuses(func(s replica.Status) {
		if s.Mark != partition.Unmarked {
			r.CorruptReplicas = append(r.CorruptReplicas, liveness.CorruptReplica{
				Partition: s.Partition,
				Epoch:     s.MarkEpoch,
				Mark:      s.Mark,
			})
		}
		if s.Unverified {
			r.UnverifiedReplicas = append(r.UnverifiedReplicas, s.Partition)
		}
		if s.WaitedFor > 0 {
			r.WaitingLogs = append(r.WaitingLogs, liveness.WaitingLog{
				Partition: s.Partition,
				Epoch:     s.Epoch,
				End:       s.LogEnd,
				For:       s.WaitedFor,
			})
		}
		if s.NotServingSince != replica.NoTime {
			r.NotServing = append(r.NotServing, liveness.NotServing{
				Partition: s.Partition,
				Epoch:     s.Epoch,
				For:       now.Sub(s.NotServingSince),
			})
		}
	})

	slices.SortFunc(r.CorruptReplicas, func(a, b liveness.CorruptReplica) int {
		return cmp.Compare(a.Partition, b.Partition)
	})
	slices.SortFunc(r.WaitingLogs, func(a, b liveness.WaitingLog) int { return cmp.Compare(a.Partition, b.Partition) })
	slices.Sort(r.UnverifiedReplicas)
}
