package redis

import (
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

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

// chargingResults wraps a plan's onCopies, and charges the caller if it produces more than the bytes already paid for.
// SETRANGE, COPY and scripts can turn a few bytes into a large value. A repeated run is not charged twice.
func chargingResults(run func([]*value) resp.Reply, meter httpaccess.Meter, paid int) func([]*value) resp.Reply {
	return func(values []*value) resp.Reply {
		before := make([]valueBefore, len(values))
		for i, v := range values {
			before[i] = valueBefore{value: *v, size: v.size()}
		}
		reply := run(values)

		produced := 0
		for i, v := range values {
			produced += before[i].producedBytes(v)
		}
		if produced > paid {
			meter.Charge(produced - paid)
			paid = produced
		}
		return reply
	}
}

// valueBefore is the state of a value before a command. It records the size, because collections change in place.
type valueBefore struct {
	value value
	size  int
}

// producedBytes returns the growth of a collection that the command edited, or the size of a value that it replaced.
func (b *valueBefore) producedBytes(after *value) int {
	isUntouched := after.hasNewData == b.value.hasNewData && after.hasSameData(&b.value)
	switch {
	case after.decoded != nil:
		return max(0, after.size()-b.size)
	case isUntouched:
		return 0
	}
	return after.size()
}
