package coordinator

import "time"

// SimulateSkew sets the coordinator's wall clock ahead.
func (c *Coordinator) SimulateSkew(ahead time.Duration) { c.clock.SimulateSkew(ahead) }
