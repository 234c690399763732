package coordinator

import (
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

var errNoMoves = errors.New("no such move is under way")

// cancelMoves returns the command that cancels the moves of some partitions, or all moves if no
// partition is named.
func cancelMoves(m *partition.Map, partitions []partition.ID) (state.Command, error) {
	var end state.EndMoves
	for _, v := range m.Moves {
		if len(partitions) == 0 || slices.Contains(partitions, v.Partition) {
			end.Moves = append(end.Moves, state.MoveEnd{Partition: v.Partition, StartVersion: v.StartVersion, Cancel: true, Reason: "cancelled by the operator"})
		}
	}
	if len(end.Moves) == 0 {
		return nil, fmt.Errorf("%w; the map has %d moves", errNoMoves, len(m.Moves))
	}
	return end, nil
}

// avoidCancelledTargets keeps the rebalancer from beginning the same moves again. It must run before
// the command is committed, so that no plan is made in between.
func (c *Coordinator) avoidCancelledTargets(m *partition.Map, command state.Command) {
	end, ok := command.(state.EndMoves)
	if !ok {
		return
	}
	for _, e := range end.Moves {
		if v, moving := m.Move(e.Partition); moving && v.To != "" {
			c.loops.Avoid(v.To)
		}
	}
}

// postCancelMoves cancels the moves of the partitions in the body, or all moves without a body.
func (c *Coordinator) postCancelMoves(w http.ResponseWriter, r *http.Request) {
	var body struct {
		Partitions []partition.ID `json:"partitions"`
	}
	if r.ContentLength != 0 {
		if err := decodeBody(w, r, &body); err != nil {
			problem(w, http.StatusBadRequest, "bad-request", err.Error())
			return
		}
	}
	c.serveAdminCommand(w, r, func(operation string) protocol.Message {
		return protocol.AdminRequest{Operation: operation, Action: protocol.ActionCancelMoves, Moves: body.Partitions}
	})
}
