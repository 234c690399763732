package protocol

import (
	"github.com/holdfast-io/holdfast/coordinator/ownership"
)

// RenewOwnership renews a node's lease, and asks for changes of what it owns. The reply has an
// ownership.Answer. Nodes without ownerships send none.
type RenewOwnership struct {
	ownership.Renewal `codec:"Renewal"`
}

// ConfirmTerm asks another coordinator for its Raft term: see ownership.TermVotes.
type ConfirmTerm struct{}
