package redis

import (
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// severalSlots is the slot of keys that have no common one.
const severalSlots = -1

// dispatch checks a command, and adds it to the transaction or the pipeline. A command without keys runs at once,
// after all commands before it.
func (c *conn) dispatch(args [][]byte) {
	c.server.received.Add(1)
	cmd, err := c.server.commands.find(args)
	if err != nil && (is(args[0], "post") || is(args[0], "host:")) {
		c.server.attacks.Do(func() {
			c.server.log.Warn("an HTTP request at a Redis port; connection closed, because a web page may have sent it", slog.String("addr", c.client.addr))
		})
		c.isClosing = true
		return
	}
	isExec := cmd != nil && cmd.name == "exec" && c.multi.isOpen
	isWatchedExec := isExec && c.multi.isConditional()
	if isExec && c.multi.database != c.client.database && len(c.multi.watched) == 0 {
		// The client may have sent more commands for the database that the transaction selects. Its SELECT clears the mark.
		c.hasFailedSelect = true
	}
	if err == nil {
		err = c.client.begin(cmd)
	}
	if err == nil {
		err = c.checkDatabase(cmd, args)
	}
	sent := cmd
	if err == nil {
		cmd, args, err = c.withScript(cmd, args)
	}
	switch {
	case cmd == nil && is(args[0], "exec"): // as in Redis, an EXEC with arguments ends the transaction
		c.multi = multi{}
		err = replyError("EXECABORT Transaction discarded because of: " + strings.TrimPrefix(err.Error(), "ERR "))
	case err != nil:
	case c.multi.isOpen && cmd.flags&neverQueued == 0:
		err = c.queue(cmd, args)
	case cmd.name == "exec":
		err = c.exec()
	case cmd.plan != nil:
		err = c.addForKeys(cmd, args)
	case cmd.name == "multi" && len(c.multi.watched) == 0: // transactions overlap like other commands
		c.pipeline.addReply(cmd.run(c, args))
	case cmd.flags&deferred != 0:
		c.pipeline.add(job{complete: func(j *job) { j.reply = cmd.run(c, args) }})
	default:
		c.runWithoutKeys(cmd, args)
	}
	if err == nil {
		c.cacheScript(sent, args)
	}
	if isExec { // even after an error, the client considers the transaction finished
		c.multi = multi{}
	}
	if isWatchedExec && isRetryable(err) {
		c.pipeline.add(job{err: err, isWatched: true})
	} else if err != nil {
		c.reject(args, err)
	}
	c.isAsking = (err == nil && cmd.name == "asking") || (c.isAsking && c.multi.isOpen)
}

// runWithoutKeys runs a command after all earlier ones.
func (c *conn) runWithoutKeys(cmd *command, args [][]byte) {
	c.pipeline.run()
	reply := cmd.run(c, args)
	c.pipeline.addReply(reply)
	if c.replyMemory.shrinkTo(&reply) { // later commands might wait for this memory
		c.pipeline.run()
	}
}

// reject replies with an error. An open transaction will not run. args has what is known of the command.
func (c *conn) reject(args [][]byte, err error) {
	isSelect := len(args) > 0 && is(args[0], "select")
	isForSame := len(args) == 2 && is(args[1], strconv.Itoa(int(c.client.database)))
	if isSelect && !isForSame {
		c.hasFailedSelect = true
	}
	isWatch := len(args) > 0 && is(args[0], "watch")
	if c.multi.isOpen {
		c.multi.rejection = err
	} else if isWatch && !errors.Is(err, wrongArity("watch")) { // a WATCH without keys has no condition to lose
		c.multi.watchErr = err
	}
	if isUnsupported(err) {
		err = withCommand(err, c.server.commands.nameOf(args))
	}
	c.pipeline.addReply(c.errorReply(err, severalSlots))
}

func (c *conn) addForKeys(cmd *command, args [][]byte) error {
	keys, slot, err := c.locate(cmd, args)
	if err != nil {
		return err
	}
	p, err := c.plan(cmd, c.client.database, args, keys)
	switch {
	case err != nil:
	case cmd.name == "get" && c.canGetAtOnce():
		c.getAtOnce(&p, slot)
	default:
		var j job
		if j, err = c.newJob(cmd, p, slot); err == nil {
			c.multi.observe(&j.plan)
			c.pipeline.add(j)
		}
	}
	return err
}

// locate returns the stored keys of a command and their slot. It returns an error if a key is not valid, or if another node
// serves the slot.
func (c *conn) locate(cmd *command, args [][]byte) (keys [][]byte, slot int, err error) {
	if keys, err = cmd.storedKeys(c.nextDatabase(), args); err != nil {
		return nil, 0, err
	}
	if len(keys) == 0 { // the number of keys is wrong, which the parser reports
		return nil, severalSlots, nil
	}
	if target, _, _ := database.Split(keys[len(keys)-1]); target != c.nextDatabase() { // the command is MOVE or COPY
		if err = c.checkAvailable(target); err != nil {
			return nil, 0, err
		}
	}
	slot = slotOf(keys)
	if c.port == ClusterPort && slot != severalSlots && !c.isAsking && c.multi.allowsMoved() {
		err = c.redirect(slot)
	} else if moved := c.pipeline.moved; moved != nil && slices.ContainsFunc(keys, func(key []byte) bool { return moved[int(partition.SlotOf(key))] != nil }) {
		err = errEarlierFailure
	}
	return keys, slot, err
}

// redirect returns MOVED if another node serves a slot, or did so for an earlier command of the pipeline.
func (c *conn) redirect(slot int) error {
	p := &c.pipeline
	if err := p.moved[slot]; err != nil {
		return err
	}
	err := c.server.redirect(slot)
	if err != nil && p.moved == nil {
		p.moved = map[int]error{slot: err}
	} else if err != nil {
		p.moved[slot] = err
	}
	return err
}

// slotOf returns the slot of one or more keys, or severalSlots.
func slotOf(keys [][]byte) int {
	slot := partition.SlotOf(keys[0])
	for _, key := range keys[1:] {
		if partition.SlotOf(key) != slot {
			return severalSlots
		}
	}
	return int(slot)
}

// plan parses a command for stored keys, and authorizes the caller.
func (c *conn) plan(cmd *command, db database.Number, args, keys [][]byte) (plan, error) {
	s := c.client.session
	p, err := cmd.parse(invocation{
		args: args, database: db, session: s, backend: c.server.backend, clock: c.server.requests.ClusterClock,
		port: c.port, maxValue: int(c.server.requests.Limits.MaxValueBytes),
	}, keys)
	if err != nil {
		return p, err
	}
	if p.isRead() {
		p.order |= observes
	} else {
		p.order |= cmd.flags & locking
	}
	for i := 0; s != nil && err == nil && i < len(keys); i++ {
		err = denied(s.CheckKey(p.verbsFor(i), string(keys[i])))
	}
	return p, err
}

// invocation is a command for keys, before it is parsed.
type invocation struct {
	name       string
	args, keys [][]byte // args[0] is the name as the client has sent it; keys lack the prefix of the database
	database   database.Number
	session    *httpaccess.Session
	backend    request.Backend
	port       Port
	clock      *clusterclock.Clock
	isInScript bool
	maxValue   int // the size of the largest value, in bytes
}

// mayRead reports whether the reply may show if the key with a name exists.
func (r *invocation) mayRead(name []byte) bool {
	return r.session == nil || r.session.MayRead(string(r.database.Key(name)))
}

// is reports whether an argument is a word, which is in lower case. Only ASCII letters have a case.
func is(arg []byte, word string) bool {
	if len(arg) != len(word) {
		return false
	}
	for i, c := range arg {
		if lower(c) != word[i] {
			return false
		}
	}
	return true
}

func lower(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c + 'a' - 'A'
	}
	return c
}

func parseInt(arg []byte) (int64, error) {
	n, ok := resp.ParseInt(arg)
	if !ok {
		return 0, errNotAnInteger
	}
	return n, nil
}
