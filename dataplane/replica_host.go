package dataplane

import (
	"errors"
	"log/slog"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/executor"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// replicaHost is the part of the node that the executors and their groups use. The embedded DataNode
// provides Fenced.
type replicaHost struct{ *DataNode }

// Open implements replica.Driver.
func (h replicaHost) Open(id partition.ID, lineage uint32) replica.State {
	state := h.storage.CreatePartition(id, lineage)
	h.published.Install(id, state)
	return state
}

// Publish implements replica.Driver.
func (h replicaHost) Publish(id partition.ID, view *replica.View) {
	if hasTakenOver := h.published.Publish(id, view); hasTakenOver {
		h.metrics.Takeovers.Inc()
	}
}

// Drop implements replica.Driver. It does not wait for the disk.
func (h replicaHost) Drop(id partition.ID) {
	finish := h.storage.BeginDrop(id)
	h.published.Remove(id)
	h.workers.Go(func() {
		switch err := finish(); {
		case err == nil:
			h.metrics.ReplicasDeleted.Inc()
			h.cfg.Logger.Info("replica deleted, because its partition has moved away",
				slog.String("partition", id.String()))
		case !errors.Is(err, storage.ErrClosed):
			h.cfg.Logger.Error("replica not deleted; retrying after the next start of the node",
				slog.String("partition", id.String()), slog.Any("err", err))
		}
	})
}

// Preserve implements replica.Driver.
func (h replicaHost) Preserve(id partition.ID) bool { return h.storage.Preserve(id) }

// Recover implements executor.Host.
func (h replicaHost) Recover(o replica.Overdue) { h.requestService.Recover(o) }

// Backpressure implements executor.Host. Primaries on other nodes get the same flags in the replies to
// their beacons.
func (h replicaHost) Backpressure() replica.Backpressure {
	pressure := replica.BacklogPressure(h.storage.FlushBacklog())
	if h.storage.DiskFull() {
		pressure |= replica.DiskPressure
	}
	// Together with DiskPressure, LowDiskSpace means that the disk still accepts renewals of TTLs, which an exhausted
	// disk does not.
	if h.storage.DiskSpaceLow() && !h.storage.DiskExhausted() {
		pressure |= replica.LowDiskSpace
	}
	return pressure
}

// LearnerLimit implements executor.Host. There is a limit only while the logs in memory exceed
// Config.LearnerMemory. The limit is one byte less than the longest log that is kept for a learner, so
// that this learner is paused first (K1).
func (h replicaHost) LearnerLimit() int {
	if h.logBytes() <= h.cfg.LearnerMemory {
		return replica.Unlimited
	}
	return executor.Max(h.executors, func(s *executor.Status) int { return s.LearnerBytes }) - 1
}

// logBytes returns how many bytes the logs of all replicas take in memory.
func (n *DataNode) logBytes() int64 {
	return executor.Sum(n.executors, func(s *executor.Status) int64 { return s.LogBytes })
}
