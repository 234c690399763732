package coordinator

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
)

// TransferLeadership hands leadership over, as a leader does before it is removed.
func (c *Coordinator) TransferLeadership(ctx context.Context) { c.member.TransferLeadership(ctx) }

// Term returns the coordinator's Raft term.
func (c *Coordinator) Term() uint64 { return c.member.Term() }

// Voters returns the IDs of the voting members, as this coordinator knows them.
func (c *Coordinator) Voters() []string { return c.member.Members().Voting().IDs() }

// ConfirmTerm makes the check on which the renewal of every lease depends.
func (c *Coordinator) ConfirmTerm(ctx context.Context, term uint64) bool {
	return c.member.ConfirmTerm(ctx, term)
}

// Commit applies a command through Raft.
func (c *Coordinator) Commit(ctx context.Context, command state.Command) error {
	_, err := c.member.Commit(ctx, command)
	return err
}

// SimulateSkew sets the coordinator's wall clock ahead.
func (c *Coordinator) SimulateSkew(ahead time.Duration) { c.clock.SimulateSkew(ahead) }
