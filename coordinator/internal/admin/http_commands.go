package admin

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// OperationHeader carries the operation ID of an admin command: see coordinator.OperationHeader.
const OperationHeader = "Holdfast-Operation-Id"

// commandInput is what post reads. All malformed commands get the same code.
var commandInput = httpguard.Input{
	Parameters: []string{"timeout"}, Headers: []string{OperationHeader}, HasBody: true,
	Reject: func(w http.ResponseWriter, _ *http.Request, rejection *httpguard.ErrorResponse) {
		problem(w, http.StatusBadRequest, "bad-request", rejection.Detail)
	},
}

// parseCommand returns the admin command of a request. id is the parameter in the path. A request without a body
// has the zero Body. Body has only the fields that the command uses, so that all others are rejected.
type parseCommand[Body any] func(operation, id string, body Body) (protocol.Message, error)

// post returns the handler of an admin command.
func post[Body any](s *Server, parse parseCommand[Body]) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var body Body
		var m protocol.Message
		operation, timeout, err := adminParameters(r)
		if err == nil && r.ContentLength != 0 {
			err = decodeBody(w, r, &body)
		}
		if err == nil {
			m, err = parse(operation, chi.URLParam(r, "id"), body)
		}
		if err != nil {
			problem(w, http.StatusBadRequest, "bad-request", err.Error())
			return
		}
		w.Header().Set(OperationHeader, operation) // the header tells the client that the response is the command's result
		s.serveCommand(w, r, m, timeout)
	}
}

// serveCommand sends an admin command to the leader, and responds with its result.
func (s *Server) serveCommand(w http.ResponseWriter, r *http.Request, m protocol.Message, timeout time.Duration) {
	if _, changesPolicy := m.(protocol.ChangeRBACPolicyRequest); changesPolicy && s.Authorizer == nil {
		problem(w, http.StatusConflict, "rejected", errAuthorizationOff.Error()) // the leader may have another setting
		return
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{}) // the deadline was for the body, which is read
	caller := s.Authorizer.Session(r)
	caller.SetCommand(commandName(m))
	reply, err := s.Router.RouteCommand(raftgroup.WithOperator(r.Context(), caller.Name()), timeout, m, caller.CheckAgain)
	if err != nil {
		caller.Deny(w, err)
		return
	}
	writeAdminReply(w, reply)
}

// commandName names an admin command for the audit log, with its subject.
func commandName(m protocol.Message) string {
	switch m := m.(type) {
	case protocol.AdminRequest:
		op := adminOperation(&m)
		change, hasChange := map[protocol.AdminAction]any{protocol.ActionRebalance: m.Rebalance, protocol.ActionSettings: m.Settings}[m.Action]
		if !hasChange {
			return op.name
		}
		text, _ := json.Marshal(change) // the change has plain fields only
		return op.name + " " + string(text)
	case protocol.ChangeRBACPolicyRequest:
		return policyChangeName(m.Change)
	case protocol.RecoverPartitionRequest:
		return recoverOperation(&m).name
	case protocol.RecoverMapRequest:
		return fmt.Sprintf("recover map %v", m.LostNodes)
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
	if values, ok := r.URL.Query()["timeout"]; ok {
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
			reply.Text+"; retry the command with the same operation ID to get its result")
	case protocol.OperationReused:
		problem(w, http.StatusUnprocessableEntity, "operation-id-reused", reply.Text)
	case protocol.UnknownRole:
		problem(w, http.StatusUnprocessableEntity, "unknown-role", reply.Text)
	case protocol.Rejected, protocol.Invalid, protocol.NodeRemoved, protocol.Wait:
		problem(w, http.StatusConflict, "rejected", reply.Text)
	}
}

// plainCommand is a command without a body. The path may name a node or a coordinator.
func plainCommand(action protocol.AdminAction) parseCommand[struct{}] {
	return func(operation, id string, _ struct{}) (protocol.Message, error) {
		return protocol.AdminRequest{Operation: operation, Action: action, Node: partition.NodeID(id)}, nil
	}
}

// removeCommand removes a node, or previews the loss of its disk.
func removeCommand(operation, id string, body struct {
	Lost        bool   `json:"lost"`
	Confirm     bool   `json:"confirm"`
	Incarnation uint64 `json:"incarnation"` // the incarnation of the preview
}) (protocol.Message, error) {
	if !body.Lost && (body.Confirm || body.Incarnation != 0) {
		return nil, errors.New(`confirm and incarnation need "lost": true; leave them out to drain and remove the node`)
	}
	return protocol.AdminRequest{
		Operation: operation, Action: protocol.ActionRemove, Node: partition.NodeID(id), DiskLost: body.Lost, Confirmed: body.Confirm, IncarnationNumber: body.Incarnation,
	}, nil
}

// weightCommand sets a node's weight.
func weightCommand(operation, id string, body struct {
	Weight partition.Weight `json:"weight"`
}) (protocol.Message, error) {
	if err := body.Weight.Validate(); err != nil {
		return nil, err
	}
	return protocol.AdminRequest{Operation: operation, Action: protocol.ActionWeight, Node: partition.NodeID(id), Weight: body.Weight}, nil
}

// acceptStartCommand accepts a node's data directory.
func acceptStartCommand(operation, id string, body struct {
	Store partition.StoreID `json:"store_id"`
}) (protocol.Message, error) {
	return protocol.AdminRequest{Operation: operation, Action: protocol.ActionAcceptStart, Node: partition.NodeID(id), Store: body.Store}, nil
}

type addressBody struct {
	PeerAddr string `json:"peer_addr"`
}

// addressCommand is a command about a coordinator and its peer address.
func addressCommand(request protocol.AdminRequest) parseCommand[addressBody] {
	return func(operation, id string, body addressBody) (protocol.Message, error) {
		if !partition.NodeID(id).IsValid() {
			return nil, fmt.Errorf("coordinator %q: want at most %d letters, digits, '.', '_' and '-'", id, partition.MaxNameSize)
		}
		if err := raftgroup.CheckAddr(body.PeerAddr); err != nil {
			return nil, fmt.Errorf("peer_addr %q: %w, as in 10.0.0.4:7081", body.PeerAddr, err)
		}
		m := request
		m.Operation = operation
		m.Node = partition.NodeID(id)
		m.PeerAddr = body.PeerAddr
		return m, nil
	}
}

// rebalanceCommand changes the rebalancing settings.
func rebalanceCommand(operation, _ string, change *partition.RebalanceChange) (protocol.Message, error) {
	if change == nil {
		return nil, errors.New("the body is missing: want the settings to change, as application/json")
	}
	return protocol.AdminRequest{Operation: operation, Action: protocol.ActionRebalance, Rebalance: *change}, nil
}

// settingsCommand changes the cluster's settings.
func settingsCommand(operation, _ string, change partition.SettingsChange) (protocol.Message, error) {
	if change == (partition.SettingsChange{}) {
		return nil, errors.New(`no setting is named: want for example {"replication_factor": 3}, as application/json`)
	}
	if change.Backup != nil { // a URL with a secret must reach neither Raft's log nor the audit log
		if err := change.Backup.Validate(); err != nil {
			return nil, err
		}
	}
	return protocol.AdminRequest{Operation: operation, Action: protocol.ActionSettings, Settings: change}, nil
}

// restoreCommand begins a restore, records its progress, or ends it.
func restoreCommand(operation, _ string, step partition.RestoreStep) (protocol.Message, error) {
	return protocol.AdminRequest{Operation: operation, Action: protocol.ActionRestore, Restore: step}, nil
}

type recoverBody struct {
	Partition *partition.ID    `json:"partition"`
	Node      partition.NodeID `json:"node"`
	Epoch     partition.Epoch  `json:"epoch"` // the partition must still be in this epoch
}

func (b recoverBody) request(operation string) (m protocol.RecoverPartitionRequest, err error) {
	if b.Partition == nil {
		return m, errors.New(`partition is missing: want for example {"partition": 5}`)
	}
	return protocol.RecoverPartitionRequest{Operation: operation, Partition: *b.Partition, Node: b.Node, Epoch: b.Epoch}, nil
}

// recoverCommand promotes an eligible replica. It has no preview.
func recoverCommand(operation, _ string, body recoverBody) (protocol.Message, error) {
	return body.request(operation)
}

// unsafeRecoverCommand promotes the best replica left, or previews the loss.
func unsafeRecoverCommand(operation, _ string, body struct {
	recoverBody
	Confirm bool `json:"confirm"`
}) (protocol.Message, error) {
	m, err := body.request(operation)
	m.AllowDataLoss = true
	m.Confirmed = body.Confirm
	return m, err
}

// cancelMovesCommand cancels the moves of the partitions in the body, or all moves without a body.
func cancelMovesCommand(operation, _ string, body struct {
	Partitions []partition.ID `json:"partitions"`
}) (protocol.Message, error) {
	return protocol.AdminRequest{Operation: operation, Action: protocol.ActionCancelMoves, Moves: body.Partitions}, nil
}

// recoverMapCommand recovers the map, or previews the recovery.
func recoverMapCommand(operation, _ string, body struct {
	ReportsRevision uint64             `json:"reports_revision"` // the revision of the preview
	Lost            []partition.NodeID `json:"lost"`
	Confirm         bool               `json:"confirm"`
}) (protocol.Message, error) {
	return protocol.RecoverMapRequest{Operation: operation, ReportsRevision: body.ReportsRevision, LostNodes: body.Lost, Confirmed: body.Confirm}, nil
}
