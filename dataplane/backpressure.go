package dataplane

import (
	"github.com/holdfast-io/holdfast/dataplane/executor"
	"github.com/holdfast-io/holdfast/dataplane/replica"
)

// Backpressure implements executor.Host. Primaries on other nodes get the same flags in the replies to
// their beacons.
func (n replicaHost) Backpressure() (s replica.Backpressure) {
	if n.storage.MemoryFull() {
		s |= replica.MemoryPressure
	}
	if n.storage.MemoryNearlyFull() {
		s |= replica.LargeValuePressure
	}
	if n.storage.DiskFull() {
		s |= replica.DiskPressure
	}
	return s
}

// logBytes returns how many bytes the logs of all replicas take in memory.
func (n *DataNode) logBytes() int64 {
	return executor.Sum(n.executors, func(s *executor.Status) int64 { return s.LogBytes })
}

// LearnerLimit implements executor.Host. There is a limit only while the logs in memory exceed
// Config.LearnerMemory. The limit is one byte less than the longest log that is kept for a learner, so
// that this learner is paused first (K1).
func (n replicaHost) LearnerLimit() int {
	if n.logBytes() <= n.cfg.LearnerMemory {
		return replica.Unlimited
	}
	return executor.Max(n.executors, func(s *executor.Status) int { return s.LearnerBytes }) - 1
}
