package protocol

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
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
	Node   partition.NodeID // or the coordinator's ID
	// DiskLost, of ActionRemove: the node's process is stopped for good, and the replicas on
	// its disk are given up.
	DiskLost bool
	// Confirmed, of ActionRemove with DiskLost: remove the node. Without it, the reply only
	// says what may be lost.
	Confirmed bool
	Weight    uint32                    // of ActionWeight
	Rebalance partition.RebalanceChange // of ActionRebalance
	Store     partition.StoreID         // of ActionAcceptStart; 0 if only one store waits
	Moves     []partition.ID            // of ActionCancelMoves: the partitions; none for all moves
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
	// IncarnationNumber, of ActionRemove with DiskLost, is the incarnation that the operator
	// decided about; 0 for the current one.
	IncarnationNumber uint64
}
