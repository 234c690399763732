package gateway

import (
	"net/http"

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
	req.w.expectLongWait()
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
	req.gateway.responseMemory.remove(req.responseTransfer)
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
	defer req.endWithRight(req.w.stop)()
	return req.gateway.responseMemory.send(req.responseTransfer, req.w, value) == nil
}

// send writes the bytes of a transfer. If the client is slow while other transfers wait for memory, the budget
// stops the response.
func (b *memoryBudget) send(t *transfer, w *responseWriter, data []byte) (err error) {
	b.restartClock(t, w.stop)
	for n := 0; err == nil && len(data) > 0; data = data[n:] {
		n, err = w.Write(data[:min(len(data), writeChunkSize)])
		t.addProgress(n)
	}
	return err
}

// needsValue reports whether the response needs a value that the answer omitted for its size.
func (req *kvRequest) needsValue(a *replica.Answer) bool {
	return a.OmittedSize > 0 && req.r.Method != http.MethodHead && readStatus(&req.condition, etagOf(a)) == http.StatusOK
}
