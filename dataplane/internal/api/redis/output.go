package redis

import (
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/transport/budget"
)

const (
	// Replies are encoded into buffers of two sizes, in bytes. A connection may always use one small buffer, whereas
	// each large one takes response memory.
	smallBuffer = 8 << 10
	largeBuffer = 64 << 10

	// maxIdleQueue is the largest capacity that an empty queue of buffers keeps.
	maxIdleQueue = 4
)

var (
	smallBuffers = sync.Pool{New: func() any { return new([smallBuffer]byte) }}
	largeBuffers = sync.Pool{New: func() any { return new([largeBuffer]byte) }}
)

// output sends the replies of a connection. Many clients send a whole pipeline before they read, so the connection
// must keep reading while a write blocks. Whatever the socket does not accept immediately is therefore left to a second
// goroutine, the writer, which exists only while replies are waiting.
//
// A lack of memory never loses a reply, whose command may have committed. The reply then passes through the small
// buffer piece by piece, at the client's pace.
type output struct {
	resp.Writer // its Buffer is nil, or contains the replies since the last flush

	conn      *conn
	socket    net.Conn
	writer    sync.WaitGroup
	freed     chan struct{} // the writer has released a buffer
	sent      atomic.Int64  // counts the bytes that the writer has written
	hasFailed atomic.Bool   // nothing more is written

	plain        syscall.RawConn  // nil with TLS, whose writes cannot be tried without blocking
	tryWriteFunc func(fd uintptr) // tryWrite as a method value, which would otherwise be allocated for each write
	stop         func()           // abort as a method value, for the same reason

	mu        sync.Mutex
	queue     [][]byte            // these buffers wait for the writer
	memory    *budget.Reservation // covers the large buffers
	usesSmall bool                // the connection's one small buffer is taken
	isWriting bool                // the writer is running
}

func (o *output) init(c *conn) {
	o.Writer = resp.Writer{Version: 2, MakeRoom: o.makeRoom}
	o.conn = c
	o.socket = c.socket
	o.freed = make(chan struct{}, 1)
	o.plain = c.guard.PlainSocket()
	o.tryWriteFunc = o.tryWrite
	o.stop = o.abort
	o.memory = c.server.requests.ResponseMemory.NewReservation()
}

// urgency decides what a connection does when no memory is free.
type urgency bool

const (
	onlyIfFree      urgency = false
	stopSlowClients urgency = true // the budget closes slow connections to make room
)

// makeRoom replaces a full or missing buffer. If no other is available, it waits for the client.
func (o *output) makeRoom() {
	if small := o.Buffer; cap(small) == smallBuffer { // a large buffer saves system calls
		if large := o.takeBuffer(onlyIfFree); large != nil {
			o.Buffer = append(large, small...)
			o.release(small)
			return
		}
	}

	o.flush()
	o.conn.awaitOutput(func(u urgency) bool {
		o.Buffer = o.takeBuffer(u)
		return o.Buffer != nil
	})
}

// takeBuffer returns an empty buffer, or nil. It does not block.
func (o *output) takeBuffer(u urgency) []byte {
	o.mu.Lock()
	defer o.mu.Unlock()

	if !o.usesSmall {
		o.usesSmall = true
		return smallBuffers.Get().(*[smallBuffer]byte)[:0]
	}

	s := o.conn.server
	needed := o.memory.Bytes() + largeBuffer
	connectionLimit := s.requests.Limits.ResponseMemory / 4
	if int64(needed) > connectionLimit || !o.conn.client.isTrusted() {
		return nil
	}

	isReserved := o.memory.TryGrow(needed)
	if !isReserved && u == stopSlowClients {
		const noTime = 0
		isReserved = o.memory.Grow(o.conn.ctx, needed, noTime)
	}
	if !isReserved {
		return nil
	}
	return largeBuffers.Get().(*[largeBuffer]byte)[:0]
}

func (o *output) release(buffer []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if cap(buffer) == smallBuffer {
		smallBuffers.Put((*[smallBuffer]byte)(buffer[:smallBuffer]))
		o.usesSmall = false
		return
	}
	largeBuffers.Put((*[largeBuffer]byte)(buffer[:largeBuffer]))
	o.memory.Shrink(o.memory.Bytes() - largeBuffer)
}

// awaitFreed reports whether the writer has released a buffer in time.
func (o *output) awaitFreed(timeout time.Duration) (isFreed bool) {
	o.conn.awaitClient(o.stop, func() int {
		before := o.sent.Load()
		select {
		case <-o.freed:
			isFreed = true
		case <-time.After(timeout):
		}
		return int(o.sent.Load() - before)
	})
	return isFreed
}

// flush sends the encoded replies, or hands them to the writer. It does not block.
func (o *output) flush() {
	if o.Buffer == nil {
		return
	}
	o.writeInline()

	isKept := false
	if len(o.Buffer) > 0 && !o.hasFailed.Load() {
		isKept = o.enqueue(o.Buffer)
	}
	if !isKept {
		o.release(o.Buffer)
	}
	o.Buffer = nil
}

// flushLarge must precede a wait for response memory, or the connection could wait for its own buffer.
func (o *output) flushLarge() {
	if cap(o.Buffer) == largeBuffer {
		o.flush()
	}
}

// canWriteInline reports whether a write can be tried without blocking, which is impossible with TLS.
func (o *output) canWriteInline() bool { return o.plain != nil }

// writeInline writes what the socket accepts immediately, unless earlier replies are waiting. Most replies then need
// neither a goroutine nor a deadline, which saves 12 % of the CPU time of a single GET.
func (o *output) writeInline() {
	if !o.canWriteInline() {
		return
	}

	o.mu.Lock()
	isWriting := o.isWriting
	o.mu.Unlock()
	if !isWriting && !o.hasFailed.Load() {
		_ = o.plain.Control(o.tryWriteFunc) // the writer gets the rest, and handles all errors
	}
}

// tryWrite leaves in Buffer what the socket has not accepted. It does not block.
func (o *output) tryWrite(fd uintptr) {
	n := o.conn.guard.WriteNow(fd, o.Buffer)
	o.Buffer = append(o.Buffer[:0], o.Buffer[n:]...)
}

// enqueue passes the bytes of a buffer to the writer, and reports whether the writer keeps the buffer itself.
func (o *output) enqueue(buffer []byte) (isKept bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if last := len(o.queue) - 1; last >= 0 && len(o.queue[last])+len(buffer) <= cap(o.queue[last]) {
		o.queue[last] = append(o.queue[last], buffer...)
		return false
	}

	o.queue = append(o.queue, buffer)
	if !o.isWriting {
		o.isWriting = true
		o.writer.Go(o.writeAll)
	}
	return true
}

// writeAll writes buffers until none waits. It continues after a failure, in order to release the remaining ones.
func (o *output) writeAll() {
	for buffer := o.dequeue(); buffer != nil; buffer = o.dequeue() {
		if !o.write(buffer) {
			o.abort()
			_ = o.socket.Close() // this also stops the reading goroutine
		}

		o.release(buffer)
		select {
		case o.freed <- struct{}{}:
		default: // an earlier signal is still pending
		}
	}
}

// dequeue returns the next buffer, or nil if the writer must exit.
func (o *output) dequeue() []byte {
	o.mu.Lock()
	defer o.mu.Unlock()

	if len(o.queue) == 0 {
		o.isWriting = false
		if cap(o.queue) > maxIdleQueue { // the array of a long queue would outlast its reservation
			o.queue = nil
		}
		return nil
	}

	buffer := o.queue[0]
	o.queue = slices.Delete(o.queue, 0, 1)
	return buffer
}

// write sends a buffer at the client's pace, and reports whether it succeeded.
func (o *output) write(buffer []byte) bool {
	deadline := time.Now().Add(o.conn.server.requests.Limits.WriteStallTimeout)
	// Check for a failure last, because the new deadline may have replaced the one that abort set.
	if o.socket.SetWriteDeadline(deadline) != nil || o.hasFailed.Load() {
		return false
	}

	o.mu.Lock()
	o.memory.BeginClientWait(o.conn.budgetClient(o.stop))
	o.mu.Unlock()

	n, err := o.socket.Write(buffer)
	o.sent.Add(int64(n))
	if isTimeout(err) { // abort ends a write in the same way
		o.conn.warnAboutUnreadReplies()
	}

	o.mu.Lock()
	o.memory.EndClientWait(n)
	o.mu.Unlock()
	return err == nil
}

// isDrained reports whether all buffers have been released.
func (o *output) isDrained() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.usesSmall && o.memory.Bytes() == 0
}

// wait waits until the flushed replies are written, or the connection has failed.
func (o *output) wait() { o.writer.Wait() }

// abort closes the connection without its remaining replies. It does not block, and is safe for concurrent use.
func (o *output) abort() {
	o.hasFailed.Store(true)
	_ = o.socket.SetDeadline(aLongTimeAgo) // if this fails, the connection is closed already
}

// Clients such as redis-py and phpredis write a whole pipeline before they read its first reply. Once the replies have
// filled the output, such a client and the node would wait for each other forever. A connection that waits for its
// client therefore keeps reading, and stores the input unparsed in a backlog, which the parser consumes before it
// returns to the socket. Commands are usually far smaller than their replies.
//
// The client may also be one that reads while it sends, and is merely slow. It needs no backlog, but would keep one
// full. So the larger part of the memory is only for clients that have taken no reply for a second, and a full backlog
// closes the connection only if nothing moves for deadlockTimeout.

const (
	// The chunks of a backlog grow with it, between these sizes in bytes. The first one needs no reservation.
	minChunk = 512
	maxChunk = 64 << 10

	// minBacklogPoll is how long a connection waits for its client before it looks for input. The interval doubles
	// while there is none, so that thousands of stalled connections cost little CPU time.
	minBacklogPoll = 20 * time.Millisecond
	// backlogReadTime is how long one look for input lasts.
	backlogReadTime = 5 * time.Millisecond
	// deadlockTimeout outlasts the pauses of a client that does read.
	deadlockTimeout = 5 * time.Second
)

// backlog is the input of a connection that was read ahead of the parser.
type backlog struct {
	conn   *conn
	chunks [][]byte
	taken  int // how much of the first chunk the parser has consumed
	bytes  int // the capacity of the chunks, which commandMemory reserves
}

func (b *backlog) isEmpty() bool { return len(b.chunks) == 0 }

// count adds to the sizes of this backlog and of all together.
func (b *backlog) count(bytes int) {
	b.bytes += bytes
	b.conn.server.backlogBytes.Add(int64(bytes))
}

func (b *backlog) clear() {
	b.count(-b.bytes)
	b.chunks = nil
	b.taken = 0
}

// take moves the oldest input to p, and returns its size. The backlog must not be empty.
func (b *backlog) take(p []byte) int {
	first := b.chunks[0]
	n := copy(p, first[b.taken:])
	b.taken += n
	if b.taken < len(first) {
		return n
	}

	b.taken = 0
	b.count(-cap(first))
	b.chunks[0] = nil
	b.chunks = b.chunks[1:]
	if b.isEmpty() {
		b.chunks = nil
	}
	return n
}

// fill reads the input that has arrived. isFull reports that there is no memory for more.
func (b *backlog) fill(u urgency) (hasRead, isFull bool) {
	c := b.conn
	// Check for a stop last, because the new deadline may have replaced the one that stopReading set.
	if c.socket.SetReadDeadline(time.Now().Add(backlogReadTime)) != nil || c.isStopped.Load() || c.isClosing {
		return c.discardInput(), false
	}

	if b.isEmpty() {
		chunk := make([]byte, minChunk)
		n, _ := c.socket.Read(chunk) // any error other than a timeout recurs in the next read
		if n == 0 {
			return false, false
		}
		b.chunks = append(b.chunks, chunk[:n])
		b.count(minChunk)
		hasRead = true
	}

	for {
		last := &b.chunks[len(b.chunks)-1]
		if len(*last) == cap(*last) {
			if !b.addChunk(u) {
				return hasRead, true
			}
			continue
		}

		n, _ := c.socket.Read((*last)[len(*last):cap(*last)])
		*last = (*last)[:len(*last)+n]
		if len(*last) == 0 { // take must never meet an empty chunk
			b.count(-cap(*last))
			*last = nil
			b.chunks = b.chunks[:len(b.chunks)-1]
		}
		if n == 0 {
			return hasRead, false
		}
		hasRead = true
	}
}

// addChunk appends an empty chunk, and reports whether there was memory for it. It does not block.
func (b *backlog) addChunk(u urgency) bool {
	c := b.conn
	size := min(b.bytes, maxChunk)
	b.count(size)

	// Backlogs can last, so even all together must leave room for the commands of other clients.
	totalLimit := c.server.requests.Limits.RequestMemory / 4
	if u == stopSlowClients {
		totalLimit *= 3
	}
	isAllowed := b.bytes <= c.server.backlogLimit() && c.server.backlogBytes.Load() <= totalLimit

	if isAllowed && u == stopSlowClients && c.client.isTrusted() {
		const noTime = 0
		c.memory.reservation.Grow(c.ctx, c.memory.needed(), noTime) // tryCover notices a failure
	}
	if !isAllowed || !c.memory.tryCover() {
		b.count(-size)
		return false
	}
	b.chunks = append(b.chunks, make([]byte, 0, size))
	return true
}

// backlogLimit returns the size of the largest backlog, in bytes.
func (s *Server) backlogLimit() int { return int(s.requests.Limits.RequestMemory / 2) }

// discardInput drops the input that has arrived at a connection that runs no further commands, and reports whether
// there was any. Its client can thus finish sending, and read the replies to the commands that have run.
func (c *conn) discardInput() bool {
	n, _ := io.Copy(io.Discard, c.socket) // the read deadline ends this
	return n > 0
}

// awaitOutput waits for the client to take replies until isDone reports true, and reads ahead in the meantime.
func (c *conn) awaitOutput(isDone func(urgency) bool) {
	if isDone(onlyIfFree) {
		return
	}

	clock := c.guard.ClientClock()
	repliedAt := clock.Now() // when the client last took a reply
	progressAt := repliedAt  // when it last did that, or sent anything
	poll := minBacklogPoll
	for {
		if c.output.awaitFreed(poll) {
			repliedAt = clock.Now()
			progressAt = repliedAt
			if isDone(onlyIfFree) {
				return
			}
			continue
		}

		u := urgency(clock.Now().Sub(repliedAt) >= budget.SlowTransferGrace)
		hasRead, isFull := c.backlog.fill(u)
		switch {
		case isDone(u):
			return
		case hasRead:
			progressAt = clock.Now()
			poll = time.Millisecond
		case isFull && clock.Now().Sub(progressAt) >= deadlockTimeout:
			c.output.abort() // the writer logs the reason, and releases its buffers
		default:
			poll = min(2*poll, budget.SlowTransferGrace)
		}
	}
}

// warnAboutUnreadReplies logs why a connection whose write has timed out is closed.
func (c *conn) warnAboutUnreadReplies() {
	s := c.server
	s.unreadWarnings.Do(func() {
		s.log.Warn("Redis connection closed: the client does not read its replies, and has exceeded its time or memory; "+
			"send shorter pipelines, or raise --request-memory",
			slog.String("addr", c.socket.RemoteAddr().String()), slog.Int("limit", s.backlogLimit()))
	})
}
