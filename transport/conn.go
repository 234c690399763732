package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
)

const (
	// maxWriteSize limits one write, so that a slow peer still shows progress.
	maxWriteSize = 1 << 20
	// minWriteSize is the number of queued bytes below which the writer yields the CPU first; see writeQueued.
	minWriteSize = 4 << 10
	// requestOverhead is how many bytes a pending request counts against Options.RequestBuffer beyond its body.
	requestOverhead = 128
	// closeGrace is how long a closing connection may take to write its queue.
	closeGrace = 500 * time.Millisecond
	// minRenewalAge is how old a connection must be before the peer may have it replaced.
	minRenewalAge = time.Second
)

// These values stand for timestamps that are not set.
const (
	noDeadline   = 0
	notRetired   = 0
	notSuspended = 0
)

// conn is one verified connection. Three goroutines serve it: the one that calls serve
// reads frames and calls the handler, one writes, and one checks the timers.
type conn struct {
	options   *Options
	nc, raw   net.Conn    // raw is the connection below TLS; without TLS, it equals nc
	secured   *certs.Conn // nil without TLS
	reader    *frameReader
	identity  any // the result of Options.Verify
	remote    string
	startedAt time.Time

	// A link sets these callbacks before it calls serve. They are nil on the accepting side.
	onClose func(err error) // runs before the calls end and before Handler.Down
	onRenew func()          // runs when another connection should replace this one; nil without TLS

	activity
	requestBytes atomic.Int64  // the cost of the pending requests
	closed       chan struct{} // closed by the first call of fail
	wake         chan struct{} // wakes the timer goroutine for an earlier deadline

	mu            sync.Mutex // guards the fields below
	outputQueued  sync.Cond  // wakes the writer when there is data or the connection closes
	queues        [priorityCount]queue
	isWriting     bool   // a write is in progress
	takenBytes    uint64 // normal-priority bytes that the writer has taken so far
	chargedBytes  int    // the part of SharedSendBuffer that the queues hold
	writeWaiters  []writeWaiter
	calls         callTable
	nextCheck     int64 // when the timer goroutine wakes next
	writerWaiting bool  // the writer waits for data
	closing       bool  // Close was called: nothing more is queued
	retiredAt     int64 // when another connection replaced this one, or notRetired
	err           error // why the connection closed; set once
}

// activity holds the timestamps that the timers check, in nanoseconds since conn.startedAt.
type activity struct {
	lastRead, lastWrite atomic.Int64
	frameDeadline       atomic.Int64 // deadline for the rest of the current frame, or noDeadline
	pieceDeadline       atomic.Int64 // deadline for the next piece of a large message, or noDeadline
}

// now returns the nanoseconds since the connection started. All its timestamps and deadlines use this clock.
func (c *conn) now() int64 { return int64(time.Since(c.startedAt)) }

// isOpen reports whether the connection still accepts data to send. The caller holds mu.
func (c *conn) isOpen() bool { return !c.closing && c.err == nil }

// Identity implements Conn.
func (c *conn) Identity() any { return c.identity }

// RemoteAddr implements Conn.
func (c *conn) RemoteAddr() string { return c.remote }

// Close implements Conn.
func (c *conn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.beginClose()
	return nil
}

// beginClose stops accepting data, and gives the writer closeGrace to write what is queued. The caller holds mu.
func (c *conn) beginClose() {
	if !c.isOpen() {
		return
	}
	c.closing = true
	c.outputQueued.Signal()
	_ = c.raw.SetDeadline(time.Now().Add(closeGrace)) // SetDeadline fails only if the connection is gone already
}

// serve runs the connection until the connection closes, and calls the handler. When serve returns, all
// goroutines of the connection have exited.
func (c *conn) serve(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()

	var wg sync.WaitGroup
	wg.Go(c.writeQueued)
	wg.Go(c.watchTimers)
	if c.secured != nil {
		renew := c.onRenew
		if renew == nil { // this is the accepting side, which cannot open a replacement itself
			renew = c.askForRenewal
		}
		stopWatching := c.secured.Watch(renew, c.fail)
		defer stopWatching()
	}

	c.options.Handler.Up(c)
	readErr := c.readFrames()
	c.fail(readErr)
	c.reader.releaseLarge()
	wg.Wait()
	c.reportClosed()
}

// reportClosed frees the queues of a closed connection, fails its pending calls, and calls Handler.Down.
func (c *conn) reportClosed() {
	c.mu.Lock()
	sent, unsent := c.calls.removeAll(c.takenBytes)
	err := c.err
	if c.closing {
		err = ErrClosed
	}
	c.queues = [priorityCount]queue{}
	c.releaseWritten()
	c.mu.Unlock()

	err = fmt.Errorf("connection with %s: %w", c.remote, err)
	if c.onClose != nil {
		c.onClose(err)
	}
	for _, done := range sent {
		done(nil, ErrBroken)
	}
	for _, done := range unsent {
		done(nil, ErrDown)
	}
	c.options.Handler.Down(c, err)
}

// fail closes the socket at once, without writing what is queued. Only the first error is kept.
func (c *conn) fail(err error) {
	c.mu.Lock()
	first := c.err == nil
	if first {
		c.err = err
		c.outputQueued.Signal()
	}
	c.mu.Unlock()

	if first {
		close(c.closed)
		_ = c.raw.Close() // there is no remedy for a socket that does not close
	}
}

// readFrames reads frames and passes them to the handler until the connection closes.
func (c *conn) readFrames() error {
	for {
		if c.reader.openAssemblies > 0 {
			c.pieceDeadline.Store(c.reader.armDeadlines(c.now(), int64(c.options.frameTimeout())))
		}
		k, id, body, err := c.reader.next()
		suspendedAt := c.suspendDeadlines()
		if errors.Is(err, io.EOF) {
			return errors.New("the peer closed the connection")
		}
		if err != nil {
			return err
		}
		if err := c.checkIdle(c.now()); err != nil { // the frame may have waited in the reader's buffer
			return err
		}

		if err := c.handleFrame(k, id, body); err != nil {
			return err
		}
		if suspendedAt != notSuspended && c.reader.openAssemblies > 0 {
			c.reader.extendDeadlines(c.now() - suspendedAt)
		}
	}
}

// suspendDeadlines clears the read deadlines, because the time until the next read must not count against the peer.
// It returns the current time if a large message had a deadline, and notSuspended otherwise.
func (c *conn) suspendDeadlines() (suspendedAt int64) {
	if c.frameDeadline.Load() != noDeadline {
		c.frameDeadline.Store(noDeadline)
	}
	if c.pieceDeadline.Load() == noDeadline {
		return notSuspended
	}
	c.pieceDeadline.Store(noDeadline)
	return c.now()
}

// handleFrame acts on one frame. An error closes the connection.
func (c *conn) handleFrame(k kind, id uint64, body []byte) error {
	switch k {
	case messageFrame:
		c.options.Handler.Message(c, body)
	case requestFrame, discardedRequest:
		return c.handleRequest(id, body, k == discardedRequest)
	case replyFrame:
		c.endCall(id, body, nil)
	case rejectRequestFrame:
		c.endCall(id, nil, ErrBacklog)
	case replyLostFrame:
		c.endCall(id, nil, ErrBroken)
	case renewFrame:
		// Ignoring the frame on a new connection limits a peer to one renewal per second. The peer will resend it.
		if c.onRenew != nil && c.now() > int64(minRenewalAge) {
			c.onRenew()
		}
	case pingFrame:
		c.handlePing(body)
	case largeMessageFrame, pieceFrame:
		// The message is not complete yet.
	default:
		return fmt.Errorf("%w: unexpected frame of kind %d after the handshake", ErrProtocol, k)
	}
	return nil
}

// askForRenewal asks the dialing side to replace the connection.
func (c *conn) askForRenewal() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isOpen() {
		c.enqueue(PriorityNormal, renewFrame, noID, nil)
	}
}

// endCall completes a pending call. It ignores an unknown ID, because the call may have timed out already.
func (c *conn) endCall(id uint64, reply []byte, err error) {
	c.mu.Lock()
	done := c.calls.remove(id)
	c.mu.Unlock()
	if done != nil {
		done(reply, err)
	}
}

// Read implements io.Reader for the frame reader. It records when the peer last sent data,
// and sets the deadline of a frame that is incomplete.
func (c *conn) Read(b []byte) (int, error) {
	isInsideFrame := c.reader.end > c.reader.start
	if isInsideFrame && c.frameDeadline.Load() == noDeadline {
		c.frameDeadline.Store(c.now() + int64(c.options.frameTimeout()))
	}

	n, err := c.nc.Read(b)
	now := c.now()
	if idleErr := c.checkIdle(now); idleErr != nil {
		return 0, idleErr
	}
	c.lastRead.Store(now)
	return n, err
}

// checkIdle returns an error if nothing was read for IdleTimeout. Both the timers and the reader call it, because
// after a pause of this process the reader may run first, and must not handle the stale data in the socket.
func (c *conn) checkIdle(now int64) error {
	if now-c.lastRead.Load() >= int64(c.options.IdleTimeout) {
		return fmt.Errorf("%w: nothing received for %s", ErrIdle, c.options.IdleTimeout)
	}
	return nil
}
