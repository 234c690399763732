package replica

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// The state keeps a session, which holds the results of requests, for each store that has ever sent one. The primary
// deletes the sessions of stores that have left the map, or they would accumulate as machines are replaced (Q3).
//
// It must not do so at once. A removed node may still run and retry a request, and the next primary may have an older
// map that admits the node. Without the session, that primary would apply the request twice. The store must therefore
// be missing from the map for a whole Config.SessionCheckInterval, in which this primary accepts no connection from
// it. All requests in the session have then passed their deadlines, and their late duplicates name earlier epochs (Q4).

// sessionCheck is a primary's search for the sessions of departed stores.
type sessionCheck struct {
	nextAt   Time
	departed []partition.StoreID // no map since the last check has named these stores
}

// sessionCheckDueAt returns when checkSessions has work.
func (r *replica) sessionCheckDueAt() Time {
	if r.group.clusterVersion < partition.ClusterVersion5 {
		return never
	}
	return r.sessionCheck.nextAt
}

// checkSessions ends the sessions that the last check has found, and looks for further ones.
func (r *replica) checkSessions() {
	if r.role != Serving || r.group.now < r.sessionCheckDueAt() {
		return
	}

	check := &r.sessionCheck
	check.nextAt = r.group.now.Add(r.group.cfg.SessionCheckInterval)
	if r.isCommitStalled() {
		return
	}

	for _, origin := range check.departed {
		r.appendOwnEntry(nil, entry.NewSessionEnd(origin))
	}
	isEnded := func(origin partition.StoreID) bool { return slices.Contains(check.departed, origin) }
	check.departed = slices.DeleteFunc(r.state.Origins(), isEnded)
	check.keepDeparted(r.group.current)
}

// keepDeparted forgets the stores that a map names.
func (c *sessionCheck) keepDeparted(m *partition.Map) {
	c.departed = slices.DeleteFunc(c.departed, func(store partition.StoreID) bool {
		return slices.ContainsFunc(m.Nodes, func(n partition.Node) bool { return n.Store == store })
	})
}
