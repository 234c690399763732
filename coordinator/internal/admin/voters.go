package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// connectTimeout limits the wait for a coordinator that is to be added and may have just started.
const connectTimeout = 5 * time.Second

// refusal is the leader's reason not to apply an admin command.
type refusal struct{ error }

func refused(format string, args ...any) error { return refusal{fmt.Errorf(format, args...)} }

// changeVoters removes or adds a coordinator, as the leader.
//
// This takes several steps. The operation is recorded as unfinished before the first, so a repeated
// command continues where the last attempt stopped. It never removes a later data directory.
func (c *Commands) changeVoters(ctx context.Context, op *operation, command protocol.AdminAction) (state.OperationRecord, error) {
	select {
	case c.voterChangeSlot <- struct{}{}: // only one change runs at a time
		defer func() { <-c.voterChangeSlot }()
	case <-ctx.Done():
		return state.OperationRecord{}, fmt.Errorf("%w: another change of the coordinators is under way: %w", raftgroup.ErrNotApplied, ctx.Err())
	}
	known, _, err := c.lookUpOperation(op) // a copy of this request may have finished
	if err != nil || known.ID != "" && !known.Unfinished {
		return known, err
	}
	change := c.addCoordinator
	if command == protocol.ActionRemoveCoordinator {
		change = c.removeCoordinator
	}
	known, err = change(ctx, op, known)
	var reason refusal
	if errors.As(err, &reason) {
		return c.recordRefusal(ctx, op, reason)
	}
	if err == nil && known.Refused == "" {
		c.log.Warn("admin command applied", "command", op.name, "operation", op.id)
	}
	return known, err
}

// removeCoordinator removes a coordinator's data directory from Raft's configuration. Its vote is vacant
// then.
func (c *Commands) removeCoordinator(ctx context.Context, op *operation, progress state.OperationRecord) (state.OperationRecord, error) {
	id, voters := string(op.node), c.voters.Stores()
	if progress.Unfinished && voters[id] != progress.RemovedStore {
		return c.finishOperation(ctx, op)
	}
	// An interrupted removal is checked again: other coordinators may have been removed since, or may have
	// failed.
	names := slices.Sorted(maps.Keys(voters))
	if err := c.checkRemoval(names, id); err != nil {
		return progress, err
	}
	switch err := c.checkMajorityWithout(names, id); {
	case err != nil && progress.Unfinished: // the other voters may be connecting again after the interruption
		return progress, fmt.Errorf("%w: %w", raftgroup.ErrNotApplied, err)
	case err != nil:
		return progress, refusal{err}
	}
	progress, err := c.applyOperation(ctx, op, state.AdminCommand{Unfinished: true, RemovedStore: voters[id]})
	if err != nil || !progress.Unfinished {
		return progress, err
	}
	if err := c.voters.Remove(ctx, id, progress.RemovedStore); err != nil {
		return progress, err
	}
	return c.finishOperation(ctx, op)
}

// checkRemoval returns why a coordinator must not be removed. Only one may be out of the group.
func (c *Commands) checkRemoval(voters []string, id string) error {
	switch {
	case !slices.Contains(c.memberIDs, id):
		return refused("there is no coordinator %s; want one of %v", id, c.memberIDs)
	case id == c.ID:
		return refused("it leads: stop it first, so that another one leads")
	case !slices.Contains(voters, id):
		return refused("it was already removed; %s lets it vote again with a new data directory", raftgroup.AddCoordinatorCommand(id))
	case len(voters) < len(c.memberIDs):
		return refused("another coordinator is removed: only %v of %v vote; add that one first", voters, c.memberIDs)
	}
	return nil
}

// checkMajorityWithout returns an error unless a majority of the other voters is reachable.
func (c *Commands) checkMajorityWithout(voters []string, id string) error {
	remaining, reachable := 0, 0
	for _, v := range voters {
		if v == id {
			continue
		}
		remaining++
		if c.voters.IsReachable(v) {
			reachable++
		}
	}
	if reachable <= remaining/2 {
		return fmt.Errorf("only %d of the %d remaining coordinators are reachable, want a majority: start the others first", reachable, remaining)
	}
	return nil
}

// addCoordinator gives a vacant vote to the data directory of the coordinator that waits for it.
func (c *Commands) addCoordinator(ctx context.Context, op *operation, progress state.OperationRecord) (state.OperationRecord, error) {
	id := string(op.node)
	if progress.Unfinished && !c.voters.IsVacant(id) {
		return c.finishOperation(ctx, op)
	}
	store, err := c.checkAddition(ctx, id)
	if err != nil {
		return progress, err
	}
	if progress, err = c.applyOperation(ctx, op, state.AdminCommand{Unfinished: true}); err != nil || !progress.Unfinished {
		return progress, err
	}
	if err := c.voters.Add(ctx, id, store); err != nil {
		return progress, markPartlyApplied(err)
	}
	return c.finishOperation(ctx, op)
}

// checkAddition returns the data directory of the coordinator that waits for a vacant vote.
func (c *Commands) checkAddition(ctx context.Context, id string) (partition.StoreID, error) {
	addr, known := c.InitialCluster[id]
	if !known || id == c.ID || !c.voters.IsVacant(id) {
		return 0, refused("it is not a vacant coordinator: %v of %v vote", slices.Sorted(maps.Keys(c.voters.Stores())), c.memberIDs)
	}
	wait := lifecycle.TimeLeft(ctx, 2*connectTimeout) / 2 // the rest is for the commit
	for started := c.Scope.Now(); !c.voters.IsReachable(id) && c.Scope.Now()-started < wait && ctx.Err() == nil; {
		c.Scope.Sleep(raftgroup.RetryInterval)
	}
	if err := ctx.Err(); err != nil {
		return 0, fmt.Errorf("%w: %s cannot be reached: %w", raftgroup.ErrNotApplied, id, err)
	}
	store, isConnected := c.voters.RunningStore(id)
	if !isConnected {
		return 0, refused("it cannot be reached at %s: start it there with an empty directory, then repeat the command", addr)
	}
	return store, nil
}

// finishOperation applies the last step of an operation.
func (c *Commands) finishOperation(ctx context.Context, op *operation) (state.OperationRecord, error) {
	known, err := c.applyOperation(ctx, op, state.AdminCommand{})
	return known, markPartlyApplied(err)
}

// markPartlyApplied replaces raftgroup.ErrNotApplied by raftgroup.ErrOutcomeUnknown, because earlier steps of the
// operation were applied.
func markPartlyApplied(err error) error {
	if errors.Is(err, raftgroup.ErrNotApplied) {
		return fmt.Errorf("%w: the command is partly applied; repeat it to complete it: %v", raftgroup.ErrOutcomeUnknown, err) //nolint:errorlint // the error must not match raftgroup.ErrNotApplied
	}
	return err
}
