package dataplane

import (
	"cmp"
	"log/slog"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

// onCorruption tells a replica that its file is damaged. Storage calls it, also before the replicas have
// started, and must not wait.
func (n *DataNode) onCorruption(id partition.ID, err error) {
	n.background.Go(func() {
		select {
		case <-n.started:
			n.executors.Of(id).MarkDamaged(id, err.Error())
		case <-n.stop:
		}
	})
}

// quarantine keeps the file of a corrupt replica, so that it can be inspected after its replacement.
func (n *DataNode) quarantine(id partition.ID) {
	if n.Fenced() != nil {
		return // another process may use the data directory
	}
	n.metrics.ReplicasCorrupted.Inc()
	if err := n.storage.Quarantine(id); err != nil {
		n.cfg.Logger.Warn("file of a corrupt replica not kept in the quarantine; the replica is replaced all the same",
			slog.String("partition", id.String()), slog.Any("err", err))
	}
}

// corruptReplicas returns the corrupt replicas of this node, sorted by partition.
func (n *DataNode) corruptReplicas() (corrupt []cluster.CorruptReplica) {
	for _, e := range n.executors {
		corrupt = append(corrupt, e.Status().Corrupt...)
	}
	slices.SortFunc(corrupt, func(a, b cluster.CorruptReplica) int { return cmp.Compare(a.Partition, b.Partition) })
	return corrupt
}
