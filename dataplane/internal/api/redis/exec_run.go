package redis

import (
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// The job of an EXEC runs the queued commands on local copies of their keys, within limits for work, time and memory.

// maxTransactionWork limits the bytes that the commands of a transaction copy and return.
const maxTransactionWork = 4 * transaction.MaxBytes

// binder returns the function that passes the job's limits to the transaction and its plans. It returns nil if the
// transaction consists of one cheap command.
func (m *multi) binder(plans []plan) func(*jobLimits) {
	if len(plans) == 1 && plans[0].bind == nil && plans[0].growth == 0 {
		return nil
	}
	return func(l *jobLimits) {
		m.limits = l
		for i := range plans {
			if bind := plans[i].bind; bind != nil {
				bind(l)
			}
		}
	}
}

// chargeCommand reserves memory for what a command leaves behind, and returns an error if the transaction has run out
// of memory or time. built is the size of the command's new collections and packed replies. replied is the size of all
// replies so far, which may keep values that have since been replaced.
func (m *multi) chargeCommand(built, replied int) error {
	if m.limits == nil { // the transaction is one cheap command: see binder
		return nil
	}
	if m.limits.err == nil { // the first error is kept, and fails the job
		m.limits.err = m.limits.charge(built, replied)
	}
	return m.limits.err
}

// charge checks the job's deadline, and reserves memory for new values and for the replies.
func (l *jobLimits) charge(built, replied int) error {
	if l.timeLeft() <= 0 {
		return errSlowCommands
	}
	if err := l.hold(built); err != nil {
		return err
	}
	return l.holdReply(replied)
}

func dataBytes(values []*value) (size int) {
	for _, v := range values {
		size += v.size()
	}
	return size
}

// run runs the commands that have plans, and returns all replies, or null if a watched key has changed. values contains
// the watched keys, followed by the keys of each plan. run is called again after a conflict.
func (m *multi) run(plans []plan, replies []resp.Reply, values []*value) resp.Reply {
	m.exceeded = nil
	if m.isWatchBroken(values) {
		return resp.NullArray
	}

	replies = slices.Clone(replies) // after a failure, the job has no memory to keep them
	var cost transactionCost
	rest := values[len(m.watched):]
	for i := range plans {
		p := &plans[i]
		if p.write == nil && p.onCopies == nil { // the command has no plan
			continue
		}

		var err error
		if replies[i], err = m.runCommand(p, rest[:len(p.keys)], &cost); err != nil {
			return replyFor(err)
		}
		rest = rest[len(p.keys):]
	}
	return resp.Array(replies...)
}

// isWatchBroken reports whether a watched key has changed. values begins with the watched keys.
func (m *multi) isWatchBroken(values []*value) bool {
	for i, w := range m.watched {
		if w.hasChanged || values[i].etag != w.etag {
			return true
		}
	}
	return false
}

// transactionCost is the running total of the commands in one run of a transaction, in bytes.
type transactionCost struct {
	work    int // counts toward maxTransactionWork
	replied int // the size of all replies
}

// add counts a command that has run on values.
func (c *transactionCost) add(p *plan, values []*value, replySize int) {
	c.work += replySize
	c.replied += replySize
	// Copying whole values counts as work. Commands that change a collection in place are limited by the deadline.
	if p.combines || (p.growth > 0 && !p.decodes) {
		c.work += dataBytes(values)
	}
}

// runCommand runs one command on the copies of its keys, and adds it to cost. An error discards the whole transaction.
func (m *multi) runCommand(p *plan, values []*value, cost *transactionCost) (resp.Reply, error) {
	before := dataBytes(values)
	reply := p.apply(values)
	if m.limits != nil {
		m.limits.cache.update(values)
	}

	size := reply.Size()
	cost.add(p, values, size)
	m.exceeded = p.abortReason(&reply)
	if cost.work > maxTransactionWork {
		m.exceeded = withCommand(errTooLarge, "exec")
	}

	built := p.builtBytes(dataBytes(values)-before, &reply, size)
	limitErr := m.chargeCommand(built, cost.replied)
	return reply, cmp.Or(m.exceeded, limitErr)
}

// builtBytes returns what a command has allocated beyond the growth that its job reserved in advance.
func (p *plan) builtBytes(actualGrowth int, reply *resp.Reply, replySize int) int {
	if p.growth <= 0 {
		return 0
	}
	built := max(0, actualGrowth-p.growth)
	if reply.IsAggregate() {
		built += replySize
	}
	return built
}

// abortReason returns an error if a command has not done what Redis would do, so that its transaction must not commit.
func (p *plan) abortReason(reply *resp.Reply) error {
	if p.script != nil && p.script.hasDroppedWrites {
		cause := strings.TrimSuffix(reply.Content(), ".")
		return withCommand(overLimit("a script has failed after a write: "+cause), p.name)
	}
	return withCommand(limitErrorOf(reply), p.name)
}
