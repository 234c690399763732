package protocol

import (
	"time"

	"github.com/holdfast-io/holdfast/transport/access"
)

// AccessVersion says which access table its sender has. A node sends it when it connects, and when it
// has stored another table. The coordinator answers with its own table if that is newer. A leader whose
// table is older answers with an AccessVersion; the node then sends its table.
type AccessVersion struct{ Version uint64 }

// AccessTable is a whole access table. Followers of the map never get it.
type AccessTable struct{ Table *access.Table }

// ChangeAccessRequest is an operator's change of the access table. The leader sets the times in it.
type ChangeAccessRequest struct {
	Change access.Change `codec:"-"` // follows the message, with its kind
	TTL    time.Duration // of a new token; 0: it does not expire
	// Operation is the operation ID. The same command with the same ID is applied once.
	Operation string
}
