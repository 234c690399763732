package routing

import (
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Decision is the next step of a request. Step decides which of the other fields are set.
type Decision struct {
	Step       Step
	To         partition.NodeID // Send
	Epoch      partition.Epoch  // Send
	Attempt    int              // Send: for replica.Operation.Attempt
	MapVersion uint64           // WaitForMap: the version of the map that the decision is based on
	Until      replica.Time     // Send, WaitForMap, WaitForAnswer: call Next at this time at the latest
	Verdict    Verdict          // Finish
	Answer     replica.Answer   // Finish, if the verdict is Answered
	Reason     Reason           // WaitForMap; Finish, if the verdict is not Answered
}

// Step is what the caller does next with a request.
type Step uint8

const (
	// Send means: send the operation to node To, in epoch Epoch. If another attempt is in
	// flight, it is given up, and its end is no longer reported.
	Send Step = iota + 1
	// WaitForMap means: wait for a map that is newer than MapVersion.
	WaitForMap
	// WaitForAnswer means: wait for the attempt in flight.
	WaitForAnswer
	// Finish means that the request has ended with Verdict.
	Finish
)

// Verdict is what is known of a request that has ended.
type Verdict uint8

const (
	// Answered means that Decision.Answer is the result.
	Answered Verdict = iota + 1
	// Unavailable means that the request was not applied, and never will be (503).
	Unavailable
	// OutcomeUnknown means that the write may have been applied, or may yet be (504).
	OutcomeUnknown
)

// Reason explains a wait or an end without an answer. It is for error messages only.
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
	// LeaseLost means that the primary's lease expired before it could answer.
	LeaseLost
	// ReplicaFailed means that the primary cannot read its storage.
	ReplicaFailed
	// NoAnswer means that an attempt may have been logged and got no answer.
	NoAnswer
	// Abandoned means that the caller stopped waiting.
	Abandoned
)

// Delivery says how an attempt ended at the sending node.
type Delivery uint8

const (
	// Replied means that there is an answer.
	Replied Delivery = iota + 1
	// NeverSent means that the operation did not leave this node.
	NeverSent
	// MaybeSent means that there is no answer, and that the operation may have arrived.
	MaybeSent
)
