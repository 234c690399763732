package client

import "strings"

// Route lists the nodes that took part in a request.
type Route struct {
	ReceivedBy string   // this node received the request
	ServedBy   string   // this node answered the request
	Role       string   // ServedBy has this role: "primary" or "replica"
	StoredBy   []string // these other nodes stored a write
}

// ParseRoute parses i.Route. It returns false if the request had no Explain option. Then only
// ReceivedBy is set.
func (i ResponseInfo) ParseRoute() (Route, bool) {
	r := Route{ReceivedBy: i.Node}
	if i.Route == "" {
		return r, false
	}
	for n, hop := range strings.Split(i.Route, " > ") {
		name, role, hasRole := strings.Cut(strings.TrimSuffix(hop, ")"), " (")
		if n == 0 {
			r.ReceivedBy = name
		}
		switch {
		case hasRole:
			r.ServedBy, r.Role = name, role
		case r.ServedBy != "":
			r.StoredBy = strings.Split(hop, ", ")
		}
	}
	return r, true
}
