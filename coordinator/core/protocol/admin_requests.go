package protocol

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/partition"
)

// AdminAction is what an admin command does.
type AdminAction uint8

// The actions. Their numbers are part of the protocol.
const (
	ActionDrain             AdminAction = iota + 1 // mark a node as draining
	ActionUndrain                                  // make a node active again
	ActionRemove                                   // remove a node once its replicas have moved; see DiskLost
	ActionWeight                                   // set a node's weight
	ActionRebalance                                // change the rebalancing settings
	ActionAddCoordinator                           // add a member to the Raft group; see DiskLost
	ActionRemoveCoordinator                        // remove a member from the Raft group
	ActionAcceptStart                              // approve an incarnation that waits for the operator
	ActionCancelMoves                              // cancel moves that are under way
	ActionNewLineage                               // give every partition a new lineage
	ActionFinishUpgrade                            // raise the cluster version
	ActionHoldUpgrade                              // pin the cluster version until ActionFinishUpgrade
	ActionSettings                                 // change the cluster's settings
	ActionRestore                                  // begin, advance or end a restore from a backup
	ActionMoveCoordinator                          // change the address of a member of the Raft group
	ActionStandby                                  // set up a standby, or take a step of its promotion
)

var adminActionNames = [...]string{
	ActionDrain:             "drain",
	ActionUndrain:           "undrain",
	ActionRemove:            "remove",
	ActionWeight:            "weight",
	ActionRebalance:         "rebalance",
	ActionAddCoordinator:    "add coordinator",
	ActionRemoveCoordinator: "remove coordinator",
	ActionAcceptStart:       "recover node",
	ActionCancelMoves:       "cancel moves",
	ActionNewLineage:        "recover lineage",
	ActionFinishUpgrade:     "upgrade finish",
	ActionHoldUpgrade:       "upgrade hold",
	ActionSettings:          "settings set",
	ActionRestore:           "backup restore",
	ActionMoveCoordinator:   "move coordinator",
	ActionStandby:           "change standby",
}

// String returns the action's name, as on the command line.
func (a AdminAction) String() string {
	if a == 0 || int(a) >= len(adminActionNames) {
		return fmt.Sprintf("action %d", uint8(a))
	}
	return adminActionNames[a]
}

// AdminRequest is an operator's command about a node, a coordinator or settings.
type AdminRequest struct {
	Action AdminAction
	Node   partition.NodeID // the ID of the node or of the coordinator
	// DiskLost declares that the data of Node is gone for good. The consequence depends on the action:
	//   - ActionRemove gives up the node's replicas instead of moving them. The node must be permanently stopped.
	//   - ActionAddCoordinator replaces the member with the same ID instead of adding one.
	DiskLost bool
	// Confirmed is required to remove a node with DiskLost. Without it, the reply only describes what
	// may be lost.
	Confirmed bool
	Weight    partition.Weight          // the argument of ActionWeight
	Rebalance partition.RebalanceChange // the argument of ActionRebalance
	// Store is the data directory that ActionAcceptStart approves. It may be NoStore if only one of the node's
	// directories is waiting for approval.
	Store partition.StoreID
	Moves []partition.ID // the partitions for ActionCancelMoves; an empty list means all
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
	// IncarnationNumber is the incarnation that the operator saw before removing a node with DiskLost.
	// Zero means the current one.
	IncarnationNumber uint64
	Settings          partition.SettingsChange // the argument of ActionSettings
	Restore           partition.RestoreStep    // the argument of ActionRestore
	PeerAddr          string                   // the argument of ActionAddCoordinator and ActionMoveCoordinator

	Standby partition.StandbyStep `cluster_version:"4"` // the argument of ActionStandby
}

// RecoverPartitionRequest is an operator's command for a partition without a primary.
type RecoverPartitionRequest struct {
	Partition     partition.ID
	Node          partition.NodeID // the new primary; "" for the best one
	AllowDataLoss bool             // the leader may promote a replica that lacks acknowledged writes
	// Confirmed is required to recover with AllowDataLoss. Without it, the reply only describes what
	// may be lost.
	Confirmed bool
	// Epoch is the partition's epoch as the operator saw it. Zero means the current one.
	Epoch partition.Epoch
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
}

// RecoverMapRequest is an operator's command to rebuild a frozen map from the nodes' reports.
type RecoverMapRequest struct {
	// ReportsRevision identifies the reports that the operator saw in a preview. Zero means the current ones.
	ReportsRevision uint64
	LostNodes       []partition.NodeID // the nodes whose disks are given up
	Confirmed       bool               // without this flag, the reply is a preview
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
}

// ChangeRBACPolicyRequest is an operator's change of the RBAC policy. The leader fills in its timestamps.
type ChangeRBACPolicyRequest struct {
	Change access.Change `codec:"-"` // EncodeAt appends this interface value separately
	TTL    time.Duration // the lifetime of a new token, or 0 if the token does not expire
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
}
