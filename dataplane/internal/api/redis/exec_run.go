package redis

import (
	"cmp"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// maxTransactionWork limits the bytes that the commands of a transaction copy and return.
const maxTransactionWork = 4 * transaction.MaxBytes

// An execPlan contains the parsed commands of a transaction.
type execPlan struct {
	watched []watchedKey
	plans   []plan       // one for each command: see planQueued
	replies []resp.Reply // the replies of the commands that have failed to parse
	isCheap bool         // the only command stays within what its job has reserved
}

// run runs the commands that have plans, and returns all replies, or null if a watched key has changed. values contains
// the watched keys, followed by the keys of each plan. An error as the reply discards the whole transaction.
func (e *execPlan) run(values []*value, limits *jobLimits) resp.Reply {
	for i, w := range e.watched {
		if w.hasChanged || values[i].etag != w.etag {
			return resp.NullArray
		}
	}

	replies := slices.Clone(e.replies) // after a failure, the job has no memory to keep them
	var copied, replied int            // in bytes; the replies may keep values that have since been replaced
	rest := values[len(e.watched):]
	for i := range e.plans {
		p := &e.plans[i]
		if p.write == nil && !p.needsCopies() { // the command has no plan
			continue
		}
		own := rest[:len(p.keys)]
		rest = rest[len(p.keys):]

		before := dataBytes(own)
		replies[i] = p.apply(own, limits)
		if !e.isCheap {
			limits.cache.update(own)
		}
		after := dataBytes(own)

		// Copying whole values counts as work. Commands that change a collection in place are limited by the deadline.
		if p.combines || (p.growth > 0 && !p.decodes) {
			copied += after
		}
		size := replies[i].Size()
		replied += size
		limits.exceeded = p.abortReason(&replies[i], limits)
		if copied+replied > maxTransactionWork {
			limits.exceeded = withCommand(errTooLarge, "exec")
		}

		if !e.isCheap && limits.err == nil {
			limits.err = limits.charge(p.builtBytes(after-before, &replies[i], size), replied)
		}
		if err := cmp.Or(limits.exceeded, limits.err); err != nil {
			return replyFor(err)
		}
	}
	return resp.Array(replies...)
}

func dataBytes(values []*value) (size int) {
	for _, v := range values {
		size += v.size()
	}
	return size
}

// abortReason returns an error if a command has not done what Redis would do, so that its transaction must not commit.
func (p *plan) abortReason(reply *resp.Reply, limits *jobLimits) error {
	if limits.hasDroppedWrites {
		cause := strings.TrimSuffix(reply.Content(), ".")
		return withCommand(overLimit("a script has failed after a write: "+cause), p.name)
	}
	return withCommand(limitErrorOf(reply), p.name)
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
