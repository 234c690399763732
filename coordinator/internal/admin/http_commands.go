package admin

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// OperationHeader carries the operation ID of an admin command: see coordinator.OperationHeader.
const OperationHeader = "Holdfast-Operation-Id"

// serveAdminCommand sends an admin command to the leader, and responds with its result. It waits at
// most as long as the request's ?timeout says.
func (s *Server) serveAdminCommand(w http.ResponseWriter, r *http.Request, command func(operation string) protocol.Message) {
	operation, timeout, err := adminParameters(r)
	if err != nil {
		problem(w, http.StatusBadRequest, "bad-request", err.Error())
		return
	}
	w.Header().Set(OperationHeader, operation)
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // the deadline was for the body, which is read
	caller, m := s.Authorizer.Session(r), command(operation)
	caller.SetCommand(commandName(m))
	reply, err := s.Router.RouteCommand(r.Context(), timeout, m, caller.CheckAgain)
	if err != nil {
		caller.Refuse(w, err)
		return
	}
	writeAdminReply(w, reply)
}

// commandName names an admin command for the audit log, with what it is about.
func commandName(m protocol.Message) string {
	switch m := m.(type) {
	case protocol.AdminRequest:
		op := adminOperation(&m)
		if m.Action != protocol.ActionRebalance {
			return op.name
		}
		change, _ := json.Marshal(m.Rebalance) // the change has plain fields only
		return op.name + " " + string(change)
	case protocol.ChangeAccessRequest:
		return accessChangeName(m.Change)
	case protocol.RecoverPartitionRequest:
		return recoverOperation(&m).name
	case protocol.RecoverMapRequest:
		return fmt.Sprintf("recover-map %v", m.LostNodes)
	}
	return fmt.Sprintf("%T", m)
}

// adminParameters returns an admin command's operation ID, by default a random one, and its timeout,
// protocol.DefaultTimeout if there is none.
func adminParameters(r *http.Request) (operation string, timeout time.Duration, err error) {
	if operation = r.Header.Get(OperationHeader); operation == "" {
		operation = rand.Text()
	}
	if err := state.ValidateOperationID(operation); err != nil {
		return "", 0, fmt.Errorf("%s: %w", OperationHeader, err)
	}
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return "", 0, fmt.Errorf("read the query: %w", err)
	}
	for name, values := range query {
		if name != "timeout" || len(values) != 1 {
			return "", 0, fmt.Errorf("query parameter %q: want at most one timeout, for example ?timeout=5s", name)
		}
		if timeout, err = time.ParseDuration(values[0]); err != nil || timeout <= 0 || timeout > protocol.MaxRequestTimeout {
			return "", 0, fmt.Errorf("timeout %q: want a duration above 0 and at most %v, for example 5s", values[0], protocol.MaxRequestTimeout)
		}
	}
	return operation, timeout, nil
}

// writeAdminReply responds with the outcome of an admin command.
func writeAdminReply(w http.ResponseWriter, reply protocol.Reply) {
	switch reply.Code {
	case protocol.OK:
		writeJSON(w, json.RawMessage(reply.Body))
	case protocol.Retry:
		w.Header().Set("Retry-After", "1")
		problem(w, http.StatusServiceUnavailable, "unavailable", reply.Text)
	case protocol.OutcomeUnknown:
		problem(w, http.StatusGatewayTimeout, "outcome-unknown",
			reply.Text+"; repeat the command with the same operation ID to get its result")
	case protocol.OperationReused:
		problem(w, http.StatusUnprocessableEntity, "operation-id-reused", reply.Text)
	case protocol.UnknownRole:
		problem(w, http.StatusUnprocessableEntity, "unknown-role", reply.Text)
	case protocol.Refused, protocol.Invalid, protocol.NodeRemoved, protocol.Wait:
		problem(w, http.StatusConflict, "refused", reply.Text)
	}
}

// postAction runs an admin command about a node or a coordinator.
func postAction(action protocol.AdminAction) handler {
	return func(s *Server, w http.ResponseWriter, r *http.Request) {
		var body struct {
			Lost        bool              `json:"lost"`
			Confirm     bool              `json:"confirm"`
			Weight      uint32            `json:"weight"`
			Incarnation uint64            `json:"incarnation"` // the incarnation in the preview, for a lost disk
			Store       partition.StoreID `json:"store_id"`    // the store to accept, for accept-start
		}
		if r.ContentLength != 0 && !readBody(w, r, &body) {
			return
		}
		s.serveAdminCommand(w, r, func(operation string) protocol.Message {
			return protocol.AdminRequest{
				Operation: operation, Action: action, Node: partition.NodeID(chi.URLParam(r, "id")), DiskLost: body.Lost, Confirmed: body.Confirm, Weight: body.Weight,
				IncarnationNumber: body.Incarnation, Store: body.Store,
			}
		})
	}
}

// postRebalance changes the rebalancing settings.
func (s *Server) postRebalance(w http.ResponseWriter, r *http.Request) {
	var change partition.RebalanceChange
	if !readBody(w, r, &change) {
		return
	}
	s.serveAdminCommand(w, r, func(operation string) protocol.Message {
		return protocol.AdminRequest{Operation: operation, Action: protocol.ActionRebalance, Rebalance: change}
	})
}

// postRecover recovers a partition.
func postRecover(unsafe bool) handler {
	return func(s *Server, w http.ResponseWriter, r *http.Request) {
		var body struct {
			Partition *partition.ID    `json:"partition"`
			Node      partition.NodeID `json:"node"`
			Confirm   bool             `json:"confirm"`
			Epoch     partition.Epoch  `json:"epoch"` // the epoch in the preview
		}
		if !readBody(w, r, &body) {
			return
		}
		if body.Partition == nil {
			problem(w, http.StatusBadRequest, "bad-request", `partition is missing: want for example {"partition": 5}`)
			return
		}
		s.serveAdminCommand(w, r, func(operation string) protocol.Message {
			return protocol.RecoverPartitionRequest{
				Operation: operation, Partition: *body.Partition, Node: body.Node, AllowDataLoss: unsafe, Confirmed: body.Confirm, Epoch: body.Epoch,
			}
		})
	}
}

// postCancelMoves cancels the moves of the partitions in the body, or all moves without a body.
func (s *Server) postCancelMoves(w http.ResponseWriter, r *http.Request) {
	var body struct {
		Partitions []partition.ID `json:"partitions"`
	}
	if r.ContentLength != 0 && !readBody(w, r, &body) {
		return
	}
	s.serveAdminCommand(w, r, func(operation string) protocol.Message {
		return protocol.AdminRequest{Operation: operation, Action: protocol.ActionCancelMoves, Moves: body.Partitions}
	})
}

// postRecoverMap recovers the map, or previews that.
func (s *Server) postRecoverMap(w http.ResponseWriter, r *http.Request) {
	var body struct {
		ReportsRevision uint64             `json:"reports_revision"` // the revision in the preview
		Lost            []partition.NodeID `json:"lost"`
		Confirm         bool               `json:"confirm"`
	}
	if r.ContentLength != 0 && !readBody(w, r, &body) {
		return
	}
	s.serveAdminCommand(w, r, func(operation string) protocol.Message {
		return protocol.RecoverMapRequest{Operation: operation, ReportsRevision: body.ReportsRevision, LostNodes: body.Lost, Confirmed: body.Confirm}
	})
}
