package redis

import (
	"context"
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
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// minCommandLimit and maxCommandLimit bound the result of commandLimit, in bytes.
	minCommandLimit, maxCommandLimit = 16 << 20, 64 << 20
	// lingerTime is how long a closing connection waits for the client to close its side.
	lingerTime = 500 * time.Millisecond
	// maxReplyDelay is how long replies are collected before the connection waits for the cluster again.
	maxReplyDelay = 10 * time.Millisecond
	// maxGatherBytes is the request memory up to which a pipeline waits for a command that has partly arrived.
	maxGatherBytes = 2 << 20
	// maxGatherWait limits the sum of those waits.
	maxGatherWait = 5 * time.Millisecond
	// failurePause is the pause in the input that ends a failed pipeline.
	failurePause = time.Millisecond
	// busyNodeBytes is the request memory of all clients above which no pipeline waits.
	busyNodeBytes = 4 * maxGatherBytes
)

var errTooManyClients = replyError("ERR max number of clients reached")

// aLongTimeAgo is a deadline that ends a read or a write immediately.
var aLongTimeAgo = time.Unix(1, 0)

// conn is a connection of a client. One goroutine reads its commands, runs them, and owns all fields. Other
// goroutines use only stopReading, budgetClient, closed, client and output.abort.
type conn struct {
	server  *Server
	socket  net.Conn
	guard   httpguard.Conn
	port    Port
	reader  *resp.Reader
	backlog backlog
	output  output
	closed  chan struct{}
	ctx     context.Context // the server's context, which names the caller to the budgets once it is known

	lifetime  request.Lifetime
	client    client
	pipeline  pipeline
	multi     multi
	resends   resendGuard
	isAsking  bool      // the last command was ASKING
	isClosing bool      // the connection closes after the replies so far
	isLogged  bool      // the request log was on at the last command
	flushedAt time.Time // every unsent reply is newer than this

	get  replica.Operation // getAlone reuses this operation
	gets *getBatch         // nil unless GETs are waiting for runGets

	hasFailedSelect bool // the client may believe that it uses another database

	memory       commandMemory
	replyMemory  replyMemory
	stop         func()        // stopReading as a method value, which would otherwise be allocated for each read
	timeWaited   time.Duration // time spent waiting for memory or a script's text, deducted from the next call
	execDeadline time.Time     // set only while a committed transaction runs its commands without keys
	isStopped    atomic.Bool   // nothing more is read from the socket
}

func newConn(s *Server, socket net.Conn, port Port) *conn {
	c := &conn{server: s, socket: socket, guard: httpguard.ConnOf(socket), port: port, closed: make(chan struct{})}
	c.ctx = s.ctx
	c.memory = commandMemory{conn: c, reservation: s.requests.RequestMemory.NewReservation()}
	c.replyMemory = replyMemory{conn: c, reservation: s.requests.ResponseMemory.NewReservation()}
	c.reader = resp.NewReader(c, &c.memory)
	if port == StandalonePort { // cluster clients follow the primaries
		c.lifetime = request.NewLifetime(s.limits.MaxConnectionAge)
	}

	c.get = replica.Operation{Action: replica.Get}
	c.output.init(c)
	c.client.init(c)
	c.pipeline.conn = c
	c.backlog.conn = c
	c.stop = c.stopReading
	c.guard.OnOutdated(c.stopReading)
	return c
}

func (c *conn) serve() {
	defer c.close()
	if c.guard.IsOverLimit() {
		c.pipeline.addReply(resp.Error(errTooManyClients.Error()))
		c.isClosing = true
	}

	for !c.isClosing && !c.output.hasFailed.Load() {
		limits := c.readLimits()
		args, err := c.readCommand(limits)
		if err == nil {
			c.dispatch(args)
		} else {
			c.handleReadError(args, err, limits)
		}
		c.memory.command = 0
	}
	c.runGets()
	c.pipeline.run()
}

func (c *conn) readLimits() resp.Limits {
	// A SET of the largest value must always fit, along with its options.
	const maxSetArguments = 8
	maxValue := int(c.server.requests.Limits.MaxValueBytes)
	largestSet := maxValue + request.MaxKeySize + maxSetArguments*resp.ArgumentOverhead

	return resp.Limits{
		ArgumentBytes: maxValue,
		CommandBytes:  max(c.commandLimit(), largestSet),
		IsUntrusted:   !c.client.isTrusted(),
	}
}

// commandLimit returns the limit of a command, and of all commands of a transaction, in bytes.
func (c *conn) commandLimit() int {
	return int(min(max(c.server.requests.Limits.RequestMemory/2, minCommandLimit), maxCommandLimit))
}

func (c *conn) handleReadError(args [][]byte, err error, limits resp.Limits) {
	var malformed resp.ProtocolError
	switch {
	case errors.Is(err, resp.ErrTooLarge):
		const format = "the command is too large; the limit is %d bytes per value, and %d in total"
		c.reject(args, overLimit(fmt.Sprintf(format, limits.ArgumentBytes, limits.CommandBytes)))
	case errors.Is(err, resp.ErrNoMemory) && limits.IsUntrusted: // a client gets memory only after AUTH
		c.reject(args, errNoAuth)
	case errors.Is(err, resp.ErrNoMemory):
		c.reject(args, request.ErrOverloaded)
	case errors.As(err, &malformed):
		c.reject(args, replyError("ERR "+malformed.Error()))
		c.isClosing = true
	default: // the socket has failed, or the input has ended
		c.isClosing = true
	}
}

// Read implements io.Reader for the parser, which calls it when no complete command is left in its buffer. Read runs
// the pipeline before it waits for more input, so that commands that arrived together run together.
func (c *conn) Read(b []byte) (int, error) {
	if n := c.readMore(b); n > 0 {
		return n, nil
	}

	c.pipeline.run()
	if n := c.readAfterFailure(b); n > 0 {
		return n, nil
	}

	c.output.flush()
	if c.isBetweenCommands() {
		c.endClientPipeline()
		isInTransaction := c.multi.isOpen || c.multi.isConditional()
		if c.lifetime.IsOver() && !isInTransaction {
			return 0, io.EOF
		}
	}
	c.memory.shrink()
	return c.awaitInput(b)
}

// isBetweenCommands reports whether all input so far has been parsed.
func (c *conn) isBetweenCommands() bool { return !c.reader.IsInsideCommand() && c.backlog.isEmpty() }

// endClientPipeline forgets the failures, redirections and waits of the commands so far. The client's pipeline has
// ended when all of them have their replies and none is partly received, so they must not affect the next one.
func (c *conn) endClientPipeline() {
	c.pipeline.hasFailed = false
	c.pipeline.failureWaited = 0
	c.pipeline.moved = nil
	c.timeWaited = 0
}

// awaitInput reads from the backlog or the socket. It returns io.EOF if the connection should close instead.
func (c *conn) awaitInput(b []byte) (n int, err error) {
	var deadline time.Time // a trusted client may stay idle, as connections in a pool do
	switch limits := &c.server.requests.Limits; {
	case c.reader.IsInsideCommand():
		deadline = time.Now().Add(limits.BodyStallTimeout)
	case !c.client.isTrusted():
		deadline = time.Now().Add(limits.IdleTimeout)
	}
	if c.socket.SetReadDeadline(deadline) != nil {
		return 0, io.EOF
	}
	// Check for a stop only now, because the new deadline may have replaced the one that stopReading set.
	if c.isStopped.Load() || c.isClosing || c.output.hasFailed.Load() {
		return 0, io.EOF
	}

	if !c.backlog.isEmpty() {
		return c.backlog.take(b), nil
	}

	if c.resends.resender != nil {
		defer c.noteInput(time.Now(), c.isBetweenCommands())
	}
	c.awaitClient(c.stop, func() int {
		n, err = c.socket.Read(b)
		return n
	})
	c.flushedAt = time.Now()
	return n, err
}

// shouldGather reports whether the pipeline should wait for the rest of a command, so that more commands share their
// commits. That does not pay off on a busy node, where other connections fill the commits.
func (c *conn) shouldGather() bool {
	p := &c.pipeline
	hasJobs := !p.isEmpty() && p.round.hasJobForKeys
	if !hasJobs || !c.reader.IsInsideCommand() || p.round.waited >= maxGatherWait {
		return false
	}

	return !c.server.isBusy() && c.memory.needed() < maxGatherBytes
}

// isBusy reports whether the node has no request memory to spare for longer rounds. Backlogs do not count, because
// they have a limit of their own, and shorter rounds would only make them last longer.
func (s *Server) isBusy() bool {
	inUse := s.requests.RequestMemory.InUse() - s.backlogBytes.Load()
	return inUse > min(s.requests.Limits.RequestMemory/4, busyNodeBytes)
}

// readMore reads the rest of a pipeline that is longer than the read buffer. It returns 0 if the commands should run
// now.
func (c *conn) readMore(b []byte) int {
	if !c.shouldGather() {
		return 0
	}

	r := c.pipeline.round
	return c.readWithin(b, maxGatherWait-r.waited, &r.waited)
}

// readAfterFailure reads what the client has sent before it could learn of a failure. Those commands must be rejected
// too, even if the read buffer happened to end between two of them.
func (c *conn) readAfterFailure(b []byte) int {
	p := &c.pipeline
	if !p.hasFailed || c.reader.IsInsideCommand() || p.failureWaited >= maxGatherWait {
		return 0
	}
	return c.readWithin(b, failurePause, &p.failureWaited)
}

// readWithin returns 0 unless input arrives within a timeout. It adds the time that it has waited to *waited.
func (c *conn) readWithin(b []byte, timeout time.Duration, waited *time.Duration) int {
	began := time.Now()
	if c.socket.SetReadDeadline(began.Add(timeout)) != nil {
		return 0
	}
	if c.isStopped.Load() || c.isClosing { // the new deadline may have replaced the one that stopReading set
		return 0
	}

	if !c.backlog.isEmpty() {
		return c.backlog.take(b)
	}

	n := 0
	c.awaitClient(c.stop, func() int {
		n, _ = c.socket.Read(b) // any error other than a timeout recurs in the next read
		return n
	})
	*waited += time.Since(began)
	return n
}

// stopReading closes the connection after the commands that have been read. It does not block.
func (c *conn) stopReading() {
	c.isStopped.Store(true)
	_ = c.socket.SetReadDeadline(aLongTimeAgo) // if this fails, the connection is closed already
}

// awaitClient calls wait, which blocks on the client and returns the bytes transferred. Only during such a wait may the
// node's memory budgets call stop, which closes the connection in order to reclaim its memory.
func (c *conn) awaitClient(stop func(), wait func() int) {
	c.forReservations(func(r *budget.Reservation) { r.BeginClientWait(c.budgetClient(stop)) })
	bytes := wait()
	c.forReservations(func(r *budget.Reservation) { r.EndClientWait(bytes) })
}

// budgetClient describes the client to a budget, which calls stop if the client is too slow.
func (c *conn) budgetClient(stop func()) budget.Client {
	return budget.Client{Clock: c.guard.ClientClock(), Stop: stop}
}

// forReservations calls f for each reservation of the connection's goroutine. No job may be running.
func (c *conn) forReservations(f func(*budget.Reservation)) {
	f(c.memory.reservation)
	f(c.replyMemory.reservation)
	if c.pipeline.isEmpty() {
		return
	}
	for i := range c.pipeline.round.attempts {
		if r := c.pipeline.round.attempts[i].memory.reservation; r != nil {
			f(r)
		}
	}
}

// isCompletingExec reports whether a transaction has committed, and is now running its commands without keys.
func (c *conn) isCompletingExec() bool { return !c.execDeadline.IsZero() }

// timeLeft returns how long the current command may still wait. The commands of a transaction share one timeout.
func (c *conn) timeLeft() time.Duration {
	if c.isCompletingExec() {
		return time.Until(c.execDeadline)
	}
	return c.timeout() - c.timeWaited
}

// newCall begins a request to the cluster. It first sends the replies that have waited, because a client that hears
// nothing retries its commands. If the process has been paused, the call times out immediately, because the client
// may have sent its commands to another node in the meantime.
func (c *conn) newCall() request.Call {
	s := c.server
	c.drainInput()
	c.resends.reserveRejectionTime(c.backlog.bytes)
	if time.Since(c.flushedAt) >= maxReplyDelay {
		c.flushedAt = time.Now()
		c.output.flush()
	}
	c.output.flushLarge()

	call := s.requests.NewCall(c.ctx, c.client.addr, max(0, c.timeLeft()))
	c.timeWaited = 0
	if c.guard.WasPaused() { // a later pause ends the call by its deadline
		c.isClosing = true
		const noTime = 0
		return s.requests.NewCall(c.ctx, c.client.addr, noTime)
	}
	return call
}

// close releases the connection's memory, sends the remaining replies, and closes the socket. It must be deferred
// directly, because it also recovers from a panic.
func (c *conn) close() {
	c.abortOnPanic(recover())
	c.isClosing = true
	c.backlog.clear()
	c.multi = multi{}
	c.pipeline.moved = nil
	c.pipeline.release()
	c.reader.Discard()
	c.forReservations((*budget.Reservation).Release)

	c.output.flush()
	c.awaitOutput(func(urgency) bool { return c.output.isDrained() || c.output.hasFailed.Load() })
	c.output.wait()
	c.linger()
	_ = c.socket.Close() // all replies are sent
	close(c.closed)
}

// linger closes the sending side, and discards input until the client closes too. Closing a socket with unread bytes
// would reset the connection, and the client's system would then discard replies.
func (c *conn) linger() {
	half, ok := c.socket.(interface{ CloseWrite() error })
	if !ok || c.output.hasFailed.Load() {
		return
	}
	if err := half.CloseWrite(); err != nil {
		return // the caller closes the socket in any case
	}

	// stopReading may cause an early timeout, so keep reading until the time is really up.
	end := time.Now().Add(lingerTime)
	for time.Now().Before(end) && c.socket.SetReadDeadline(end) == nil {
		if _, err := io.Copy(io.Discard, c.socket); !isTimeout(err) {
			return
		}
	}
}

func isTimeout(err error) bool {
	network, ok := errors.AsType[net.Error](err)
	return ok && network.Timeout()
}

// abortOnPanic takes the result of recover. After a panic, it logs the reason and closes the connection without more
// replies, so the client knows that the outcome is unknown.
func (c *conn) abortOnPanic(reason any) {
	if reason != nil {
		c.server.log.Error("Redis command panicked; connection closed",
			slog.String("panic", fmt.Sprint(reason)), slog.String("stack", string(debug.Stack())))
		c.output.abort()
	}
}
