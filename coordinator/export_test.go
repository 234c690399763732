package coordinator

import (
	"context"
	"time"
)

// TransferLeadership hands leadership over, as a leader does before it is removed.
func (c *Coordinator) TransferLeadership(ctx context.Context) { c.member.TransferLeadership(ctx) }

// SimulateSkew sets the coordinator's wall clock ahead.
func (c *Coordinator) SimulateSkew(ahead time.Duration) { c.clock.SimulateSkew(ahead) }
