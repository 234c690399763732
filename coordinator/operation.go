package coordinator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// operation identifies an admin command, so that it can be repeated safely.
type operation struct {
	name        string // for errors and the log: "drain n4"
	id          string
	fingerprint uint64
	node        partition.NodeID // that the result is about
	partition   partition.ID     // that the result is about
}

// fingerprintOf returns a hash of an admin command. The caller first clears the fields that may
// differ when the command is repeated.
func fingerprintOf(m protocol.Message) uint64 { return xxhash.Sum64(protocol.Encode(m)) }

// lookUpOperation returns the recorded operation with the same ID, if there is one. It may be
// unfinished.
func (c *Coordinator) lookUpOperation(op *operation) (recorded state.OperationRecord, found bool, err error) {
	if err := state.ValidateOperationID(op.id); err != nil {
		return state.OperationRecord{}, false, err
	}
	recorded, found = c.fsm.Operation(op.id)
	if found && recorded.Fingerprint != op.fingerprint {
		return state.OperationRecord{}, false, fmt.Errorf("operation ID %q: %w", op.id, state.ErrOperationReused)
	}
	return recorded, found, nil
}

// applyOperation commits a step of the operation. If the operation already has a result, it returns
// that and changes nothing.
func (c *Coordinator) applyOperation(ctx context.Context, op *operation, step state.AdminCommand) (state.OperationRecord, error) {
	step.ID, step.Fingerprint = op.id, op.fingerprint
	step.Partition = op.partition
	if step.Node == "" {
		step.Node = op.node
	}
	result, err := c.member.Commit(ctx, step)
	if err != nil {
		return state.OperationRecord{}, err
	}
	if result.Operation == nil {
		return state.OperationRecord{}, fmt.Errorf("%w: the state machine did not record the operation", raftgroup.ErrOutcomeUnknown)
	}
	return *result.Operation, nil
}

// recordRefusal records that the leader refused the operation. A copy of the request that arrives
// later is then refused too, even if the map has changed.
func (c *Coordinator) recordRefusal(ctx context.Context, op *operation, reason error) (state.OperationRecord, error) {
	recorded, err := c.applyOperation(ctx, op, state.AdminCommand{Refused: reason.Error()})
	if errors.Is(err, raftgroup.ErrOutcomeUnknown) {
		// The record may be missing, but this attempt has certainly not applied the command.
		err = fmt.Errorf("%w: %w; not recorded: %w", raftgroup.ErrNotApplied, reason, err)
	}
	return recorded, err
}

// operationReply returns the reply to an admin command. If it was applied, body returns the result.
func operationReply(op *operation, recorded state.OperationRecord, err error, body func(state.OperationRecord) any) protocol.Reply {
	switch {
	case err != nil:
		return raftgroup.ErrorReply(op.name, err)
	case recorded.Refused != "":
		return protocol.Reply{Code: protocol.Refused, Text: op.name + ": " + recorded.Refused}
	}
	return okReply(recorded.Version, body(recorded))
}

// okReply returns the reply to a successful command or preview.
func okReply(version uint64, body any) protocol.Reply {
	raw, err := json.Marshal(body)
	if err != nil {
		return protocol.Reply{Code: protocol.OutcomeUnknown, Text: err.Error()}
	}
	return protocol.Reply{Code: protocol.OK, Version: version, Body: raw}
}
