package redis

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/partition/database"
)

// maxTransactionWork limits the bytes that the commands of a transaction copy and return.
const maxTransactionWork = 4 * transaction.MaxBytes

// multi is the transaction of a connection: the keys of WATCH, and the commands after MULTI.
type multi struct {
	watched   []watchedKey
	watchedAt map[string]int // the index in watched of each key
	watchErr  error          // why a WATCH has failed; the transaction lacks a condition, so it must not run
	isOpen    bool
	rejection error // why a command was not queued
	queued    []queuedCommand
	database  database.Number // the database of the next queued command
	bytes     int             // the size of the keys and the commands

	limits   *jobLimits // nil if EXEC runs only one cheap command
	exceeded error      // the limit that has aborted the last run
}

// watchedKey is a key with the ETag that WATCH has read. The ETag is zero if the key had no value.
type watchedKey struct {
	key  []byte
	etag entry.ETag
	// hasChanged is set when a later command of the connection sees a different ETag. Only the command that is
	// currently running for the key may access it.
	hasChanged bool
}

type queuedCommand struct {
	*command
	args     [][]byte
	database database.Number
}

func (c *conn) beginMulti([][]byte) resp.Reply {
	if c.multi.isOpen {
		return resp.Error("ERR MULTI calls can not be nested")
	}
	c.multi.isOpen = true
	c.multi.database = c.client.database
	return resp.OK
}

func (c *conn) discard([][]byte) resp.Reply {
	if !c.multi.isOpen {
		return resp.Error("ERR DISCARD without MULTI")
	}
	c.multi = multi{}
	return resp.OK
}

func (c *conn) unwatch([][]byte) resp.Reply {
	c.multi = multi{}
	return resp.OK
}

// watch reads the ETags of keys. A key that is watched already keeps its first ETag.
func (c *conn) watch(args [][]byte) resp.Reply {
	if c.multi.isOpen {
		return resp.Error("ERR WATCH inside MULTI is not allowed")
	}
	slot, err := c.addWatched(args)
	if err != nil {
		c.multi.watchErr = err
		return c.errorReply(err, slot)
	}
	return resp.OK
}

// addWatched reads the keys that are not watched yet, and adds them to the transaction. After an error, slot is the
// argument for errorReply.
func (c *conn) addWatched(args [][]byte) (slot int, err error) {
	keys, _, err := c.locate(c.server.commands["watch"], args)
	if err != nil {
		return severalSlots, err
	}

	_, distinct := newCopies(keys)
	added := slices.DeleteFunc(distinct, func(v *value) bool { return c.multi.findWatched(v.key) != nil })
	j := job{plan: inspecting(nil), slot: slotOf(keys), isSplit: true}
	if len(c.multi.watched) > 0 && slotOf([][]byte{c.multi.watched[0].key}) != j.slot {
		j.slot = severalSlots
	}

	if err = cmp.Or(c.checkSlot(j.slot), c.checkKeyCount(len(c.multi.watched)+len(added))); err != nil {
		return j.slot, err
	}
	for _, key := range keys {
		if err = c.client.session.CheckKey(access.Read, string(key)); err != nil {
			return j.slot, denied(err)
		}
	}
	if err = c.reserveSplit(keys); err != nil {
		return j.slot, err
	}

	j.begin(c.server, c.newCall(), minShare)
	defer j.memory.release()
	if err = j.load(added); err != nil {
		return j.slot, err
	}

	if c.multi.watchedAt == nil {
		c.multi.watchedAt = map[string]int{}
	}
	for _, v := range added {
		c.multi.watchedAt[string(v.key)] = len(c.multi.watched)
		c.multi.watched = append(c.multi.watched, watchedKey{key: v.key, etag: v.etag})
		c.multi.bytes += resp.ArgumentOverhead + cap(v.key) + len(v.key) // watchedAt keeps a second copy
	}
	return j.slot, nil
}

// isConditional reports whether the client has sent WATCH, with or without success.
func (m *multi) isConditional() bool { return len(m.watched) > 0 || m.watchErr != nil }

// allowsMoved reports whether a command may be redirected with MOVED. After WATCH it may not, because the client would
// retry its transaction at the other node without the WATCH.
func (m *multi) allowsMoved() bool {
	if m.isOpen {
		return !m.isConditional()
	}
	return len(m.watched) == 0
}

// checkComplete returns the error for EXEC if the transaction lacks a command or a condition. A retryable error reaches
// the client as null, so it is returned only after a successful WATCH. Otherwise a pool may have passed the connection
// to a caller that does not expect null.
func (m *multi) checkComplete() error {
	switch cause := cmp.Or(m.rejection, m.watchErr); {
	case cause == nil:
		return nil
	case len(m.watched) > 0 && isRetryable(cause):
		return cause
	case m.rejection != nil:
		return replyError("EXECABORT Transaction discarded because of previous errors.")
	case len(m.watched) > 0 && isMoved(cause):
		return errEarlierFailure
	}
	return replyError("EXECABORT Transaction discarded because a WATCH of this connection has failed; " +
		"begin again with WATCH")
}

// findWatched returns nil if the key is not watched.
func (m *multi) findWatched(key []byte) *watchedKey {
	if at, ok := m.watchedAt[string(key)]; ok {
		return &m.watched[at]
	}
	return nil
}

func (m *multi) watchedKeys() (keys [][]byte) {
	for _, w := range m.watched {
		keys = append(keys, w.key)
	}
	return keys
}

// observe makes a plan record any change that it sees in a watched key. EXEC alone would not notice that a missing key
// was set and deleted again, although the client may have read the value in between and acted on it.
func (m *multi) observe(p *plan) {
	run := p.onCopies
	if len(m.watched) == 0 || run == nil {
		return
	}

	// Capture the current watches, because the connection may begin its next transaction before the plan runs.
	current := multi{watched: m.watched, watchedAt: m.watchedAt}
	p.onCopies = func(values []*value) resp.Reply {
		for _, v := range values {
			if w := current.findWatched(v.key); w != nil && v.etag != w.etag {
				w.hasChanged = true
			}
		}
		return run(values)
	}
}

// queue adds a command to the transaction. As in Redis, its options are checked only by EXEC.
func (c *conn) queue(cmd *command, args [][]byte) error {
	switch {
	case cmd.flags&notInMulti != 0:
		return unsupported(status.UnsupportedNested, "Command not allowed inside a transaction")
	case c.multi.bytes+c.memory.command > c.commandLimit():
		return errTooLarge
	case !c.memory.cover():
		return request.ErrOverloaded
	case cmd.plan != nil:
		keys, _, err := c.locate(cmd, args)
		if err != nil {
			return err
		}
		if _, err = c.plan(cmd, c.multi.database, args, keys); abortsTransaction(err) {
			return err
		}
	}

	c.multi.queued = append(c.multi.queued, queuedCommand{cmd, args, c.multi.database})
	if cmd.name == "select" {
		c.multi.database, _ = parseDatabase(args[1]) // checkDatabase has accepted it
	}
	c.multi.bytes += c.memory.command
	c.memory.command = 0
	c.pipeline.addReply(resp.Status("QUEUED"))
	return nil
}

// abortsTransaction reports whether a plan's error fails the whole transaction, as a missing permission or a limit of
// Holdfast does. Any other error becomes the reply of its command while the others commit, as in Redis.
func abortsTransaction(err error) bool {
	return request.KindOf(err) != request.KindNone || isUnsupported(err)
}

// exec adds the transaction to the pipeline, as one command on copies of all its keys.
func (c *conn) exec() error {
	m := c.multi
	if !m.isOpen {
		return replyError("ERR EXEC without MULTI")
	}

	c.multi = multi{}
	c.memory.command += m.bytes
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

// transactionJob plans the queued commands, and combines them into one job.
func (c *conn) transactionJob(m *multi) (job, error) {
	if err := m.checkComplete(); err != nil {
		return job{}, err
	}

	plans := make([]plan, len(m.queued))
	replies := make([]resp.Reply, len(m.queued))
	run := func(values []*value) resp.Reply { return m.run(plans, replies, values) }
	j := job{plan: modifying(run), isWatched: len(m.watched) > 0}
	j.name = "exec"
	j.verbs = access.Read
	j.keys = m.watchedKeys()

	for i, q := range m.queued {
		// A script without keys runs before the commit too, because it may use an undeclared key.
		cmd := c.server.commands[q.name]
		if cmd.plan == nil {
			continue
		}

		keys, _ := cmd.storedKeys(q.database, q.args) // queue has checked them
		p, err := c.plan(cmd, q.database, q.args, keys)
		// A missing script aborts too, because the cache may have evicted one that Redis would have kept.
		if abortsTransaction(err) || errors.Is(err, errNoScript) {
			return job{}, withCommand(err, q.name)
		}
		if err != nil {
			replies[i] = replyFor(err)
			continue
		}

		plans[i] = p
		j.verbs |= p.verbs
		j.keys = append(j.keys, p.keys...)
		j.growth += p.growth
		j.combines = j.combines || p.combines
		j.hidesAbsence = j.hidesAbsence || p.hidesAbsence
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

// completeTransaction runs the commands without keys, in the time that the job has left.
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

	covered := m.bytes                // the memory of the commands is enough for most replies
	room := m.bytes + maxKeylessReply // a short command such as CLUSTER SLOTS may have a very long reply
	replies := j.reply.Items          // there are none if the transaction has not run
	for i := range replies {
		switch q := m.queued[i]; {
		case q.plan != nil: // the job has run this command
		case len(j.keys) > 0 && c.server.commands[q.name].plan != nil: // the job has run this script
		case room < 0 && q.name != "select":
			replies[i] = resp.Error("ERR the replies of the transaction are too large; send this command outside MULTI")
		default:
			replies[i] = q.run(c, q.args)
			room -= replies[i].Size()
			covered -= replies[i].Footprint()
			c.replyMemory.held = max(0, -covered)
			if c.replyMemory.reserve(0) != nil {
				room = -1
			}
		}
	}
}

// bindAll returns the bind of a transaction, or nil if it consists of one cheap command.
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

// checkLimits returns the error that ends the transaction after a command. It reserves memory for what the command
// leaves behind, so that long transactions cannot accumulate any: built is the size of its new collections and packed
// replies, and replied is the size of all replies so far, which may keep values that have since been replaced.
func (m *multi) checkLimits(built, replied int) error {
	l := m.limits
	switch {
	case l == nil:
		return nil
	case l.err != nil:
	case l.timeLeft() <= 0:
		l.err = errSlowCommands
	default:
		if l.err = l.hold(built); l.err == nil {
			l.err = l.holdReply(replied)
		}
	}
	return l.err
}

func dataBytes(values []*value) (size int) {
	for _, v := range values {
		size += v.size()
	}
	return size
}

// run runs the commands that have plans, and returns all replies. values contains the watched keys, followed by the
// keys of each plan.
func (m *multi) run(plans []plan, replies []resp.Reply, values []*value) resp.Reply {
	m.exceeded = nil
	for i, w := range m.watched {
		if w.hasChanged || values[i].etag != w.etag {
			return resp.NullArray
		}
	}

	replies = slices.Clone(replies) // after a failure, the job has no memory to keep them
	work := 0
	replied := 0
	rest := values[len(m.watched):]
	for i := range plans {
		p := &plans[i]
		if p.write == nil && p.onCopies == nil {
			continue
		}

		own := rest[:len(p.keys)]
		rest = rest[len(p.keys):]
		before := dataBytes(own)
		replies[i] = p.apply(own)
		if m.limits != nil {
			m.limits.cache.update(own)
		}

		size := replies[i].Size()
		work += size
		replied += size
		built := 0
		if p.combines || (p.growth > 0 && !p.decodes) { // the deadline limits the other commands for collections
			work += dataBytes(own)
		}
		if p.growth > 0 {
			built = max(0, dataBytes(own)-before-p.growth)
			if replies[i].IsAggregate() {
				built += size
			}
		}

		m.exceeded = withCommand(limitIn(&replies[i]), p.name)
		if p.script != nil && p.script.hasDroppedWrites {
			cause := strings.TrimSuffix(replies[i].Content(), ".")
			m.exceeded = withCommand(overLimit("a script has failed after a write: "+cause), p.name)
		}
		if work > maxTransactionWork {
			m.exceeded = withCommand(errTooLarge, "exec")
		}
		if err := cmp.Or(m.exceeded, m.checkLimits(built, replied)); err != nil {
			return replyFor(err)
		}
	}
	return resp.Array(replies...)
}
