package redis

import (
	"cmp"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/partition/database"
)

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
