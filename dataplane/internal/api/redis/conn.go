package redis

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// minCommandLimit and maxCommandLimit bound the result of commandLimit, in bytes.
	minCommandLimit, maxCommandLimit = 16 << 20, 64 << 20
	// memoryStep is the unit in which a connection reserves memory for commands, in bytes.
	memoryStep = 4 << 10
	// lingerTime is how long a closing connection waits for the client to close its side.
	lingerTime = 500 * time.Millisecond
	// maxReplyDelay is how long replies are collected before the connection waits for the cluster again.
	maxReplyDelay = 10 * time.Millisecond
	// maxBareCommand is the size of a command that is read without reserved memory. If MULTI or EXEC were skipped, the
	// client would be wrong about which of its later commands are queued.
	maxBareCommand = resp.ArgumentOverhead + len("discard")
)

// The deadline aLongTimeAgo ends a read or a write at once.
var aLongTimeAgo = time.Unix(1, 0)

// conn is a connection of a client. One goroutine reads its commands, runs them, and owns all fields. Other
// goroutines use only stopReading, closed, client and output.abort.
type conn struct {
	server *Server
	socket net.Conn
	guard  httpguard.Conn
	port   Port
	reader *resp.Reader
	output output
	closed chan struct{}

	lifetime  request.Lifetime
	client    client
	pipeline  pipeline
	multi     multi
	isAsking  bool      // the last command was ASKING
	isClosing bool      // the connection closes after the replies so far
	flushedAt time.Time // no unsent reply is older

	get replica.Operation // getAtOnce reuses this operation

	hasFailedSelect bool // the client may believe that it uses another database

	memory       *request.Reservation // covers the pipeline, the transaction, and the command that is being read
	commandBytes int                  // the size of that command so far
	memoryWait   time.Duration        // time spent waiting for that memory, or for a script's text; the next call has less time
	execDeadline time.Time            // zero unless the commands without keys of a committed transaction run
	isStopped    atomic.Bool          // nothing more is read from the socket
}

func newConn(s *Server, socket net.Conn, port Port) *conn {
	c := &conn{server: s, socket: socket, guard: httpguard.ConnOf(socket), port: port, memory: s.requests.RequestMemory.NewReservation(), closed: make(chan struct{})}
	c.reader = resp.NewReader(c, c.reserve)
	if port == PlainPort { // cluster clients follow the primaries
		c.lifetime = request.NewLifetime(s.limits.MaxConnectionAge)
	}
	c.get = replica.Operation{Action: replica.Get, MaxValueSize: maxUnreserved}
	c.output.init(s, socket)
	c.client.init(c)
	c.pipeline.conn = c
	c.memory.StopIfSlow(c.stopReading)
	c.guard.OnOutdated(c.stopReading)
	return c
}

// serve runs commands until the connection closes.
func (c *conn) serve() {
	defer c.close()
	if c.guard.IsOverLimit() {
		c.pipeline.addReply(resp.Error("ERR max number of clients reached"))
		c.isClosing = true
	}
	for !c.isClosing && !c.output.hasFailed.Load() {
		limits := resp.Limits{ArgumentBytes: int(c.server.requests.Limits.MaxValueBytes), IsUntrusted: !c.client.isTrusted()}
		limits.CommandBytes = max(c.commandLimit(), limits.ArgumentBytes+request.MaxKeySize+8*resp.ArgumentOverhead)
		args, err := c.readCommand(limits)
		if err == nil {
			c.dispatch(args)
		} else {
			c.handleReadError(args, err, limits)
		}
		c.commandBytes = 0
	}
	c.pipeline.run()
	c.output.flush()
}

// commandLimit returns the limit of a command, and of all commands of a transaction, in bytes.
func (c *conn) commandLimit() int {
	return int(min(max(c.server.requests.Limits.RequestMemory/4, minCommandLimit), maxCommandLimit))
}

func (c *conn) handleReadError(args [][]byte, err error, limits resp.Limits) {
	var malformed resp.ProtocolError
	switch {
	case errors.Is(err, resp.ErrTooLarge):
		c.reject(args, overLimit(fmt.Sprintf("the command is too large; a value may have %d bytes, and a command %d", limits.ArgumentBytes, limits.CommandBytes)))
	case errors.Is(err, resp.ErrNoMemory):
		c.reject(args, request.ErrOverloaded)
	case errors.As(err, &malformed):
		c.reject(args, replyError("ERR "+malformed.Error()))
		c.isClosing = true
	default:
		c.isClosing = true
	}
}

// Read implements io.Reader for the parser, which has no whole command left. So the commands that have arrived
// together run together, before the connection waits for more.
func (c *conn) Read(b []byte) (int, error) {
	c.pipeline.run()
	c.output.flush()
	if !c.reader.IsInsideCommand() { // otherwise the client's pipeline continues
		c.pipeline.hasFailed = false
		c.pipeline.moved = nil
		c.memoryWait = 0
		if c.lifetime.IsOver() && !c.multi.isOpen && !c.multi.isConditional() {
			return 0, io.EOF
		}
	}
	c.memory.Shrink(c.heldBytes())
	if !c.client.isTrusted() {
		c.output.wait() // unread replies must not pile up before AUTH
	}
	var deadline time.Time // pools keep idle connections
	switch limits := &c.server.requests.Limits; {
	case c.reader.IsInsideCommand():
		deadline = time.Now().Add(limits.BodyStallTimeout)
	case !c.client.isTrusted():
		deadline = time.Now().Add(limits.IdleTimeout)
	}
	if err := c.socket.SetReadDeadline(deadline); err != nil || c.isStopped.Load() || c.isClosing || c.output.hasFailed.Load() {
		return 0, io.EOF
	}
	n, err := c.socket.Read(b)
	c.memory.AddProgress(n)
	c.flushedAt = time.Now()
	return n, err
}

// stopReading closes the connection after the commands that have been read. It does not block.
func (c *conn) stopReading() {
	c.isStopped.Store(true)
	_ = c.socket.SetReadDeadline(aLongTimeAgo) // if this fails, the connection is closed already
}

func (c *conn) heldBytes() int { return c.pipeline.bytes + c.multi.bytes + c.commandBytes }

// reserve reserves memory for the command that is being read.
func (c *conn) reserve(commandBytes int) bool {
	c.commandBytes = commandBytes
	return commandBytes <= maxBareCommand || c.reserveHeld()
}

// reserveHeld reserves memory for all commands that the connection holds.
func (c *conn) reserveHeld() bool {
	needed := (c.heldBytes() + memoryStep - 1) / memoryStep * memoryStep
	if needed <= c.memory.Bytes() {
		return true
	}
	began := time.Now()
	timeout := c.timeLeft()
	if c.pipeline.hasFailed {
		timeout = 0
	}
	ok := c.memory.Grow(c.server.ctx, needed, timeout)
	c.memoryWait += time.Since(began)
	c.pipeline.hasFailed = c.pipeline.hasFailed || !ok
	return ok
}

// timeLeft returns how long the current command may still wait. The commands of a transaction share one timeout.
func (c *conn) timeLeft() time.Duration {
	if !c.execDeadline.IsZero() {
		return time.Until(c.execDeadline)
	}
	return c.server.limits.Timeout - c.memoryWait
}

// newCall begins a request to the cluster. It first sends the replies that have waited, because a client that hears
// nothing retries its commands. After a pause of the process, the call has no time: the client may have sent its
// commands to another node.
func (c *conn) newCall() request.Call {
	s := c.server
	if time.Since(c.flushedAt) >= maxReplyDelay {
		c.flushedAt = time.Now()
		c.output.flush()
	}
	call := s.requests.NewCall(s.ctx, c.client.addr, max(0, c.timeLeft()))
	c.memoryWait = 0
	if c.guard.WasPaused() { // a later pause ends the call by its deadline
		c.isClosing = true
		return s.requests.NewCall(s.ctx, c.client.addr, 0)
	}
	return call
}

// close waits for the replies, and then reads until the client closes too. A socket that is closed with unread
// bytes resets the connection, and the client's system then discards replies.
func (c *conn) close() {
	c.logPanic(recover())
	c.memory.Release()
	c.pipeline.release()
	c.output.wait()
	if half, ok := c.socket.(interface{ CloseWrite() error }); ok && !c.output.hasFailed.Load() && half.CloseWrite() == nil {
		for end := time.Now().Add(lingerTime); time.Now().Before(end) && c.socket.SetReadDeadline(end) == nil; { // stopReading may interrupt
			if _, err := io.Copy(io.Discard, c.socket); !isTimeout(err) {
				break
			}
		}
	}
	_ = c.socket.Close() // all replies are sent
	close(c.closed)
}

func isTimeout(err error) bool {
	var network net.Error
	return errors.As(err, &network) && network.Timeout()
}

// logPanic logs the result of recover, if there was a panic. The connection then closes without more replies, so the
// client knows that the outcome is unknown.
func (c *conn) logPanic(reason any) {
	if reason != nil {
		c.server.log.Error("Redis command panicked; connection closed", slog.String("panic", fmt.Sprint(reason)), slog.String("stack", string(debug.Stack())))
		c.output.abort()
	}
}
