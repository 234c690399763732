package routing

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Decision is the next step of a request. Step decides which of the other fields are set.
type Decision struct {
	Step  Step
	Until replica.Time // every step but Finish lasts until this time at the latest

	// Send sets these fields.
	To      partition.NodeID
	Epoch   partition.Epoch
	Attempt int // the value for replica.Operation.Attempt

	// WaitForMap sets MapVersion. The decision is based on the map with that version.
	MapVersion uint64

	// Finish sets these fields.
	Verdict  Verdict
	Response replica.Response // set if the verdict is Responded
	Reason   Reason           // set for the other verdicts, and by WaitForMap
}

// Step is what the caller does next with a request.
type Step uint8

const (
	// Send means: send the operation to node To, in epoch Epoch. If another attempt is in
	// flight, that attempt is given up, and its end is no longer reported.
	Send Step = iota + 1
	// WaitForMap means: wait for a map that is newer than MapVersion.
	WaitForMap
	// WaitForResponse means: wait for the attempt in flight.
	WaitForResponse
	// Finish means that the request has ended with Verdict.
	Finish
)

// Verdict is what is known of a request that has ended.
type Verdict uint8

const (
	// Responded means that Decision.Response is the result.
	Responded Verdict = iota + 1
	// Unavailable means that the request was not applied, and never will be (503).
	Unavailable
	// OutcomeUnknown means that the write may have been applied, or may yet be (504).
	OutcomeUnknown
)

// Reason explains a wait or an end without a response. Only error messages use a Reason.
type Reason uint8

const (
	// NoMap means that the node has no partition map yet.
	NoMap Reason = iota + 1
	// NotPlaced means that the cluster has not created its partitions yet.
	NotPlaced
	// NoSuchPartition means that the map does not have the partition.
	NoSuchPartition
	// NoPrimary means that the partition has no primary.
	NoPrimary
	// Unreachable means that there is no connection to the primary.
	Unreachable
	// WrongPrimary means that the node is not the primary in that epoch.
	WrongPrimary
	// NotReady means that the primary did not process the operation before the deadline.
	NotReady
	// LeaseLost means that the primary's lease expired before the primary could respond.
	LeaseLost
	// ReplicaFailed means that the primary cannot read its storage.
	ReplicaFailed
	// NoResponse means that an attempt may have been logged and got no response.
	NoResponse
	// Abandoned means that the caller stopped waiting.
	Abandoned
	// KeyLocked means that a transaction had locked a key at the deadline.
	KeyLocked
	// Contended means that the transaction has waited in vain for others with the same keys.
	Contended
)

// Delivery says how an attempt ended at the sending node.
type Delivery uint8

const (
	// Replied means that there is a response.
	Replied Delivery = iota + 1
	// NeverSent means that the operation did not leave this node.
	NeverSent
	// MaybeSent means that there is no response, and that the operation may have arrived.
	MaybeSent
)
