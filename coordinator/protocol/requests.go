package protocol

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// ProposeChanges proposes changes of partitions. The leader accepts or refuses each of
// them on its own.
type ProposeChanges struct{ Changes []partition.Change }

// RecoverPartitionRequest is an operator's command for a partition without a primary.
type RecoverPartitionRequest struct {
	Partition     partition.ID
	Node          partition.NodeID // the new primary; "" for the best one
	AllowDataLoss bool             // promote a replica that may lack acknowledged writes
	// Confirmed, with AllowDataLoss: do it. Without it, the reply only says what may be
	// lost.
	Confirmed bool
	// Epoch is the partition's epoch that the operator decided about; 0 for the current one.
	Epoch partition.Epoch
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
}

// RecoverMapRequest is an operator's command for a frozen map: continue from what the nodes have
// reported.
type RecoverMapRequest struct {
	// ReportsRevision names the reports that the operator has seen in a preview; 0 for the
	// current ones.
	ReportsRevision uint64
	LostNodes       []partition.NodeID // their disks are given up
	Confirmed       bool               // do it; without it, the reply is a preview
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
}

// ReportRestoreRequest tells the leader that a coordinator's data directory was restored from a
// backup. The last entry in the backup's Raft log has this term and index.
type ReportRestoreRequest struct{ Term, Index uint64 }

// TimedRequest is a request with the time that its sender waits for the reply, counted
// from the arrival of the request.
type TimedRequest struct {
	Timeout time.Duration
	Request []byte // an encoded message
}

// ForwardedRequest is a request that a coordinator sends on to the leader, which never
// forwards it again.
type ForwardedRequest struct {
	Timeout time.Duration // as in TimedRequest
	Request []byte
	// AccessVersion is that of the access table by which the sender has judged the caller. The leader
	// accepts no admin command if a caller has lost a right since that table.
	AccessVersion uint64
}

// MaxRequestTimeout is the longest timeout that a request may have.
const MaxRequestTimeout = time.Minute

// DefaultTimeout stands for the timeout of a request that names none: coordinator.Timings.RequestTimeout.
const DefaultTimeout time.Duration = 0
