package redis

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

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

	c.pipeline.add(&j)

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

	e := &execPlan{watched: m.watched, plans: plans, replies: replies}
	e.isCheap = len(plans) == 1 && plans[0].withLimits == nil && plans[0].growth == 0
	j := job{isWatched: m.hasWatchedKeys(), isCheap: e.isCheap}
	j.withLimits = e.run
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
		if e.isBlind(j.keys) {
			j.blind = e
		}
	}
	j.writeOnly = c.writeOnlyKeys(m, plans)

	if len(j.keys) > 0 {
		j.slot = slotOf(j.keys)
	}
	if err := c.admitAtomic(j.keys, j.slot); err != nil {
		return job{}, err
	}
	j.complete = func(a *attempt) {
		if len(a.job.keys) == 0 {
			a.reply = resp.Array(slices.Clone(replies)...) // the plan must not keep what completeTransaction adds
		}
		c.completeTransaction(m, a)
	}
	return j, nil
}

// addNeedsOf extends the plan of a transaction by the keys, permissions and memory that one of its commands needs.
func (p *plan) addNeedsOf(part *plan) {
	p.verbs |= part.verbs
	p.keys = append(p.keys, part.keys...)
	p.growth += part.growth
	p.combines = p.combines || part.combines
	p.hidesAbsence = p.hidesAbsence || part.hidesAbsence

	if p.charge == nil {
		p.charge = part.charge
	} else if part.charge != nil {
		p.charge.paid += part.charge.paid
	}
}

// completeTransaction runs the queued commands that have no keys, after the job has committed the others. They share
// what remains of the job's timeout.
func (c *conn) completeTransaction(m *multi, a *attempt) {
	if a.exceeded != nil {
		a.reply = c.errorReply(fmt.Errorf("%w. The whole transaction is discarded", a.exceeded), a.job.slot)
		return
	}

	timeLeft := c.timeLeft()
	if len(a.job.keys) > 0 {
		timeLeft = a.call.TimeLeft()
	}
	c.execDeadline = time.Now().Add(timeLeft)
	defer func() { c.execDeadline = time.Time{} }()

	c.runQueuedWithoutKeys(m, a)
}

// runQueuedWithoutKeys runs the commands that a transaction's job has skipped, and fills in their places in its reply.
func (c *conn) runQueuedWithoutKeys(m *multi, a *attempt) {
	allowance := replyAllowance{memory: &c.replyMemory, prepaid: m.bytes, room: m.bytes + maxKeylessReply}
	replies := a.reply.Items // there are none if the transaction has not run
	for i := range replies {
		q := m.queued[i]

		// A job with keys has also run the scripts without keys: see planQueued.
		hasRun := q.plan != nil || (len(a.job.keys) > 0 && c.server.commands[q.name].plan != nil)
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
