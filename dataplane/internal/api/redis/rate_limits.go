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

// chargingGrowth wraps a plan's onCopies, and charges the caller if the values grow by more than the bytes already
// paid for. SETRANGE, COPY and scripts can turn a few bytes into a large value. A repeated run is not charged twice.
func chargingGrowth(run func([]*value) resp.Reply, meter httpaccess.Meter, paid int) func([]*value) resp.Reply {
	sizeOf := func(values []*value) (size int) {
		for _, v := range values {
			size += v.size()
		}
		return size
	}

	return func(values []*value) resp.Reply {
		before := sizeOf(values)
		reply := run(values)
		if growth := sizeOf(values) - before; growth > paid {
			meter.Charge(growth - paid)
			paid = growth
		}
		return reply
	}
}
