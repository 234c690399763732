package coordinator

import (
	"net/http"

	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// ownerJSON is an owned partition in the response to GET /v1/owners.
type ownerJSON struct {
	Partition   partition.ID          `json:"partition"`
	Node        partition.NodeID      `json:"node"`
	Incarnation partition.Incarnation `json:"incarnation"`
	Token       uint64                `json:"token"`
	Revoked     bool                  `json:"revoked"`
}

// getOwners returns the partitions that programs own alone.
func (c *Coordinator) getOwners(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, map[string]any{"owners": ownersJSON(c.fsm.Owners())})
}

func ownersJSON(owners []state.Owner) []ownerJSON {
	out := []ownerJSON{}
	for id := range owners {
		if o := &owners[id]; o.Token != 0 {
			out = append(out, ownerJSON{Partition: partition.ID(id), Node: o.Session.Node, Incarnation: o.Session.Incarnation, Token: o.Token, Revoked: o.Revoked})
		}
	}
	return out
}
