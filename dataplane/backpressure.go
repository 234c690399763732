package dataplane

import (
	"github.com/holdfast-io/holdfast/dataplane/executor"
	"github.com/holdfast-io/holdfast/dataplane/replica"
)

// backpressure returns which resources this node is short of. Primaries on other nodes get the same
// flags in the replies to their beacons.
func (n *DataNode) backpressure() (s replica.Backpressure) {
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

// learnerLimit returns how many bytes of its log a primary may keep for one learner. A negative
// number means no limit. There is a limit only while the logs in memory exceed
// Config.LearnerMemory. It is one byte less than the learner with the longest retained log needs,
// so that its primary pauses that learner first (K1).
func (n *DataNode) learnerLimit() int {
	if n.logBytes() <= n.cfg.LearnerMemory {
		return -1
	}
	return executor.Max(n.executors, func(s *executor.Status) int { return s.LearnerBytes }) - 1
}
