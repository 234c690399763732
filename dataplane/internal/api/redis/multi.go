package redis

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

// A transaction holds no locks while the client builds it. MULTI only queues commands on the connection, and WATCH only
// records the versions of keys. EXEC then turns both into one job: see exec.go.

// multi is the transaction of a connection: the keys of WATCH, and the commands after MULTI.
type multi struct {
	watched   []watchedKey
	isWatched map[string]bool // the keys in watched
	watchErr  error           // why a WATCH has failed; the transaction lacks a condition, so it must not run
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

// watchedKey is a key with the version that WATCH has read: its ETag, or its absence if the key had no value.
type watchedKey struct {
	key     []byte
	etag    entry.ETag
	absence entry.Absence
}

func (c *conn) unwatch([][]byte) resp.Reply {
	c.multi = multi{}
	return resp.OK
}

// watch reads the versions of keys. A key that is watched already keeps its first version.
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
	added := slices.DeleteFunc(distinct, func(v *value) bool { return c.multi.isWatched[string(v.key)] })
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

	// The versions may be read separately, because EXEC compares all of them at one moment.
	call := c.newCall()
	if err := loadVersions(&call, added); err != nil {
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
	if m.isWatched == nil {
		m.isWatched = map[string]bool{}
	}
	for _, v := range values {
		m.isWatched[string(v.key)] = true
		m.watched = append(m.watched, watchedKey{key: v.key, etag: v.etag, absence: v.absence})
		m.bytes += resp.ArgumentOverhead + cap(v.key) + len(v.key) // isWatched keeps a second copy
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

// A missing key has no ETag, so it takes two steps to notice that it was set and deleted again. EXEC compares the key's
// version (R3) with that of WATCH once it has read its keys, and the commit checks that the key has stayed absent since.
// Cluster version 4 lacks that check, so there a value goes unnoticed if it begins and ends between those two steps.

// areUnchanged reports whether the copies of the watched keys have the versions that WATCH has read. If so, it marks the
// absent ones for the check of the commit.
func areUnchanged(watched []watchedKey, values []*value, limits *jobLimits) (bool, error) {
	var absent, again []*value // the copies that lack a version, and their second reads
	for i, w := range watched {
		v := values[i]
		if v.etag != w.etag {
			return false, nil
		}
		if v.lacksVersion() { // a transaction has read it
			absent = append(absent, v)
			again = append(again, &value{key: v.key})
		}
	}

	if len(again) > 0 {
		call := limits.newCall()
		if err := loadVersions(&call, again); err != nil {
			return false, err
		}
		for i, v := range absent {
			v.absence = again[i].absence // it stays unknown if the key has a value now
		}
	}

	for i, w := range watched {
		v := values[i]
		if !v.isSameVersion(&value{etag: w.etag, absence: w.absence}) {
			return false, nil
		}
		v.mustStayAbsent = v.absence.IsKnown && canCheckAbsence(limits.server.backend.Map())
	}
	return true, nil
}

// canCheckAbsence reports whether all primaries know transaction.StayedAbsent. A node without a map commits nothing.
func canCheckAbsence(m *partition.Map) bool {
	return m != nil && m.ClusterVersion >= partition.ClusterVersion5
}
