package protocol

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/access"
)

// AdminAction is what an admin command does.
type AdminAction uint8

// The actions. Their numbers are part of the protocol.
const (
	ActionDrain AdminAction = iota + 1
	ActionUndrain
	ActionRemove
	ActionWeight
	ActionRebalance
	ActionAddCoordinator
	ActionRemoveCoordinator
	ActionAcceptStart
	ActionCancelMoves
	ActionNewLineage
)

var adminActionNames = [...]string{ActionDrain: "drain", ActionUndrain: "undrain", ActionRemove: "remove", ActionWeight: "weight", ActionRebalance: "rebalance",
	ActionAddCoordinator: "add coordinator", ActionRemoveCoordinator: "remove coordinator", ActionAcceptStart: "accept-start", ActionCancelMoves: "cancel moves",
	ActionNewLineage: "new-lineage"}

// String returns the action's name, as the command line has it.
func (a AdminAction) String() string {
	if a == 0 || int(a) >= len(adminActionNames) {
		return fmt.Sprintf("action %d", uint8(a))
	}
	return adminActionNames[a]
}

// AdminRequest is an operator's command about a node, a coordinator or the rebalancing.
type AdminRequest struct {
	Action AdminAction
	Node   partition.NodeID // the ID of the node or of the coordinator
	// DiskLost, of ActionRemove: the node's process is stopped for good, and the replicas on
	// its disk are given up.
	DiskLost bool
	// Confirmed, of ActionRemove with DiskLost: remove the node. Without it, the reply only
	// says what may be lost.
	Confirmed bool
	Weight    uint32                    // the argument of ActionWeight
	Rebalance partition.RebalanceChange // the argument of ActionRebalance
	Store     partition.StoreID         // the argument of ActionAcceptStart; it may be NoStore if only one store waits
	Moves     []partition.ID            // the partitions for ActionCancelMoves; an empty list means all
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
	// IncarnationNumber, of ActionRemove with DiskLost, is the incarnation that the operator
	// decided about; 0 for the current one.
	IncarnationNumber uint64
}

// RecoverPartitionRequest is an operator's command for a partition without a primary.
type RecoverPartitionRequest struct {
	Partition     partition.ID
	Node          partition.NodeID // the new primary; "" for the best one
	AllowDataLoss bool             // the leader may promote a replica that lacks acknowledged writes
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
	Confirmed       bool               // without this flag, the reply is a preview
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
}

// ChangeAccessRequest is an operator's change of the access table. The leader sets the times in it.
type ChangeAccessRequest struct {
	Change access.Change `codec:"-"` // Change follows the message, with its kind
	TTL    time.Duration // the lifetime of a new token, or 0 if the token does not expire
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
}
