package protocol

import (
	"github.com/holdfast-io/holdfast/coordinator/ownership"
)

// Code is the outcome of a request. It says what the sender does next.
type Code uint8

const (
	// OK means that the request was applied.
	OK Code = iota + 1
	// Retry means that the request was not applied, and never will be: there was no leader,
	// or too little time. Send it again.
	Retry
	// Refused means that the request was not applied, and that the same one never will be.
	Refused
	// Invalid means that the request has an error, or that its sender may not make it.
	Invalid
	// NodeRemoved means that the node was removed from the cluster, with its disk.
	NodeRemoved
	// OutcomeUnknown means that the request may have been applied, or may be applied later.
	// Send it again to find out.
	OutcomeUnknown
	// OperationReused means that the operation ID belongs to another request.
	OperationReused
	// Wait means that an operator or another node must first change what the text names.
	// Send the request again every second.
	Wait
	// UnknownRole means that the request names a role that does not exist. It was not applied.
	UnknownRole
)

// Reply answers every request but DiscoveryRequest.
type Reply struct {
	Code    Code
	Text    string // the reason, unless the code is OK
	Version uint64 // of the map after the request, if the code is OK
	// HighestIncarnation, of a refused registration, is a number that the next incarnation
	// of the node must exceed.
	HighestIncarnation uint64
	Body               []byte           // JSON for the operator
	Ownership          ownership.Answer // to RenewOwnership, if the code is OK
	Term               uint64           // to ConfirmTerm
}
