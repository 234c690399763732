package client

import (
	"strings"

	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// Route lists the nodes that took part in a request.
//
// Experimental: this may change in any release.
type Route struct {
	ReceivedBy string   // the node that received the request
	ServedBy   string   // the node that served the request
	Role       string   // the role of ServedBy: "primary", "replica", or "driver" of a cross-partition transaction
	StoredBy   []string // the other nodes that stored a write
	Primaries  string   // the nodes that a driver called, as in "n2 (partition-3), n1 (partition-9)"
}

// ParseRoute parses i.Route. It returns false if the request had no Explain option. Then only
// ReceivedBy is set.
//
// Experimental: this may change in any release.
func (i ResponseInfo) ParseRoute() (Route, bool) {
	r := Route{ReceivedBy: i.Node}
	if i.Route == "" {
		return r, false
	}

	// The hop with a role in parentheses served the request. The hop after it lists the nodes that it called.
	for n, hop := range strings.Split(i.Route, " > ") {
		name, role, hasRole := strings.Cut(strings.TrimSuffix(hop, ")"), " (")
		if n == 0 {
			r.ReceivedBy = name
		}
		switch {
		case mapjson.Role(r.Role) == mapjson.RoleDriver: // first, because the list of primaries has parentheses too
			r.Primaries = hop
		case hasRole:
			r.ServedBy = name
			r.Role = role
		case r.ServedBy != "":
			r.StoredBy = strings.Split(hop, ", ")
		}
	}
	return r, true
}
