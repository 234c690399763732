package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

// memberTimeout limits each wait for other coordinators, whether for one that has just started or for those that must
// be ready before a change. No wait takes more than half of the command's remaining time.
const memberTimeout = 15 * time.Second

// rejection is the leader's reason not to apply an admin command. Unlike other errors, changeVoters records it as the
// operation's final result.
type rejection struct{ error }

func rejectf(format string, args ...any) error { return rejection{fmt.Errorf(format, args...)} }

// changesVoters reports whether an action changes the members of the Raft group.
func changesVoters(action protocol.AdminAction) bool {
	return action == protocol.ActionAddCoordinator ||
		action == protocol.ActionRemoveCoordinator ||
		action == protocol.ActionMoveCoordinator
}

// isReplacement reports whether a request replaces a coordinator, which is encoded as a kind of addition.
func isReplacement(req *protocol.AdminRequest) bool {
	return req.Action == protocol.ActionAddCoordinator && req.DiskLost
}

// changeVoters adds, replaces, moves or removes a coordinator. It runs on the leader.
//
// A change takes several steps. The operation is recorded as unfinished before the first one, so that a retry continues
// where the last attempt stopped, and never removes a data directory that joined in the meantime. If that record comes
// back as finished, another attempt has completed the operation, and this one returns its result.
//
// The functions that implement the changes receive the record of earlier attempts as progress, which is the zero value
// on the first attempt.
func (c *Commands) changeVoters(
	ctx context.Context, op *operation, req *protocol.AdminRequest,
) (state.OperationRecord, error) {
	select {
	case c.voterChangeSlot <- struct{}{}: // only one change runs at a time
		defer func() { <-c.voterChangeSlot }()
	case <-ctx.Done():
		return state.OperationRecord{}, fmt.Errorf("%w: another change of the coordinators is under way: %w",
			raftgroup.ErrNotApplied, ctx.Err())
	}

	recorded, found, err := c.lookUpOperation(op)
	if err != nil {
		return state.OperationRecord{}, err
	}
	if found && !recorded.Unfinished {
		return recorded, nil // a duplicate of this request has finished in the meantime
	}

	switch {
	case isReplacement(req):
		recorded, err = c.replaceCoordinator(ctx, op, recorded, req.PeerAddr)
	case req.Action == protocol.ActionAddCoordinator:
		recorded, err = c.addCoordinator(ctx, op, recorded, req.PeerAddr)
	case req.Action == protocol.ActionMoveCoordinator:
		recorded, err = c.moveCoordinator(ctx, op, recorded, req.PeerAddr)
	default:
		recorded, err = c.removeCoordinator(ctx, op, recorded)
	}

	if errors.As(err, new(rejection)) {
		return c.recordRejection(ctx, op, err)
	}
	if err != nil {
		return recorded, err
	}

	if recorded.Rejected == "" {
		c.log.Warn("admin command applied", "command", op.name, "operation", op.id)
	}
	return recorded, nil
}

// removeCoordinator removes a coordinator from the group, if a majority of the remaining ones is ready.
func (c *Commands) removeCoordinator(
	ctx context.Context, op *operation, progress state.OperationRecord,
) (state.OperationRecord, error) {
	const event = "Removed from the group"
	members := c.Member.Members()
	member, isMember := members.Find(string(op.node))
	remaining := slices.DeleteFunc(members.Voting(), func(v raftgroup.GroupMember) bool { return v.ID == member.ID })
	switch {
	case progress.Unfinished && member.Store != progress.RemovedStore: // an earlier attempt already removed the member
		return c.finishOperation(ctx, op, event)
	case !isMember:
		return progress, rejectf("it is not a member of the group; want one of %v", members.IDs())
	case len(remaining) == 0:
		return progress, rejectf("it is the last coordinator: add another one first")
	}

	progress, err := c.applyOperation(ctx, op, state.AdminCommand{Unfinished: true, RemovedStore: member.Store})
	if err != nil || !progress.Unfinished {
		return progress, err
	}

	unmet, err := c.voters.Survey(ctx, memberTimeout, func(replies raftgroup.Replies) error {
		return checkMajority(remaining, replies)
	})
	switch {
	case err != nil:
		return progress, err
	case unmet != nil:
		return progress, rejection{unmet}
	case member.ID == c.ID: // a leader does not remove itself; the next leader handles the retry
		c.Member.TransferLeadership(ctx)
		return progress, fmt.Errorf("%w: %s leads, and another coordinator must take over first",
			raftgroup.ErrNotApplied, member.ID)
	}

	if err := c.voters.Remove(ctx, member); err != nil {
		return progress, err
	}
	return c.finishOperation(ctx, op, event)
}

// checkMajority returns an error unless a majority of the future voters is ready.
func checkMajority(voters raftgroup.Group, replies raftgroup.Replies) error {
	missing := slices.DeleteFunc(voters.IDs(), replies.IsReady)
	if ready := len(voters) - len(missing); ready <= len(voters)/2 {
		return fmt.Errorf("only %d of the %d coordinators that would vote are ready, want a majority: "+
			"first start or remove %v", ready, len(voters), missing)
	}
	return nil
}

// addCoordinator adds a coordinator as a non-voter, and promotes it only once it has caught up and is reachable. A
// newcomer that fails in the meantime therefore does not weaken the quorum.
func (c *Commands) addCoordinator(
	ctx context.Context, op *operation, progress state.OperationRecord, addr string,
) (state.OperationRecord, error) {
	members := c.Member.Members()
	member, isMember := members.Find(string(op.node))

	// An existing member is accepted only if an earlier attempt to add it at this address has stopped halfway.
	mayResume := member.Addr == addr && (member.Joining || progress.Unfinished)
	if isMember && !mayResume {
		return progress, rejectf("it is a member already, at %s. "+
			"If its data directory is lost, run holdfast coordinators replace %s %s",
			member.DialAddr(), member.ID, shellword.Quote(addr))
	}
	if !isMember {
		newcomer, err := c.checkAddition(ctx, members, string(op.node), addr)
		if err != nil {
			return progress, err
		}
		member = newcomer
	}

	progress, err := c.applyOperation(ctx, op, state.AdminCommand{Unfinished: true})
	if err != nil || !progress.Unfinished {
		return progress, err
	}

	if !isMember {
		if err := c.voters.Put(ctx, member); err != nil {
			return progress, err
		}
	}
	if member.Joining {
		if err := c.promote(ctx, member); err != nil {
			return progress, markPartlyApplied(err)
		}
	}
	return c.finishOperation(ctx, op, "Added to the group at "+addr)
}

// replaceCoordinator removes a member whose data directory is lost, and adds the coordinator that runs with an empty
// one. It derives the remaining steps from the state of the group, so any later attempt continues the work, even under
// a different operation ID.
func (c *Commands) replaceCoordinator(
	ctx context.Context, op *operation, progress state.OperationRecord, addr string,
) (state.OperationRecord, error) {
	members := c.Member.Members()
	member, isMember := members.Find(string(op.node))
	if !isMember {
		return c.addCoordinator(ctx, op, progress, addr)
	}

	running, err := c.probe(ctx, members, member.ID, addr)
	if err != nil {
		return progress, err
	}

	switch {
	case running.Store != member.Store: // the coordinator at addr has a new data directory
		if err := c.removeLostDirectory(ctx, op, member, addr); err != nil {
			return progress, err
		}
		progress, err = c.addCoordinator(ctx, op, progress, addr)
		return progress, markPartlyApplied(err)
	case member.Addr != addr:
		return progress, rejectf("it is running there with its original data directory: "+
			"run holdfast coordinators move %s %s", member.ID, shellword.Quote(addr))
	case !member.Joining && !progress.Unfinished:
		return c.applyOperation(ctx, op, state.AdminCommand{}) // the directory already votes, so only record success
	default:
		return c.addCoordinator(ctx, op, progress, addr) // an earlier attempt stopped during the addition
	}
}

// removeLostDirectory removes a member, provided that the coordinator at addr can take its place. The removal is a
// separate operation, because its record must survive a failed addition in case the lost directory reappears.
func (c *Commands) removeLostDirectory(ctx context.Context, op *operation, m raftgroup.GroupMember, addr string) error {
	if c.voters.IsRunning(m) {
		return rejectf("it still runs with its data directory at %s: stop one of the two processes", m.DialAddr())
	}
	isReplaced := func(other raftgroup.GroupMember) bool { return other.ID == m.ID }
	others := slices.DeleteFunc(slices.Clone(c.Member.Members()), isReplaced)
	if _, err := c.checkAddition(ctx, others, m.ID, addr); err != nil {
		return err
	}

	// The removal's ID is derived rather than random, so that a retry of the replacement finds the same record.
	removal := *op
	removal.id = fmt.Sprintf("replace-%v-%016x", m.Store, xxhash.Sum64String(op.id))
	_, err := c.removeCoordinator(ctx, &removal, state.OperationRecord{})
	return err
}

// checkAddition verifies that the coordinator waiting at addr may join, and returns it as a joining member.
func (c *Commands) checkAddition(
	ctx context.Context, members raftgroup.Group, id, addr string,
) (raftgroup.GroupMember, error) {
	var none raftgroup.GroupMember
	if len(members) >= raftgroup.MaxMembers {
		return none, rejectf("the group already has the maximum of %d members: remove one first", len(members))
	}
	for _, m := range members {
		if m.FlagAddr != "" { // the new member would learn only m's old address
			return none, rejectf("only --initial-cluster has the address of %s: "+
				"first run holdfast coordinators move %[1]s %s", m.ID, shellword.Quote(m.FlagAddr))
		}
	}

	running, err := c.probe(ctx, members, id, addr)
	if err != nil {
		return none, err
	}
	if running.ClusterID != "" {
		return none, rejectf("its data directory was already used in a group: start it with an empty one")
	}
	return raftgroup.GroupMember{ID: id, Store: running.Store, Addr: addr, Joining: true}, nil
}

// promote makes a joining member a voter once it has caught up and is connected to the other members and the nodes.
func (c *Commands) promote(ctx context.Context, member raftgroup.GroupMember) error {
	// From here on, the cluster version is raised only as far as the new member supports.
	if err := c.Member.RecordClusterVersions(ctx); err != nil {
		return err
	}

	member.Joining = false
	voters := append(c.Member.Members().Voting(), member)
	unmet, err := c.voters.Survey(ctx, memberTimeout, func(replies raftgroup.Replies) error {
		if !replies.IsReady(member.ID) {
			return errors.New("it has not caught up; see its log")
		}
		if err := c.checkReachable(member.ID, replies); err != nil {
			return err
		}
		return checkMajority(voters, replies)
	})
	if unmet != nil {
		return rejectf("%w. It stays in the group without a vote: "+
			"retry the command, or run holdfast coordinators remove %s", unmet, member.ID)
	}
	if err != nil {
		return err
	}
	return c.voters.Put(ctx, member)
}

// checkReachable returns an error unless the ready members and all live nodes reach a member.
func (c *Commands) checkReachable(member string, replies raftgroup.Replies) error {
	memberReply := replies[member]
	for id, other := range replies {
		isMutual := slices.Contains(memberReply.Connected, id) && slices.Contains(other.Connected, member)
		if id != member && replies.IsReady(id) && !isMutual {
			return fmt.Errorf("it and %s do not reach each other", id)
		}
	}

	if want := replies[c.ID].LiveNodes; memberReply.LiveNodes < want {
		return fmt.Errorf("only %d of %d live nodes reach it", memberReply.LiveNodes, want)
	}
	return nil
}

// moveCoordinator records the new address of a member that is already running there. The member keeps its vote.
func (c *Commands) moveCoordinator(
	ctx context.Context, op *operation, progress state.OperationRecord, addr string,
) (state.OperationRecord, error) {
	members := c.Member.Members()
	member, isMember := members.Find(string(op.node))
	switch {
	case !isMember:
		return progress, rejectf("it is not a member of the group; want one of %v", members.IDs())
	case progress.Unfinished && member.Addr == addr: // an earlier attempt already changed the address
		return c.finishMove(ctx, op, member)
	}

	running, err := c.probe(ctx, members, member.ID, addr)
	switch {
	case err != nil && len(members.Voting()) < 3:
		return progress, fmt.Errorf("%w. With fewer than three coordinators, "+
			"it is better to add one with a new ID at that address, and then remove %s", err, member.ID)
	case err != nil:
		return progress, err
	case running.Store != member.Store:
		return progress, rejectf("it is running there with another data directory: "+
			"move its original one there, or run holdfast coordinators replace %s %s",
			member.ID, shellword.Quote(addr))
	case c.voters.RunsElsewhere(running):
		return progress, rejectf("another process runs with a copy of its data directory at %s: stop one of them",
			member.DialAddr())
	}

	progress, err = c.applyOperation(ctx, op, state.AdminCommand{Unfinished: true})
	if err != nil || !progress.Unfinished {
		return progress, err
	}
	member.Addr = addr
	if err := c.voters.Put(ctx, member); err != nil {
		return progress, err
	}
	return c.finishMove(ctx, op, member)
}

// finishMove waits until the responding members and the nodes reach a member at its new address. Without this wait, a
// script could move all coordinators before the nodes had learned a single new address.
func (c *Commands) finishMove(
	ctx context.Context, op *operation, member raftgroup.GroupMember,
) (state.OperationRecord, error) {
	unmet, err := c.voters.Survey(ctx, memberTimeout, func(replies raftgroup.Replies) error {
		noNodeReachesLeader := member.ID == c.ID && replies[member.ID].LiveNodes == 0
		if noNodeReachesLeader && len(c.FSM.Map().Nodes) > 0 {
			return errors.New("no node reaches it: " +
				"restart the nodes one after another, with that address in --coordinators")
		}
		for id := range replies {
			if !replies.IsReady(id) { // this member may not know the new address yet
				return fmt.Errorf("%s is not ready; see its log", id)
			}
		}
		return c.checkReachable(member.ID, replies)
	})

	if unmet != nil {
		err := rejectf("the group has the new address, but %w. Fix that, and retry the command", unmet)
		return state.OperationRecord{}, err
	}
	if err != nil {
		return state.OperationRecord{}, markPartlyApplied(err)
	}
	return c.finishOperation(ctx, op, "Moved to "+member.Addr)
}

// probe contacts a coordinator at its new address and returns its handshake.
func (c *Commands) probe(ctx context.Context, members raftgroup.Group, id, addr string) (protocol.Handshake, error) {
	for _, m := range members {
		if m.ID != id && (m.Addr == addr || m.FlagAddr == addr) {
			return protocol.Handshake{}, rejectf("the group has %s at that address", m.ID)
		}
	}

	ctx, cancel := context.WithTimeout(ctx, lifecycle.ShareOf(ctx, memberTimeout))
	defer cancel()
	h, err := c.voters.Probe(ctx, id, addr)
	switch {
	case errors.Is(err, transport.ErrRejected):
		return h, rejection{err}
	case err != nil:
		return h, rejectf("%w; start it there, then retry the command", err)
	}
	return h, nil
}

// finishOperation commits the last step of an operation and records an event for it.
func (c *Commands) finishOperation(ctx context.Context, op *operation, event string) (state.OperationRecord, error) {
	// Refresh the supported cluster versions, so that a removed coordinator no longer blocks an upgrade.
	if err := c.Member.RecordClusterVersions(ctx); err != nil {
		return state.OperationRecord{}, markPartlyApplied(err)
	}
	recorded, err := c.applyOperation(ctx, op, state.AdminCommand{Event: event})
	return recorded, markPartlyApplied(err)
}

// markPartlyApplied replaces raftgroup.ErrNotApplied by raftgroup.ErrOutcomeUnknown, because earlier steps of the
// operation were applied.
func markPartlyApplied(err error) error {
	if errors.Is(err, raftgroup.ErrNotApplied) {
		// Only the text of err is kept, because the result must not match raftgroup.ErrNotApplied.
		return fmt.Errorf("%w: the command is partly applied; retry it to complete it: %s",
			raftgroup.ErrOutcomeUnknown, err.Error())
	}
	return err
}
