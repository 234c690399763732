package protocol

import (
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// AdminAction is what an admin command does.
type AdminAction uint8

// The actions. Their numbers are part of the protocol.
const (
	DrainNode AdminAction = iota + 1
	UndrainNode
	RemoveNode
	SetWeight
	SetRebalance
	AddCoordinator
	RemoveCoordinator
	AcceptIncarnation
	CancelMoves
	NewLineage
)

var adminActionNames = [...]string{DrainNode: "drain", UndrainNode: "undrain", RemoveNode: "remove", SetWeight: "weight", SetRebalance: "rebalance",
	AddCoordinator: "add coordinator", RemoveCoordinator: "remove coordinator", AcceptIncarnation: "accept-start", CancelMoves: "cancel moves",
	NewLineage: "new-lineage"}

// String returns the action's name, as the command line has it.
func (a AdminAction) String() string {
	if a == 0 || int(a) >= len(adminActionNames) {
		return fmt.Sprintf("action %d", uint8(a))
	}
	return adminActionNames[a]
}

// AdminCommand is an operator's command about a node, a coordinator or the rebalancing.
type AdminCommand struct {
	Action AdminAction
	Node   partition.NodeID // or the coordinator's ID
	// DiskLost, of RemoveNode: the node's process is stopped for good, and the replicas on
	// its disk are given up.
	DiskLost bool
	// Confirmed, of RemoveNode with DiskLost: remove the node. Without it, the reply only
	// says what may be lost.
	Confirmed bool
	Weight    uint32                    // of SetWeight
	Rebalance partition.RebalanceChange // of SetRebalance
	Store     partition.StoreID         // of AcceptIncarnation; 0 if only one store waits
	Moves     []partition.ID            // of CancelMoves: the partitions; none for all moves
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
	// IncarnationNumber, of RemoveNode with DiskLost, is the incarnation that the operator
	// decided about; 0 for the current one.
	IncarnationNumber uint64
}
