package redis

import (
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// maxUnreserved is how many bytes of values a pipeline may hold without reserved memory. A socket's send buffer
	// takes as many.
	maxUnreserved = 64 << 10
	// maxSpareBuffer is the largest buffer, in bytes, that a connection keeps for its next replies.
	maxSpareBuffer = 8 << 10
)

// output sends the replies of a connection. Many clients send a whole pipeline before they read, so the connection
// must keep reading while a write blocks. Therefore another goroutine writes what the socket does not take at once. It
// exists only while replies wait.
type output struct {
	server    *Server
	socket    net.Conn
	version   resp.Version
	next      batch // the replies since the last flush
	writer    sync.WaitGroup
	hasFailed atomic.Bool // nothing more is written

	plain     syscall.RawConn  // nil with TLS, whose writes cannot be tried without blocking
	writeNext func(fd uintptr) // the method tryWrite; a method value for each write would be an allocation

	mu        sync.Mutex
	waiting   batch // the writer takes this batch next
	spare     []byte
	isWriting bool
}

// batch is encoded replies.
type batch struct {
	data   []byte
	memory *request.Reservation // nil if there are few bytes
}

func (o *output) init(s *Server, socket net.Conn) {
	o.server = s
	o.socket = socket
	o.version = 2
	o.plain = httpguard.ConnOf(socket).PlainSocket()
	o.writeNext = o.tryWrite
}

// add adds a reply, and takes over the memory that is reserved for it. memory may be nil.
func (o *output) add(reply *resp.Reply, memory *request.Reservation) {
	o.next.data = reply.Append(o.next.data, o.version)
	if memory != nil {
		memory.StopIfSlow(o.abort)
		o.next.memory = memory
	}
	if memory != nil || len(o.next.data) >= maxUnreserved {
		o.flush()
	}
}

// flush hands the replies to the writer. It waits for the client only if the client has left very many replies unread, or
// if there is no memory for them.
func (o *output) flush() {
	o.writeInline()
	b := o.next
	o.next = (batch{})
	if len(b.data) == 0 {
		o.next = b
		return
	}
	if !o.reserve(&b, len(b.data)) {
		o.abort()
	}
	o.mu.Lock()
	before := o.waiting
	o.waiting = batch{}
	o.mu.Unlock()
	size := len(before.data) + len(b.data)
	if len(before.data) > 0 {
		if int64(size) <= o.server.requests.Limits.ResponseMemory/4 && o.reserve(&before, size) {
			b.memory.Release()
			b = batch{append(before.data, b.data...), before.memory}
		} else {
			o.send(before)
			o.wait()
		}
	}
	o.send(b)
}

// writeInline writes what the socket takes at once, unless earlier replies wait. Most replies then need no goroutine and
// no deadline, which saves 12 % of the CPU time of a single GET.
func (o *output) writeInline() {
	if o.plain == nil || len(o.next.data) == 0 || o.next.memory != nil {
		return
	}
	o.mu.Lock()
	isWriting := o.isWriting
	o.mu.Unlock()
	if !isWriting && !o.hasFailed.Load() {
		_ = o.plain.Control(o.writeNext) // the writer gets the rest, and handles all errors
	}
}

// tryWrite does not block, because Go's sockets are non-blocking.
func (o *output) tryWrite(fd uintptr) {
	data := o.next.data
	switch n, err := syscall.Write(int(fd), data); {
	case err != nil:
	case n == len(data) && cap(data) > maxSpareBuffer:
		o.next.data = nil
	default:
		o.next.data = append(data[:0], data[n:]...)
	}
}

// reserve reserves memory for a batch of a size.
func (o *output) reserve(b *batch, size int) bool {
	if size <= 2*maxUnreserved { // add flushes after the reply that exceeds maxUnreserved
		return true
	}
	if b.memory == nil {
		b.memory = o.server.requests.ResponseMemory.NewReservation()
		b.memory.StopIfSlow(o.abort)
	}
	return b.memory.Grow(o.server.ctx, size, o.server.limits.Timeout)
}

func (o *output) send(b batch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.waiting = b
	if o.spare != nil {
		o.next.data = o.spare
		o.spare = nil
	}
	if !o.isWriting {
		o.isWriting = true
		o.writer.Go(o.writeAll)
	}
}

// writeAll writes batches until none waits.
func (o *output) writeAll() {
	for b := o.take(nil); len(b.data) > 0; b = o.take(b.data) {
		if !o.write(b) {
			o.abort()
			_ = o.socket.Close() // this also stops the reading goroutine
		}
		b.memory.Release()
	}
}

// take returns the waiting batch, and keeps the buffer of the batch before.
func (o *output) take(written []byte) (b batch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if written != nil && cap(written) <= maxSpareBuffer {
		o.spare = written[:0]
	}
	b = o.waiting
	o.waiting = batch{}
	o.isWriting = len(b.data) > 0
	return b
}

// write writes a batch. It may take any time while the client makes progress.
func (o *output) write(b batch) bool {
	for rest := b.data; len(rest) > 0; {
		if o.socket.SetWriteDeadline(time.Now().Add(o.server.requests.Limits.WriteStallTimeout)) != nil || o.hasFailed.Load() {
			return false
		}
		n, err := o.socket.Write(rest[:min(len(rest), maxUnreserved)])
		rest = rest[n:]
		if err != nil {
			return false
		}
		b.memory.AddProgress(n)
		o.mu.Lock()
		o.waiting.memory.AddProgress(n) // a batch is not slow because it waits behind another one
		o.mu.Unlock()
	}
	return true
}

// wait waits until the flushed replies are written, or the connection has failed.
func (o *output) wait() { o.writer.Wait() }

// abort closes the connection without its remaining replies. It does not block, and is safe for concurrent use.
func (o *output) abort() {
	o.hasFailed.Store(true)
	_ = o.socket.SetDeadline(aLongTimeAgo) // if this fails, the connection is closed already
}
