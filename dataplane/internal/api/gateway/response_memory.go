package gateway

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/transport/budget"
)

// smallValueSize is the largest value, in bytes, that needs no reserved memory. Such a value fits into the
// socket's send buffer, so a slow client does not hold the value in the gateway's memory.
const smallValueSize = 64 << 10

// http2BufferSize is the size of net/http's own buffer for a response over HTTP/2.
const http2BufferSize = 4 << 10

// hasResponseMemory reports whether the response is registered with the memory budget. A small response never is.
func (e *exchange) hasResponseMemory() bool { return e.memory != nil }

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
	memory := e.gateway.requests.ResponseMemory
	if !e.hasResponseMemory() {
		e.memory = memory.Add(nil) // the budget cannot abort the response before beginSending
	}

	wanted := min(int64(size), e.gateway.limits.ResponseMemory) // a larger reservation could never succeed
	missing := wanted - e.memory.Reserved()
	if missing <= 0 {
		return true
	}
	return memory.Reserve(e.r.Context(), e.memory, missing)
}

// shrinkResponse reduces the response's reservation to at most size bytes.
func (e *exchange) shrinkResponse(size int) {
	if size == 0 {
		e.releaseResponse()
	} else if e.hasResponseMemory() && e.memory.Reserved() > int64(size) {
		e.gateway.requests.ResponseMemory.Shrink(e.memory, int64(size))
	}
}

// releaseResponse releases the response's reservation, if there is one.
func (e *exchange) releaseResponse() {
	if e.hasResponseMemory() {
		e.gateway.requests.ResponseMemory.Remove(e.memory)
		e.gateway.requests.ResponseMemory.Release(e.memory.Reserved())
		e.memory = nil
	}
}

// reserveForDecoding reserves memory for the decoded form of a JSON body with at most the given number of items, which
// are checks and operations. It reports whether that succeeded.
func (e *exchange) reserveForDecoding(items int) bool {
	size := itemBytesOf(items)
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

// itemBytesOf returns the memory to reserve for a number of checks and operations.
func itemBytesOf(items int) int {
	if items <= maxUnreservedItems {
		return 0
	}
	return items * request.ItemBytes
}

// beginSending allows the budget to abort the response from now on, if the client is slow while others wait for memory.
func (e *exchange) beginSending() {
	if e.hasResponseMemory() {
		e.gateway.requests.ResponseMemory.RestartClock(e.memory, e.w.stop)
	}
}

// send writes a part of the response, and reports the progress to the budget.
func (e *exchange) send(data []byte) error {
	if !e.hasResponseMemory() {
		_, err := e.w.Write(data)
		return err
	}

	for len(data) > 0 {
		n, err := e.w.Write(data[:min(len(data), writeChunkSize)])
		e.memory.AddProgress(n)
		if err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}
