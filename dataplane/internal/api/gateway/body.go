package gateway

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/budget"
)

const (
	// preallocateAfter is how many bytes must arrive before the whole declared length is allocated.
	preallocateAfter = 256 << 10
	// maxSkippedBody is the longest body that net/http itself reads to its end if the handler does not.
	maxSkippedBody = 256 << 10
	// discardTime is how long the rest of a rejected body may take to arrive.
	discardTime = 5 * time.Second
)

// slowBodyTime is how long a body may take before its caller is authorized again.
const slowBodyTime = time.Second

var errBodyTooLarge = errors.New("the body is larger than the limit")

// body is a request body in memory.
type body struct {
	bytes    []byte
	reserved int64 // the body's share of RequestMemory, in bytes
}

// readBody reads a request body of up to limit bytes. The caller may lose its permissions while a slow body
// arrives, so readBody renews the session before the handler authorizes the keys.
func (e *exchange) readBody(limit int64) *problem {
	reader := bodyReader{exchange: e, limit: limit}
	if err := reader.read(); err != nil {
		return bodyProblem(err, limit)
	}
	if !e.gateway.requiresAuthorization() || time.Since(e.startedAt) < slowBodyTime {
		return nil
	}
	return denied(e.session().Renew())
}

// handOverBody detaches the body from the exchange, and returns how many bytes of RequestMemory are reserved for it.
// The caller becomes responsible for releasing them.
func (e *exchange) handOverBody() (reserved int64) {
	reserved = e.body.reserved
	e.body = body{}
	return reserved
}

func (e *exchange) releaseBody() { e.gateway.requests.RequestMemory.Release(e.handOverBody()) }

// discardBody flushes the response, and drains a body that was rejected for lack of memory. Many clients read the
// response only after sending their last byte, so closing the connection earlier would turn a 429 into an unknown
// outcome.
func (e *exchange) discardBody() {
	if e.hasUnreadBody && e.w.FlushError() == nil {
		// Errors are ignored, because the response has been sent and the connection is closed in any case.
		_ = http.NewResponseController(e.w).SetReadDeadline(time.Now().Add(discardTime))
		_, _ = io.CopyN(io.Discard, e.r.Body, request.MaxTransactionBytes)
	}
}

// bodyReader reads the body of an exchange.
type bodyReader struct {
	*exchange
	limit int64 // the maximum size of the body, in bytes
}

// read reads the body. The exchange keeps the body's reservation even if read fails.
func (b bodyReader) read() error {
	size := b.r.ContentLength
	switch {
	case size > b.limit:
		return errBodyTooLarge
	case size == 0:
		return nil
	case size < 0 || size > budget.SmallBodySize: // a negative size means that the length is unknown
		b.w.expectLongWait()
		return b.readLarge()
	}

	b.w.expectWait(budget.MemoryTimeout + b.gateway.bodyTime(size))
	if !b.reserveSmall(size) {
		return overloaded
	}

	b.body.bytes = make([]byte, size)
	return b.readSmall()
}

// reserveSmall reserves memory for a small body. The request waits if necessary.
func (b bodyReader) reserveSmall(size int64) bool {
	memory := b.gateway.requests.RequestMemory
	if !memory.TryReserve(size) {
		transfer := memory.Add()
		defer memory.Remove(transfer)
		if !memory.Reserve(b.r.Context(), transfer, size) {
			return false
		}
	}
	b.body.reserved = size
	return true
}

// readSmall fills the buffer of a small body.
func (b bodyReader) readSmall() error {
	conn := http.NewResponseController(b.w)
	startedAt := time.Now()
	for rest := b.body.bytes; len(rest) > 0; {
		arrived := int64(len(b.body.bytes) - len(rest))
		// If the deadline cannot be set, the server's ReadTimeout applies.
		_ = conn.SetReadDeadline(b.gateway.bodyDeadline(startedAt, arrived))

		n, err := b.readPart(rest)
		rest = rest[n:]
		if err != nil && len(rest) > 0 {
			return err // keep the deadline, because net/http drains the rest of the body
		}
	}
	return nil
}

// readPart reads the next bytes of the body. If the request has an Expect header, net/http may first write
// "100 Continue", so the read runs under a write deadline, which is later than the read's own deadline.
func (b bodyReader) readPart(part []byte) (n int, err error) {
	if len(b.r.Header["Expect"]) == 0 {
		return b.r.Body.Read(part)
	}

	limits := &b.gateway.limits
	writeErr := b.w.within(limits.BodyStallTimeout+limits.WriteStallTimeout, func() error {
		n, err = b.r.Body.Read(part)
		return nil // a read error must not fail the writer, which still has to send the response
	})
	if writeErr != nil {
		return n, writeErr
	}
	return n, err
}

// readLarge reads a large body, or one of unknown length. If the body arrives slowly while other requests wait for
// memory, the memory budget interrupts the read by setting a deadline in the past.
func (b bodyReader) readLarge() error {
	conn := http.NewResponseController(b.w)
	memory := b.gateway.requests.RequestMemory
	transfer := memory.Add()
	memory.RestartClock(transfer, b.budgetClient(func() {
		_ = conn.SetReadDeadline(aLongTimeAgo) // if this fails, the body's own deadline ends the read
	}))

	err := b.readGrowing(transfer, conn)
	if stopped := memory.Remove(transfer); stopped {
		// Even if the whole body arrived just in time, the expired deadline may have failed a read on the
		// connection. net/http then cancels this request and all later ones, so the connection must be closed.
		if !b.w.isHTTP2 {
			b.w.Header()[headerConnection] = closeConnection
		}
		return overloaded
	}

	// net/http would not drain a long body, so leave that to discardBody, which lets the client read the rejection.
	isLong := b.r.ContentLength < 0 || b.r.ContentLength > maxSkippedBody
	if errors.Is(err, overloaded) && isLong && !b.w.isHTTP2 {
		b.w.Header()[headerConnection] = closeConnection
		b.hasUnreadBody = true
	}
	return err // an error keeps the deadline in place, because net/http drains the rest of the body
}

// readGrowing reads the body into a buffer that grows as the body arrives.
func (b bodyReader) readGrowing(transfer *budget.Transfer, conn *http.ResponseController) error {
	limit := b.limit
	if b.r.ContentLength > 0 {
		limit = b.r.ContentLength
	}

	for {
		if len(b.body.bytes) == cap(b.body.bytes) {
			if int64(len(b.body.bytes)) == limit {
				return expectEOF(b.r.Body)
			}
			// The deadline must not expire while the body waits for memory.
			transfer.IfNotStopped(func() { _ = conn.SetReadDeadline(noDeadline) })
			if !b.grow(transfer, limit) {
				b.renewDeadline(transfer, conn) // the rest of the body is still drained
				return overloaded
			}
		}

		b.renewDeadline(transfer, conn)
		free := b.body.bytes[len(b.body.bytes):cap(b.body.bytes)]
		n, err := b.readPart(free)
		b.body.bytes = b.body.bytes[:len(b.body.bytes)+n]
		transfer.AddProgress(n)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// renewDeadline sets the deadline for the next bytes of a large body, unless the memory budget has stopped the read.
func (b bodyReader) renewDeadline(transfer *budget.Transfer, conn *http.ResponseController) {
	transfer.IfNotStopped(func() {
		// If the deadline cannot be set, the server's ReadTimeout applies.
		_ = conn.SetReadDeadline(b.gateway.bodyDeadline(transfer.ActiveSince(), transfer.Transferred()))
	})
}

// grow quadruples the buffer, or extends it to the declared length once preallocateAfter bytes have arrived. It
// reports whether the memory could be reserved.
func (b bodyReader) grow(transfer *budget.Transfer, limit int64) bool {
	size := max(4*int64(cap(b.body.bytes)), budget.SmallBodySize)
	if size > limit || (b.r.ContentLength > 0 && len(b.body.bytes) >= preallocateAfter) {
		size = limit
	}

	more := size - int64(cap(b.body.bytes))
	if !b.gateway.requests.RequestMemory.Reserve(b.r.Context(), transfer, more) {
		return false
	}
	b.body.reserved += more

	grown := make([]byte, len(b.body.bytes), size)
	copy(grown, b.body.bytes)
	b.body.bytes = grown
	return true
}

// expectEOF returns errBodyTooLarge if the body continues.
func expectEOF(r io.Reader) error {
	var one [1]byte
	switch n, err := r.Read(one[:]); {
	case n > 0:
		return errBodyTooLarge
	case err == nil || errors.Is(err, io.EOF):
		return nil
	default:
		return err
	}
}

// bodyDeadline returns the deadline for the next bytes of a body, given when it began and how many bytes have
// arrived. The deadline is BodyStallTimeout from now, or earlier if the body as a whole is slower than MinBodyRate.
func (g *Gateway) bodyDeadline(startedAt time.Time, arrived int64) time.Time {
	stall := time.Now().Add(g.limits.BodyStallTimeout)
	if slowest := startedAt.Add(g.bodyTime(arrived)); slowest.Before(stall) {
		return slowest
	}
	return stall
}

// bodyTime returns how long a body of the given size may take to arrive.
func (g *Gateway) bodyTime(size int64) time.Duration {
	return g.limits.BodyStallTimeout + time.Duration(float64(size)/float64(g.limits.MinBodyRate)*float64(time.Second))
}

// pauseBody clears the read deadline of an unread body until resume is called. The deadline must not pass while
// the node itself waits, because net/http does not extend a deadline that has passed.
func (e *exchange) pauseBody() (resume func()) {
	conn := http.NewResponseController(e.w)
	timeout := e.gateway.limits.BodyStallTimeout
	_ = conn.SetReadDeadline(noDeadline) // if this fails, the server's ReadTimeout applies
	return func() { _ = conn.SetReadDeadline(time.Now().Add(timeout)) }
}

// bodyProblem returns the problem for an error of a bodyReader.
func bodyProblem(err error, limit int64) *problem {
	var network net.Error
	switch {
	case errors.Is(err, errBodyTooLarge):
		return valueTooLarge.withf("the body is too large; the limit is %d bytes. Nothing was applied", limit)
	case errors.Is(err, overloaded):
		return overloaded
	case errors.Is(err, os.ErrDeadlineExceeded), errors.As(err, &network) && network.Timeout():
		return bodyTimeout
	}
	return badBody
}
