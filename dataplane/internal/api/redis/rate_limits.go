package redis

import "github.com/holdfast-io/holdfast/coordinator/access/httpaccess"

// admit applies the rate limits of the caller's role. A transaction counts as one request, at its EXEC. Commands that
// only control the connection are free, because rejecting a MULTI would let the commands after it run one by one.
func (c *conn) admit(cmd *command, args [][]byte) error {
	meter := c.client.session.Meter()
	if !meter.IsLimited() {
		return nil
	}

	switch {
	case cmd.name == "exec":
		bytes := 0
		for _, q := range c.multi.queued {
			bytes += writtenBytes(q.command, q.args)
		}
		return denied(meter.Admit(1, bytes))
	case c.multi.isOpen && (cmd.isEval() || cmd.name == "script|load"):
		return denied(meter.Admit(1, 0)) // queuing a script already caches it, or fetches it from other nodes
	case c.multi.isOpen:
		return nil
	case cmd.usesData(), cmd.name == "script|load", cmd.name == "script|exists":
		return denied(meter.Admit(1, writtenBytes(cmd, args)))
	}
	return nil
}

// writtenBytes returns the size of a write's arguments, not counting the text of a script. It returns 0 for a read.
func writtenBytes(cmd *command, args [][]byte) (bytes int) {
	if cmd.flags&writes == 0 {
		return 0
	}

	data := args[1:]
	if cmd.name == "eval" || cmd.name == "evalsha" {
		data = args[2:]
	}
	for _, arg := range data {
		bytes += len(arg)
	}
	return bytes
}

// A writeCharge records what a caller with a write rate has paid for one command or transaction.
type writeCharge struct {
	meter httpaccess.Meter
	paid  int // in bytes; admit has charged the arguments
}

// chargeCallers charges for the values that the group is about to log, as far as they exceed what the jobs have paid.
// Even a small change, such as a new TTL or one more element, logs the whole value. A caller pays once for each key,
// however many of its commands share the commit, and a job that runs again after a conflict does not pay twice.
func (g *group) chargeCallers() {
	type callerKey struct {
		meter httpaccess.Meter
		value *value
	}
	isCharged := map[callerKey]bool{}

	for _, m := range g.members {
		charge := m.job.charge
		logged := 0
		for _, v := range m.chargeable {
			if key := (callerKey{charge.meter, v}); !isCharged[key] {
				isCharged[key] = true
				logged += len(v.data)
			}
		}
		if charge != nil && logged > charge.paid {
			charge.meter.Charge(logged - charge.paid)
			charge.paid = logged
		}
	}
}
