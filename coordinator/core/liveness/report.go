package liveness

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// Report is what a node says about itself in a heartbeat.
type Report struct {
	// MapVersion is the version of the newest map that the node has applied.
	MapVersion uint64 `json:"map_version"`
	// MapHistory is that map's history: see partition.Stamp.
	MapHistory uint64 `json:"map_history"`
	// MapPending is how long the node has had a newer map without applying it.
	MapPending time.Duration `json:"map_pending_ns"`
	// OldestFsync is how long the oldest unfinished fsync has been under way.
	OldestFsync time.Duration `json:"oldest_fsync_ns"`
	// OldestUnsynced is how long the oldest log entry has waited to be synced. It also grows
	// on a healthy disk that gets many writes at once.
	OldestUnsynced time.Duration `json:"oldest_unsynced_ns"`
	// NotServing lists the partitions that the node is primary of and does not serve.
	NotServing []NotServing `json:"not_serving,omitempty"`
	// Leaving says that the node is shutting down, or cannot continue. It has revoked its read grants,
	// and waits for successors.
	Leaving bool `json:"leaving,omitempty"`
	// Learners is the progress of the node's learners.
	Learners []Learner `json:"learners,omitempty"`
	// CorruptReplicas lists the node's marked replicas until it has discarded them, sorted by
	// partition.
	CorruptReplicas []CorruptReplica `json:"corrupt_replicas,omitempty"`
	// UnverifiedReplicas lists the partitions whose logs may have lost their end before the node started, and have
	// not been compared with another log since (rule T4). The list is sorted.
	UnverifiedReplicas []partition.ID `json:"unverified_replicas,omitempty"`
	// UnreachableNodes lists the nodes of the map to which the node has had no connection for
	// some seconds.
	UnreachableNodes []partition.NodeID `json:"unreachable_nodes,omitempty"`
	// SlowNodes lists the nodes whose disks or processes delayed writes of the node's primaries.
	// It may contain the node itself.
	SlowNodes []partition.NodeID `json:"slow_nodes,omitempty"`
	Load      Load               `json:"load"`
	// Notices are findings that only this node knows, at most MaxNotices. They only become events.
	Notices []Notice `json:"notices,omitempty"`
	// Leaderless is how long the node has heard of no leading coordinator. The node still reports it
	// for some seconds after it has heard of one again.
	Leaderless time.Duration `json:"leaderless_ns,omitempty"`
	// Stuck says that the goroutine of some replicas has been blocked for many seconds.
	Stuck bool `json:"stuck,omitempty"`
	// Resigned says that the process shuts down, and never again serves a read beside eligible replicas (rule C5).
	Resigned bool `json:"resigned,omitempty" cluster_version:"3"`
	// IntactWAL says that no start has found a sign of damage since all logs of the node were verified (rule T5).
	IntactWAL bool `json:"intact_wal,omitempty" cluster_version:"3"`
	// WaitingLogs lists the unverified logs that have found no other one to compare with, sorted by partition.
	WaitingLogs []WaitingLog `json:"waiting_logs,omitempty" cluster_version:"3"`
}

// WaitingLog is the unverified log of an in-sync replica that waits for another one (rule T5).
type WaitingLog struct {
	Partition partition.ID     `json:"partition"`
	Epoch     partition.Epoch  `json:"epoch"` // the adopted epoch
	End       partition.LogEnd `json:"end"`
	For       time.Duration    `json:"for_ns"` // the time since the node started
}

// MaxNotices limits the notices of a heartbeat.
const MaxNotices = 16

// The kinds of notices. The leader ignores others.
const (
	ReplicaCorrupt      = state.ReplicaCorrupt
	LearnerPaused       = state.LearnerPaused
	CertificateExpiring = state.CertificateExpiring
	KeyHot              = state.KeyHot
	TooManyConnections  = state.TooManyConnections
)

// Notice is a finding that a node reports for as long as it lasts, and at least for a second. It has no free
// text, so it cannot name a key.
type Notice struct {
	Kind      state.ConditionKind `json:"kind"`
	Partition partition.ID        `json:"partition"` // the partition, for ReplicaCorrupt, LearnerPaused and KeyHot
	Learner   partition.NodeID    `json:"learner"`   // the learner, for LearnerPaused
	// Value is the key's requests per second for KeyHot, the limit for TooManyConnections, and the expiry in Unix
	// seconds for CertificateExpiring.
	Value int64 `json:"value"`
}

// NotServing is a partition that its primary does not serve.
type NotServing struct {
	Partition partition.ID    `json:"partition"`
	Epoch     partition.Epoch `json:"epoch"`
	For       time.Duration   `json:"for_ns"`
}

// Learner is the progress of a learner.
type Learner struct {
	Partition         partition.ID    `json:"partition"`
	Epoch             partition.Epoch `json:"epoch"`
	DurableSequence   uint64          `json:"durable_sequence"`   // the last sequence on disk
	CommittedSequence uint64          `json:"committed_sequence"` // the last sequence known to be committed
	// CopiedBytes and TotalBytes are the received and the approximate total size of the snapshot
	// that is being copied. Both are 0 if there is none.
	CopiedBytes int64 `json:"bytes"`
	TotalBytes  int64 `json:"total_bytes"`
	// NoSpace says that the node has rejected the snapshot, and still lacks the disk space for it.
	NoSpace bool `json:"no_space,omitempty"`
}

// CorruptReplica is a replica whose data failed a check.
type CorruptReplica struct {
	Partition partition.ID `json:"partition"`
	// Epoch is the one that the replica has adopted. The coordinators remove the replica only from that epoch.
	// It is zero once they have.
	Epoch partition.Epoch `json:"epoch"`
	Mark  partition.Mark  `json:"mark"`
}

// Load is a node's work and disk space.
type Load struct {
	Operations  uint64 `json:"operations"` // the number of operations since the start of the process
	StoredBytes uint64 `json:"bytes"`      // the bytes on disk
	FreeBytes   uint64 `json:"free_bytes"` // the bytes left on the disk
	DiskFull    bool   `json:"disk_full"`  // FreeBytes is below the node's reserve
	// HeadroomBytes is the part of FreeBytes that copies of replicas must leave free. Zero means no limit.
	HeadroomBytes uint64 `json:"headroom_bytes"`
	// ReserveBytes is the part of HeadroomBytes that writes must leave free too. A node that has used half of the
	// rest gives replicas away.
	ReserveBytes uint64 `json:"reserve_bytes"`
	// LargestReplicas has the node's MaxLargestReplicas largest replicas, or all if it has fewer. Without them,
	// each replica counts as one of average size.
	LargestReplicas []ReplicaSize `json:"largest_replicas,omitempty"`
}

// MaxLargestReplicas limits the sizes in a heartbeat.
const MaxLargestReplicas = 32

// ReplicaSize is the disk space that a replica takes.
type ReplicaSize struct {
	Partition partition.ID `json:"partition"`
	Bytes     uint64       `json:"bytes"`
}

// CorruptPartitions returns the partitions of CorruptReplicas.
func (r *Report) CorruptPartitions() []partition.ID {
	var out []partition.ID
	for _, one := range r.CorruptReplicas {
		out = append(out, one.Partition)
	}
	return out
}
