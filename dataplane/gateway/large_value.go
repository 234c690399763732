package gateway

import (
	"net/http"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/replica"
)

// smallValueSize is the largest value, in bytes, that needs no reserved memory. It fits into the
// socket's send buffer, so a slow client does not hold it in the gateway's memory.
const smallValueSize = 64 << 10

// unreservedSize returns the largest value that the response may have without reserved memory. Over HTTP/2, a
// response waits in memory until the client asks for it, so the size is that of net/http's own buffer.
func (req *kvRequest) unreservedSize() int {
	if req.r.ProtoMajor >= 2 {
		return 4 << 10
	}
	return smallValueSize
}

// reserveResponse reserves memory for a value before a replica reads it. The memory is released
// after the response.
func (req *kvRequest) reserveResponse(size int) bool {
	budget := &req.gateway.responseMemory
	if req.responseTransfer == nil {
		req.responseTransfer = budget.add(nil)
	}
	more := min(int64(size), req.gateway.limits.ResponseMemory) - req.responseTransfer.reserved
	if more <= 0 {
		return true
	}
	return budget.reserve(req.r.Context(), req.responseTransfer, more)
}

// releaseResponse releases the memory of reserveResponse.
func (req *kvRequest) releaseResponse() {
	if req.responseTransfer == nil {
		return
	}
	if stopped := req.gateway.responseMemory.remove(req.responseTransfer); stopped && req.outcome == outcomeOK {
		// The transfer was stopped after the value had been written. Its last bytes may still be
		// in net/http's buffer, so the deadline must not end them.
		_ = http.NewResponseController(req.w).SetWriteDeadline(time.Time{}) // if it fails, the client gets a truncated value
	}
	req.gateway.responseMemory.release(req.responseTransfer.reserved)
	req.responseTransfer = nil
}

// writeValue writes the value, and reports whether it wrote all of it. If the budget stops the
// transfer, or the caller loses its right, the client gets a truncated value and a closed connection.
func (req *kvRequest) writeValue(value []byte) bool {
	if req.responseTransfer == nil {
		_, err := req.w.Write(value)
		return err == nil
	}
	conn := http.NewResponseController(req.w)
	req.gateway.responseMemory.restartClock(req.responseTransfer, func() { _ = conn.SetWriteDeadline(aLongTimeAgo) }) // if it fails, the write timeout ends it
	var hasLostRight atomic.Bool
	defer req.endWithRight(func() {
		hasLostRight.Store(true)
		_ = conn.SetWriteDeadline(aLongTimeAgo) // if it fails, the value ends with its next part
	})()
	for len(value) > 0 && !req.responseTransfer.isStopped() && !hasLostRight.Load() {
		n, err := req.w.Write(value[:min(len(value), writeChunkSize)])
		if err != nil {
			return false
		}
		req.responseTransfer.addProgress(n)
		value = value[n:]
	}
	return len(value) == 0
}

// needsValue reports whether the response needs a value that the answer omitted for its size.
func (req *kvRequest) needsValue(a *replica.Answer) bool {
	return a.OmittedSize > 0 && req.r.Method != http.MethodHead && readStatus(&req.condition, etagOf(a)) == http.StatusOK
}
