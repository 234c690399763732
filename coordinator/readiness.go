package coordinator

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// Ready returns why this coordinator cannot serve requests now, or nil. While the group is being founded,
// the error names the coordinators that are missing.
func (c *Coordinator) Ready() error {
	g := c.group.Load()
	switch {
	case c.scope.Context().Err() != nil:
		return errors.New("the coordinator is shutting down")
	case c.bootstrapBlocked() != nil:
		return c.bootstrapBlocked()
	case g == nil:
		return c.bootstrap.waitReason(c.config.ID)
	case c.diskStallError() != nil:
		return c.diskStallError()
	case c.Leader() == "":
		return errNoLeader
	case c.fsm.Map().ClusterID == "":
		return errors.New("the cluster is being created")
	case g.raft.State() == raft.Follower && time.Since(g.raft.LastContact()) > 2*c.config.Timings.LeaderTimeout:
		return errNoLeader // Raft has not noticed yet that the leader is gone
	}
	return nil
}
