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

	// WaitForMap sets MapVersion, the version of the map on which the decision is based.
	MapVersion uint64

	// Finish sets these fields.
	Verdict  Verdict
	Response replica.Response // set if the verdict is Responded
	Reason   Reason           // set for the other verdicts, and by WaitForMap
}

// Step is what the caller does next with a request.
type Step uint8

const (
	// Send tells the caller to send the operation to node To, in epoch Epoch. If another attempt is in flight, the
	// caller abandons it and must not report its result.
	Send Step = iota + 1
	// WaitForMap tells the caller to wait for a map that is newer than MapVersion.
	WaitForMap
	// WaitForResponse tells the caller to keep waiting for the attempt in flight.
	WaitForResponse
	// Finish means that the request has ended with Verdict.
	Finish
)

// Verdict is what is known about a finished request.
type Verdict uint8

const (
	// Responded means that Decision.Response is the result.
	Responded Verdict = iota + 1
	// Unavailable means that the request was not applied, and never will be (503).
	Unavailable
	// OutcomeUnknown means that the write may have been applied, or may yet be (504).
	OutcomeUnknown
)

// Reason explains why a request is waiting, or why it ended without a response. It is used only in error messages.
type Reason uint8

const (
	// NoMap means that the node has no partition map yet.
	NoMap Reason = iota + 1
	// NotPlaced means that the cluster has not created its partitions yet.
	NotPlaced
	// NoSuchPartition means that the partition is not in the map.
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
	// Contended means that the transaction timed out behind others that use the same keys.
	Contended
)

// Delivery describes how an attempt ended, as seen by the sending node.
type Delivery uint8

const (
	// Replied means that there is a response.
	Replied Delivery = iota + 1
	// NeverSent means that the operation did not leave this node.
	NeverSent
	// MaybeSent means that there is no response, and that the operation may have arrived.
	MaybeSent
)
