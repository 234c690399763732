package liveness

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// Report is a node's description of itself in a heartbeat.
type Report struct {
	// MapVersion is the version of the newest map that the node has applied.
	MapVersion uint64 `json:"map_version"`
	// MapHistory is that map's history: see partition.Stamp.
	MapHistory uint64 `json:"map_history"`
	// MapPending is how long a newer map has been waiting for the node to apply it.
	MapPending time.Duration `json:"map_pending_ns"`

	// OldestFsync is how long the oldest unfinished fsync has been under way.
	OldestFsync time.Duration `json:"oldest_fsync_ns"`
	// OldestUnsynced is how long the oldest log entry has waited to be synced. It also grows
	// on a healthy disk that gets many writes at once.
	OldestUnsynced time.Duration `json:"oldest_unsynced_ns"`

	// NotServing lists the partitions that the node does not serve although it is their primary.
	NotServing []NotServing `json:"not_serving,omitempty"`
	// Leaving means that the node is shutting down or cannot continue. It has revoked its read grants,
	// and is waiting for successors.
	Leaving bool `json:"leaving,omitempty"`

	// Learners is the progress of the node's learners.
	Learners []Learner `json:"learners,omitempty"`
	// CorruptReplicas lists the corrupt replicas that the node has not discarded yet, sorted by partition.
	CorruptReplicas []CorruptReplica `json:"corrupt_replicas,omitempty"`
	// UnverifiedReplicas lists the partitions whose logs may have lost their tail before the node started, and
	// were not compared with another log since (rule T4). The list is sorted.
	UnverifiedReplicas []partition.ID `json:"unverified_replicas,omitempty"`

	// UnreachableNodes lists the nodes of the map that this node has been unable to reach for several seconds.
	UnreachableNodes []partition.NodeID `json:"unreachable_nodes,omitempty"`
	// SlowNodes lists the nodes whose disks, processes or networks delay the node's primaries.
	// It may contain the node itself.
	SlowNodes []partition.NodeID `json:"slow_nodes,omitempty"`

	Load Load `json:"load"`
	// Notices lists up to MaxNotices findings that only this node knows. They are used only for events.
	Notices []Notice `json:"notices,omitempty"`
	// Leaderless is how long the node knew of no leading coordinator. The node keeps reporting the value
	// for a few seconds after it learns of a new leader.
	Leaderless time.Duration `json:"leaderless_ns,omitempty"`

	// Stuck means that the goroutine that drives some of the replicas has been blocked for many seconds.
	Stuck bool `json:"stuck,omitempty"`
	// Resigned means that the process is shutting down, and will never again serve a read for a partition
	// with eligible replicas (rule C5).
	Resigned bool `json:"resigned,omitempty" cluster_version:"3"`
	// IntactWAL means that no startup found any sign of damage since all the node's logs were last verified (rule T5).
	IntactWAL bool `json:"intact_wal,omitempty" cluster_version:"3"`
	// WaitingLogs lists the unverified logs that cannot be compared with any other log, sorted by partition.
	WaitingLogs []WaitingLog `json:"waiting_logs,omitempty" cluster_version:"3"`
}

// WaitingLog is the unverified log of an in-sync replica that is waiting for another log to compare with (rule T5).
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
	TTLsPaused          = state.TTLsPaused
	LearnerPaused       = state.LearnerPaused
	CertificateExpiring = state.CertificateExpiring
	KeyHot              = state.KeyHot
	TooManyConnections  = state.TooManyConnections
)

// Notice is a finding that a node reports for as long as it lasts, and for at least a second. It contains no free
// text, so it cannot reveal a key.
type Notice struct {
	Kind      state.ConditionKind `json:"kind"`
	Partition partition.ID        `json:"partition"` // for ReplicaCorrupt, TTLsPaused, LearnerPaused and KeyHot
	Learner   partition.NodeID    `json:"learner"`   // the learner, for LearnerPaused
	// Value is the key's requests per second for KeyHot, the limit for TooManyConnections, and the expiry in Unix
	// seconds for CertificateExpiring.
	Value int64 `json:"value"`
}

// NotServing is a partition that its primary does not serve.
type NotServing struct {
	Partition partition.ID    `json:"partition"`
	Epoch     partition.Epoch `json:"epoch"`
	For       time.Duration   `json:"for_ns"` // how long the partition has not been served
}

// Learner is the progress of a replica that is catching up with its primary.
type Learner struct {
	Partition         partition.ID    `json:"partition"`
	Epoch             partition.Epoch `json:"epoch"`
	DurableSequence   uint64          `json:"durable_sequence"`   // the last sequence on disk
	CommittedSequence uint64          `json:"committed_sequence"` // the last sequence known to be committed
	// CopiedBytes and TotalBytes are the received and the approximate total size of the snapshot
	// that is being copied. Both are 0 if there is none.
	CopiedBytes int64 `json:"bytes"`
	TotalBytes  int64 `json:"total_bytes"`
	// NoSpace means that the node rejected the snapshot, and still lacks the disk space for it.
	NoSpace bool `json:"no_space,omitempty"`
}

// CorruptReplica is a replica whose data failed a check.
type CorruptReplica struct {
	Partition partition.ID `json:"partition"`
	// Epoch is the epoch that the replica adopted. The coordinators remove the replica only in that epoch,
	// after which the field is zero.
	Epoch partition.Epoch `json:"epoch"`
	Mark  partition.Mark  `json:"mark"`
}

// Load describes a node's traffic and disk space.
type Load struct {
	Operations  uint64 `json:"operations"` // the number of operations since the start of the process
	StoredBytes uint64 `json:"bytes"`      // the bytes on disk
	FreeBytes   uint64 `json:"free_bytes"` // the bytes left on the disk
	DiskFull    bool   `json:"disk_full"`  // FreeBytes is below the node's reserve
	// HeadroomBytes is the part of FreeBytes that copies of replicas must leave free. Zero means no limit.
	HeadroomBytes uint64 `json:"headroom_bytes"`
	// ReserveBytes is the part of HeadroomBytes that even writes must leave free. A node sheds replicas once it
	// has used half of the remaining headroom.
	ReserveBytes uint64 `json:"reserve_bytes"`
	// LargestReplicas lists the node's largest replicas, up to MaxLargestReplicas. If it is empty, every replica
	// is assumed to be of average size.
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
	for _, replica := range r.CorruptReplicas {
		out = append(out, replica.Partition)
	}
	return out
}
