package redis

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// maxTransactionWork limits the bytes that the commands of a transaction copy and return.
const maxTransactionWork = 4 * transaction.MaxBytes

// exec adds the transaction to the pipeline, as one job that runs all commands on local copies of their keys.
func (c *conn) exec() error {
	m := c.multi
	if !m.isOpen {
		return replyError("ERR EXEC without MULTI")
	}

	c.multi = multi{}
	c.memory.command += m.bytes // the memory of the queued commands now belongs to EXEC
	j, err := c.transactionJob(&m)
	if err != nil {
		return err
	}

	c.pipeline.add(j)

	// A command without keys may change the connection's state, so it must run before the next command is read.
	mayChangeConn := func(q queuedCommand) bool { return q.plan == nil && q.flags&deferred == 0 }
	if slices.ContainsFunc(m.queued, mayChangeConn) {
		c.pipeline.run()
	}
	return nil
}

// planQueued returns a plan for each queued command. The plan is zero for a command without keys, and for one that has
// failed to parse, whose error is in replies.
func (c *conn) planQueued(m *multi) (plans []plan, replies []resp.Reply, err error) {
	plans = make([]plan, len(m.queued))
	replies = make([]resp.Reply, len(m.queued))
	for i, q := range m.queued {
		// A script without keys is queued without a parser, so use the table's entry. Such a script must run before
		// the commit too, because it may use an undeclared key.
		cmd := c.server.commands[q.name]
		if cmd.plan == nil {
			continue
		}

		keys, _ := cmd.storedKeys(q.database, q.args) // queue has checked them
		switch p, planErr := c.plan(cmd, q.database, q.args, keys); {
		case planErr == nil:
			plans[i] = p
		case abortsTransaction(planErr), errors.Is(planErr, errNoScript):
			// A missing script aborts too, because the cache may have evicted one that Redis would have kept.
			return nil, nil, withCommand(planErr, q.name)
		default:
			replies[i] = replyFor(planErr)
		}
	}
	return plans, replies, nil
}

// transactionJob plans the queued commands, and combines them into one job.
func (c *conn) transactionJob(m *multi) (job, error) {
	if err := m.checkComplete(); err != nil {
		return job{}, err
	}
	plans, replies, err := c.planQueued(m)
	if err != nil {
		return job{}, err
	}

	run := func(values []*value) resp.Reply { return m.run(plans, replies, values) }
	j := job{plan: modifying(run), isWatched: m.hasWatchedKeys()}
	j.name = "exec"
	j.verbs = access.Read // the job writes only if one of its commands does
	j.keys = m.watchedKeys()
	for i := range plans {
		j.addNeedsOf(&plans[i])
	}

	if j.isWatched { // a conditional write can change the state of a lock
		j.order = locking
	} else {
		j.order = transactionOrder(plans)
		j.blind = newBlindWrite(plans, replies, j.keys)
	}
	j.bind = m.bindAll(plans)
	j.writeOnly = c.writeOnlyKeys(m, plans)

	if len(j.keys) > 0 {
		j.slot = slotOf(j.keys)
	} else {
		j.reply = resp.Array(slices.Clone(replies)...) // the plan must not keep what completeTransaction adds
	}
	if err := c.admitAtomic(j.keys, j.slot); err != nil {
		return job{}, err
	}
	j.complete = func(done *job) { c.completeTransaction(m, done) }
	return j, nil
}

// addNeedsOf extends the plan of a transaction by the keys, permissions and memory that one of its commands needs.
func (p *plan) addNeedsOf(part *plan) {
	p.verbs |= part.verbs
	p.keys = append(p.keys, part.keys...)
	p.growth += part.growth
	p.combines = p.combines || part.combines
	p.hidesAbsence = p.hidesAbsence || part.hidesAbsence
}

// completeTransaction runs the queued commands that have no keys, after the job has committed the others. They share
// what remains of the job's timeout.
func (c *conn) completeTransaction(m *multi, j *job) {
	if m.exceeded != nil {
		j.reply = c.errorReply(fmt.Errorf("%w. The whole transaction is discarded", m.exceeded), j.slot)
		return
	}

	timeLeft := c.timeLeft()
	if len(j.keys) > 0 {
		timeLeft = j.call.TimeLeft()
	}
	c.execDeadline = time.Now().Add(timeLeft)
	defer func() { c.execDeadline = time.Time{} }()

	c.runQueuedWithoutKeys(m, j)
}

// runQueuedWithoutKeys runs the commands that a transaction's job has skipped, and fills in their places in its reply.
func (c *conn) runQueuedWithoutKeys(m *multi, j *job) {
	allowance := replyAllowance{memory: &c.replyMemory, prepaid: m.bytes, room: m.bytes + maxKeylessReply}
	replies := j.reply.Items // there are none if the transaction has not run
	for i := range replies {
		q := m.queued[i]

		// A job with keys has also run the scripts without keys: see planQueued.
		hasRun := q.plan != nil || (len(j.keys) > 0 && c.server.commands[q.name].plan != nil)
		if hasRun {
			continue
		}
		if allowance.isSpent && q.name != "select" { // the client's later commands rely on a SELECT
			replies[i] = resp.Error("ERR the replies of the transaction are too large; send this command outside MULTI")
			continue
		}

		replies[i] = q.run(c, q.args)
		allowance.charge(&replies[i])
	}
}

// replyAllowance limits the replies of a transaction's commands without keys, because a short command such as CLUSTER
// SLOTS may have a very long reply.
type replyAllowance struct {
	memory  *replyMemory
	prepaid int  // what remains of the memory that is reserved for the commands, which also covers most replies
	room    int  // what remains of the limit for the size of all replies
	isSpent bool // a reply has exceeded the room, or the available memory
}

// charge counts a reply, and reserves the memory that is not prepaid.
func (a *replyAllowance) charge(reply *resp.Reply) {
	a.room -= reply.Size()
	a.prepaid -= reply.Footprint()
	err := a.memory.setHeld(max(0, -a.prepaid))
	if err != nil || a.room < 0 {
		a.isSpent = true
	}
}

// bindAll returns the function that passes the job's limits to the transaction and its plans. It returns nil if the
// transaction consists of one cheap command.
func (m *multi) bindAll(plans []plan) func(*jobLimits) {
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
	limits := m.limits
	switch {
	case limits == nil: // the transaction is one cheap command: see bindAll
		return nil
	case limits.err != nil:
		return limits.err
	case limits.timeLeft() <= 0:
		limits.err = errSlowCommands
	default:
		limits.err = limits.hold(built)
		if limits.err == nil {
			limits.err = limits.holdReply(replied)
		}
	}
	return limits.err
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
