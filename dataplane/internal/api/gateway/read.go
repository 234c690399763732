package gateway

import (
	"net/http"
	"strconv"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/activity"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// autoLengthSize is the size of a body, in bytes, up to which net/http sets Content-Length itself.
const autoLengthSize = 1 << 10

// readRequest is a GET or a HEAD.
type readRequest struct {
	keyRequest
	key         string
	condition   replica.Condition
	allowsStale bool // a replica that is out of date may respond
}

// get serves a GET or a HEAD of a key.
func (g *Gateway) get(w http.ResponseWriter, r *http.Request) {
	req := readRequest{keyRequest: g.newKeyRequest(w, r, request.MethodGet)}
	q, p := req.parseHeader()
	if p == nil && q.wait != noWait {
		serveWait(req, q) // serveWait finishes the request
		return
	}

	defer req.finish()
	if p != nil {
		req.fail(p)
		return
	}
	if p := req.awaitPartition(req.key); p != nil {
		req.fail(p)
		return
	}
	req.fail(req.read()) // fail ignores nil
}

// parseHeader parses the path, the query and the header fields, and authorizes the caller.
func (req *readRequest) parseHeader() (q query, p *problem) {
	if req.key, p = parseKey(req.r, kvPrefix); p != nil {
		return query{}, p
	}
	req.lines.setKey(req.key)
	req.findPartition(req.gateway.backend.Map(), req.key) // even an error response names the partition
	if p = denied(req.session().CheckKey(access.Read, req.key)); p != nil {
		return query{}, p
	}

	if q, p = req.gateway.parseQuery(req.r, request.MethodGet); p != nil {
		return q, p
	}
	req.timeout = q.timeout
	req.allowsStale = q.stale
	req.condition, p = parseConditions(req.r)
	return q, p
}

// read responds with the key's value, or returns a problem.
func (req *readRequest) read() *problem {
	var resp replica.Response
	p := req.fetch(&resp)
	if p == nil {
		p = req.respond(&resp)
	}
	req.count(&resp)
	return p
}

// count adds the read to the load statistics of its key. Call it after responding.
func (req *readRequest) count(resp *replica.Response) {
	size := 0
	if req.outcome == request.OutcomeOK && req.r.Method != http.MethodHead {
		size = len(resp.Value)
	}
	const isRead = true
	activity.Count(req.gateway.requests.Activity, req.key, req.operation(isRead, size))
}

// fetch reads the key from a replica into resp. A large value takes two reads: the first returns only the size, and the
// second returns the value once memory has been reserved for it.
func (req *readRequest) fetch(resp *replica.Response) *problem {
	f := req.gateway.requests.AcquireForwarder(request.NoBody)
	defer f.Finish()

	f.KeyBuffer = append(f.KeyBuffer[:0], req.key...)
	op := &f.AddEmpty().Op
	op.Action = replica.Get
	op.Partition = req.partition.id
	op.Epoch = req.partition.epoch
	op.Key = f.KeyBuffer
	op.MaxValueSize = req.unreservedSize()

	req.trace.endPhase(phaseBody)
	for {
		if p := req.fetchOnce(f, resp); p != nil {
			return p
		}
		if !req.needsValue(resp) {
			return nil
		}

		if !req.reserveResponse(resp.OmittedSize) {
			// Losing the permission cancels the wait for memory, which must not be reported as overload.
			if denial := lostPermission(req.r.Context()); denial != nil {
				return denial
			}
			return overloaded
		}
		op.MaxValueSize = resp.OmittedSize // if the value grows meanwhile, the replica omits it again
	}
}

// fetchOnce overwrites resp with the response of this node's replica or, if that cannot respond at once, the primary's.
func (req *readRequest) fetchOnce(f *request.Forwarder, resp *replica.Response) *problem {
	op := &f.Operations[0].Op
	isLocal := false
	if req.allowsStale {
		op.Deadline = req.prepareToWait(req.gateway.backend.Now())
		*resp, isLocal = req.gateway.backend.ReadStale(req.r.Context(), op)
	} else {
		*resp, isLocal = req.gateway.backend.Read(op)
	}
	if isLocal {
		req.route = request.RouteLocal
		req.lines.setServer(req.gateway.backend.Self())
		return nil
	}

	forwarded, p := req.forward(f)
	if denial := lostPermission(req.r.Context()); denial != nil { // the caller's role may change during the wait
		return denial
	}
	if p != nil {
		return p
	}
	*resp = *forwarded
	return nil
}

// needsValue reports whether the response needs a value that the replica omitted because of its size.
func (req *readRequest) needsValue(resp *replica.Response) bool {
	if resp.OmittedSize <= 0 || req.r.Method == http.MethodHead {
		return false
	}
	return readStatus(&req.condition, etagOf(resp)) == http.StatusOK
}

// respond sends the value from the replica, or the result of the request's conditions.
func (req *readRequest) respond(resp *replica.Response) *problem {
	if resp.Outcome != replica.Found {
		return req.explainFailure(resp)
	}
	req.countServed()

	tag := etagOf(resp)
	status := readStatus(&req.condition, tag)
	if status == http.StatusPreconditionFailed {
		return req.conditionProblem(resp)
	}

	h := req.setHeaders(resp)
	h[headerETag] = []string{tag.String()}

	// A cache may store a value and revalidate it by its ETag, and then repeats each header that the 304 omits. It must
	// neither answer a GET that waits, nor repeat the route and the timing of one request for another.
	if req.method != request.MethodWait && req.trace == nil {
		h[headerCacheControl] = noCache
	}

	// The time left is the only property of a value that changes under the same ETag, so a 304 has it too. Removing a
	// TTL changes the ETag, which makes a cache replace all headers.
	if resp.ExpiresIn > 0 {
		h[headerExpiresIn] = []string{strconv.FormatFloat(resp.ExpiresIn.Seconds(), 'f', 3, 64)}
	}

	if status == http.StatusNotModified {
		req.outcome = request.OutcomeNotModified
		req.w.WriteHeader(status)
		return nil
	}

	req.setValueHeaders(h, resp)
	req.w.WriteHeader(status)
	if req.r.Method == http.MethodHead {
		req.outcome = request.OutcomeOK
		return nil
	}

	// A large value may take so long to send that the caller loses its permission meanwhile.
	if req.hasResponseMemory() {
		unfollow := req.stopWhenDenied(readPermission(req.key))
		defer unfollow()
	}
	req.sendBody(resp.Value)
	return nil
}

// setValueHeaders sets the headers that describe a value. Holdfast-Content-Encoding tells clients that the value
// was stored encoded, and that no proxy has encoded it.
func (req *readRequest) setValueHeaders(h http.Header, resp *replica.Response) {
	// Leave the length of a short response to net/http, because a ninth header would make the header map grow.
	size := max(len(resp.Value), resp.OmittedSize)
	if size > autoLengthSize || req.r.Method == http.MethodHead || req.w.isHTTP2 {
		h[headerContentLength] = []string{formatLength(size)}
	}

	h[headerContentType] = bytesType
	if contentType := resp.Format.ContentType(); contentType != "" {
		h[headerContentType] = []string{contentType}
	}
	if contentEncoding := resp.Format.ContentEncoding(); contentEncoding != "" {
		h[headerContentEncoding] = []string{contentEncoding}
		h[headerStoredEncoding] = h[headerContentEncoding]
	}
}
