package redis

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition/database"
)

// A transaction holds no locks while the client builds it. MULTI only queues commands on the connection, and WATCH only
// records the ETags of keys. EXEC then turns both into one job: see exec.go.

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

// checkComplete returns the error for EXEC if the transaction lacks a command or a condition. A retryable error reaches
// the client as null, so it is returned only after a successful WATCH. After a failed WATCH, a connection pool may have
// passed the connection to a caller that does not expect null.
func (m *multi) checkComplete() error {
	switch cause := cmp.Or(m.rejection, m.watchErr); {
	case cause == nil:
		return nil
	case m.hasWatchedKeys() && isRetryable(cause):
		return cause
	case m.rejection != nil:
		return replyError("EXECABORT Transaction discarded because of previous errors.")
	case m.hasWatchedKeys() && isMoved(cause): // after MOVED, the client would retry elsewhere without its WATCH
		return errEarlierFailure
	}
	return replyError("EXECABORT Transaction discarded because a WATCH of this connection has failed; " +
		"begin again with WATCH")
}

// queue adds a command to the transaction. As in Redis, its options are checked only by EXEC.
func (c *conn) queue(cmd *command, args [][]byte) error {
	switch {
	case cmd.flags&notInMulti != 0:
		return unsupported(status.UnsupportedNested, "Command not allowed inside a transaction")
	case c.multi.bytes+c.memory.command > c.commandLimit():
		return errTooLarge
	}
	if !c.memory.cover() {
		return request.ErrOverloaded
	}

	if cmd.plan != nil {
		keys, _, err := c.locate(cmd, args)
		if err != nil {
			return err
		}
		if _, err = c.plan(cmd, c.multi.database, args, keys); abortsTransaction(err) {
			return err
		}
	}

	c.multi.queued = append(c.multi.queued, queuedCommand{command: cmd, args: args, database: c.multi.database})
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

// watchedKey is a key with the ETag that WATCH has read. The ETag is zero if the key had no value.
type watchedKey struct {
	key  []byte
	etag entry.ETag
	// hasChanged is set when a later command of the connection sees a different ETag. Only the command that is
	// currently running for the key may access it.
	hasChanged bool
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
	keys, _, err := c.locate(c.server.commands["watch"], args)
	if err != nil {
		c.multi.watchErr = err
		return c.errorReplyWithoutMoved(err)
	}

	slot := c.multi.slotWith(keys)
	if err := c.watchKeys(keys, slot); err != nil {
		c.multi.watchErr = err
		return c.errorReply(err, slot)
	}
	return resp.OK
}

// watchKeys reads the keys that are not watched yet, and adds them to the transaction.
func (c *conn) watchKeys(keys [][]byte, slot int) error {
	_, distinct := newCopies(keys)
	added := slices.DeleteFunc(distinct, func(v *value) bool { return c.multi.findWatched(v.key) != nil })
	if err := cmp.Or(c.checkSlot(slot), checkKeyCount(len(c.multi.watched)+len(added))); err != nil {
		return err
	}
	for _, key := range keys {
		if err := c.client.session.CheckKey(access.Read, string(key)); err != nil {
			return denied(err)
		}
	}
	if err := c.reserveSplit(keys); err != nil {
		return err
	}

	// The ETags may be read separately, because EXEC compares all of them at one moment.
	call := c.newCall()
	l := loader{call: &call, memory: &jobMemory{server: c.server, share: minShare}, needsNoData: true}
	defer l.memory.release()
	if err := l.loadSeparately(added); err != nil {
		return err
	}
	c.multi.addWatched(added)
	return nil
}

// slotWith returns the slot that further keys share with the first watched key, or severalSlots.
func (m *multi) slotWith(keys [][]byte) int {
	slot := slotOf(keys)
	if m.hasWatchedKeys() && slotOf([][]byte{m.watched[0].key}) != slot {
		return severalSlots
	}
	return slot
}

func (m *multi) addWatched(values []*value) {
	if m.watchedAt == nil {
		m.watchedAt = map[string]int{}
	}
	for _, v := range values {
		m.watchedAt[string(v.key)] = len(m.watched)
		m.watched = append(m.watched, watchedKey{key: v.key, etag: v.etag})
		m.bytes += resp.ArgumentOverhead + cap(v.key) + len(v.key) // watchedAt keeps a second copy
	}
}

// hasWatchedKeys reports whether a WATCH has succeeded.
func (m *multi) hasWatchedKeys() bool { return len(m.watched) > 0 }

// isConditional reports whether the client has sent WATCH, with or without success.
func (m *multi) isConditional() bool { return m.hasWatchedKeys() || m.watchErr != nil }

// allowsMoved reports whether a command may be redirected with MOVED. After WATCH it may not, because the client would
// retry its transaction at the other node without the WATCH.
func (m *multi) allowsMoved() bool {
	if m.isOpen {
		return !m.isConditional()
	}
	return !m.hasWatchedKeys()
}

// findWatched returns nil if the key is not watched.
func (m *multi) findWatched(key []byte) *watchedKey {
	if at, ok := m.watchedAt[string(key)]; ok {
		return &m.watched[at]
	}
	return nil
}

// observe makes a plan record any change that it sees in a watched key. EXEC alone would not notice that a missing key
// was set and deleted again, although the client may have read the value in between and acted on it.
func (m *multi) observe(p *plan) {
	if !m.hasWatchedKeys() {
		return
	}

	// Capture the current watches, because the connection may begin its next transaction before the plan runs.
	current := multi{watched: m.watched, watchedAt: m.watchedAt}
	compare := func(values []*value) {
		for _, v := range values {
			if w := current.findWatched(v.key); w != nil && v.etag != w.etag {
				w.hasChanged = true
			}
		}
	}

	if run := p.onCopies; run != nil {
		p.onCopies = func(values []*value) resp.Reply {
			compare(values)
			return run(values)
		}
	}
	if run := p.withLimits; run != nil {
		p.withLimits = func(values []*value, limits *jobLimits) resp.Reply {
			compare(values)
			return run(values, limits)
		}
	}
}
