package gateway

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/budget"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// smallValueSize is the largest value, in bytes, that needs no reserved memory. Such a value fits into the
// socket's send buffer, so a slow client does not hold the value in the gateway's memory.
const smallValueSize = 64 << 10

// http2BufferSize is the size of net/http's own buffer for a response over HTTP/2.
const http2BufferSize = 4 << 10

// hasResponseMemory reports whether the response is registered with the memory budget. A small response never is.
func (e *exchange) hasResponseMemory() bool { return e.transfer != nil }

// unreservedSize returns the size of the largest value that can be sent without reserving memory. It is smaller over
// HTTP/2, where a response stays in memory until the client's flow-control window has room for it.
func (e *exchange) unreservedSize() int {
	switch {
	case e.w.isHTTP2:
		return http2BufferSize
	case e.gateway.limits.ConnMemory > 0: // a memory limit for connections shrinks their socket buffers
		return budget.SmallBodySize
	}
	return smallValueSize
}

// reserveResponse grows the response's reservation to size bytes, and reports whether that succeeded. Call it before
// a replica reads large values.
func (e *exchange) reserveResponse(size int) bool {
	e.w.expectLongWait()
	responses := e.gateway.requests.ResponseMemory
	if !e.hasResponseMemory() {
		e.transfer = responses.Add() // the budget cannot abort the response before beginSending
	}

	wanted := min(int64(size), e.gateway.limits.ResponseMemory) // a larger reservation could never succeed
	missing := wanted - e.transfer.Reserved()
	if missing <= 0 {
		return true
	}
	return responses.Reserve(e.r.Context(), e.transfer, missing)
}

// shrinkResponse reduces the response's reservation to at most size bytes.
func (e *exchange) shrinkResponse(size int) {
	if size == 0 {
		e.releaseResponse()
	} else if e.hasResponseMemory() && e.transfer.Reserved() > int64(size) {
		e.gateway.requests.ResponseMemory.Shrink(e.transfer, int64(size))
	}
}

// releaseResponse releases the response's reservation, if there is one.
func (e *exchange) releaseResponse() {
	if e.hasResponseMemory() {
		e.gateway.requests.ResponseMemory.Remove(e.transfer)
		e.gateway.requests.ResponseMemory.Release(e.transfer.Reserved())
		e.transfer = nil
	}
}

// reserveForDecoding reserves memory for the decoded form of a JSON body with at most the given number of items, which
// are checks and operations. It reports whether that succeeded. The body's own reservation is not enough, because a
// short body can decode into thousands of items, each much larger than its text.
func (e *exchange) reserveForDecoding(items int) bool {
	size := reservationForItems(items)
	if len(e.body.bytes) > budget.SmallBodySize {
		size += len(e.body.bytes) // decoding copies the keys and values
	}
	if size == 0 {
		return true
	}
	return e.reserveResponse(size)
}

// maxUnreservedItems is how many items a request may have without reserving memory for them. The fixed amount of
// memory that each connection is allowed covers that many.
const maxUnreservedItems = 16

// reservationForItems returns the memory to reserve for a number of checks and operations: none up to
// maxUnreservedItems, and enough for all of them beyond that.
func reservationForItems(items int) int {
	if items <= maxUnreservedItems {
		return 0
	}
	return items * request.ItemBytes
}

// beginSending allows the budget to abort the response from now on, if the client is slow while others wait for memory.
func (e *exchange) beginSending() {
	if e.hasResponseMemory() {
		e.gateway.requests.ResponseMemory.RestartClock(e.transfer, e.budgetClient(e.w.stop))
	}
}

// budgetClient describes the request's client to a budget, which calls stop if the client is too slow.
func (e *exchange) budgetClient(stop func()) budget.Client {
	return budget.Client{Clock: httpguard.RequestConn(e.r.Context()).ClientClock(), Stop: stop}
}

// send writes a part of the response, and reports the progress to the budget.
func (e *exchange) send(data []byte) error {
	if !e.hasResponseMemory() {
		_, err := e.w.Write(data)
		return err
	}

	for len(data) > 0 {
		n, err := e.w.Write(data[:min(len(data), writeChunkSize)])
		e.transfer.AddProgress(n)
		if err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}
