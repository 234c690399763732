package state

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/partition"
)

// A command is rejected either as a whole or for single partitions. What is rejected changes nothing, except that the
// machine may remember a registration that is waiting for an operator. Every coordinator computes the same result,
// because the result depends only on the log.

// Result is the result of a command.
type Result struct {
	// Err is the reason why the whole command was rejected. It is nil if the command was applied,
	// or had been applied before.
	Err error
	// Partitions contains one result for each change of ChangePartitions and FailNode, and for each
	// move of BeginMoves and EndMoves, in the same order. For RegisterNode, it lists the partitions
	// whose replica on the node is lost.
	Partitions []PartitionResult
	// HighestIncarnation, for a rejected registration, is the number that the node's next
	// incarnation must exceed; 0 if any will do.
	HighestIncarnation uint64
	// Operation is the recorded result of an AdminCommand, possibly of an earlier one with the
	// same ID; nil for other commands.
	Operation *OperationRecord
}

// PartitionResult is the result of a command for one partition.
type PartitionResult struct {
	Partition partition.ID
	// Err is the reason why this part was rejected, or nil if it was accepted.
	Err error
	// Current is the partition's configuration after the command; nil if there is none.
	Current *partition.Configuration
}

// These are the reasons for which commands are rejected. The errors of a Result wrap one of them, adding the
// subject and what an operator can do.
var (
	ErrNoCluster     = errors.New("the cluster does not exist yet")
	ErrClusterExists = errors.New("the cluster exists with other values")
	ErrAlreadyPlaced = errors.New("the partitions are placed already")
	ErrNotPlaced     = errors.New("the partition does not exist, or is not placed yet")
	ErrStale         = errors.New("the map has changed since the command was proposed")
	ErrInvalid       = errors.New("invalid command")

	ErrNotInSync          = errors.New("only an in-sync replica can become primary")
	ErrUnknownStore       = errors.New("the map does not have the node with this store")
	ErrNotLearner         = errors.New("only a learner can be added to the in-sync replicas")
	ErrProposerNotAllowed = errors.New("the proposer may not propose this")
	ErrNotEligible        = errors.New("the node has no eligible replica")
	ErrNoReplica          = errors.New("no replica found")

	ErrOldIncarnation          = errors.New("the map has a later incarnation of the node")
	ErrConflictingIncarnations = errors.New(
		"the map and the data directory name different incarnations with the same number")
	ErrNoUnsettledIncarnation = errors.New("no incarnation of the node waits for approval")
	ErrPreviousMayRun         = errors.New("an earlier incarnation of the node may still run at another address")
	ErrOnlyReplica            = errors.New(
		"no other live node has a current replica of a partition, and the node has moved to another address")
	ErrStoreAbandoned = errors.New("the disk belongs to a history that was given up")
	ErrNodeIDTaken    = errors.New("the node ID is in use with another store at another address")
	ErrAddressTaken   = errors.New("the address belongs to another live node")
	ErrStoreTaken     = errors.New("the store belongs to another node")
	ErrUnknownNode    = errors.New("the map does not have the node")
	ErrStoreRemoved   = errors.New("the node was removed from the cluster with this disk")
	ErrHoldsReplicas  = errors.New("the node still has replicas")

	ErrMoveInProgress = errors.New("the partition has a move in progress")
	ErrNoMove         = errors.New("there is no such move")
	ErrMoveNotDone    = errors.New("the move is not complete")
	ErrHasReplica     = errors.New("the node has a replica already")
	ErrNotActive      = errors.New("the node is not active")
	ErrTooFewNodes    = errors.New("too few other nodes would remain active")

	ErrOperationReused = errors.New("the operation ID belongs to another command: use a new ID")
	ErrMapNotFrozen    = errors.New("the map is not frozen, so there is nothing to recover")
	ErrReportsMissing  = errors.New("nodes have not reported yet")
	ErrBadSignature    = errors.New("the coordinators have not made this RBAC policy")
	ErrMapFrozen       = errors.New(
		"the coordinators have an old map, so it is frozen until an operator runs holdfast recover map")
)

// StaleError is ErrStale with the partition's current configuration.
type StaleError struct {
	ProposedEpoch partition.Epoch
	Current       *partition.Configuration
}

// Error implements error.
func (e *StaleError) Error() string {
	return fmt.Sprintf("change %v in epoch %d: %v: it is in epoch %d",
		e.Current.ID, e.ProposedEpoch, ErrStale, e.Current.Epoch)
}

// Is makes errors.Is(err, ErrStale) true.
func (e *StaleError) Is(target error) bool { return target == ErrStale }
