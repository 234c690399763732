package client

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"
)

// These are the paths of requests.
const (
	keyRoute   = "/v1/kv/" // the key follows this prefix
	listRoute  = "/v1/kv"
	batchRoute = "/v1/batch"
	txnRoute   = "/v1/txn"
	watchRoute = "/v1/watch"
)

const (
	// responseGrace is how much longer the client waits than it asks the server to wait, so that
	// the server's response arrives before the client gives up.
	responseGrace = 300 * time.Millisecond
	// slowUploadRate is the upload rate, in bytes per second, by which the grace is extended for large bodies.
	// The server's timeout starts only once the body has arrived.
	slowUploadRate = 10 << 20
	// batchGrace replaces responseGrace for a batch. A busy server takes longer to build that response, and a late
	// one loses the results of all operations.
	batchGrace = time.Second
	// maxServerTimeout is the longest timeout that a server accepts.
	maxServerTimeout = time.Minute
	// maxProgressStep is the most that is read at a time, so that the stall detector sees
	// progress within a large body.
	maxProgressStep = 16 << 10
)

const (
	idempotencyHeader = "Idempotency-Key"
	// lowercaseIdempotencyHeader is a form of the name that net/http does not recognise.
	lowercaseIdempotencyHeader = "idempotency-key"
)

// identityOnly is the Accept-Encoding that forbids compression. All requests share the slice.
var identityOnly = []string{"identity"}

// An operation is the part of a request that all its attempts share.
type operation struct {
	name   string // used in errors
	method string
	key    string // used in errors and for direct routing; "" if the operation has none
	path   string // already escaped for a URL
	body   []byte // nil for a request without a body, as opposed to an empty value
	header http.Header
	query  url.Values
	write  bool // the operation may change keys
	// lacksIdempotency means that the servers cannot recognise a retried request: a write that may have
	// been applied is not retried.
	lacksIdempotency bool
	// earlier is set if a previous call of Txn.Do sent the same write, with an unknown outcome.
	earlier unknownAttempt
	// isLongPoll means that the server responds after a change, or after maxWait.
	isLongPoll bool
	// invalidReason says why the operation must not be sent, or is "".
	invalidReason string
}

// newOperation returns a read without a body. Its name is for errors.
func newOperation(name, method, path string) *operation {
	return &operation{name: name, method: method, path: path, header: http.Header{}, query: url.Values{}}
}

// setOptions applies the options of a call, which is a key of acceptedFields.
func (op *operation) setOptions(call string, options []Option) {
	if op.invalidReason = checkOptions(call, options); op.invalidReason != "" {
		return
	}
	for _, o := range options {
		if o.field.isHeader() {
			op.header.Set(string(o.field), o.value)
		} else if o.field != fieldSnapshot {
			op.query.Set(string(o.field), o.value)
		}
	}
}

// newKeyOperation returns the request of a call for one key. A write gets a random Idempotency-Key, unless an option
// sets one.
func newKeyOperation(call, method, key string, body []byte, options []Option) *operation {
	op := newOperation(strings.ToLower(call), method, keyRoute+url.PathEscape(key))
	op.key = key
	op.body = body
	op.write = method != http.MethodGet
	if op.write {
		op.header.Set(idempotencyHeader, rand.Text())
	}
	op.setOptions(call, options)
	return op
}

// newPostOperation returns a request with a JSON body. It counts as a read unless the caller sets write.
func newPostOperation(name, path string, body []byte) *operation {
	op := newOperation(name, http.MethodPost, path)
	op.body = body
	op.header.Set("Content-Type", "application/json")
	return op
}

// isKeyOperation reports whether the operation reads or writes a single key.
func (op *operation) isKeyOperation() bool { return strings.HasPrefix(op.path, keyRoute) }

// namesKeys reports whether the operation reads or writes keys that it names one by one, unlike a list, a watch
// or a query about the cluster. Only such an operation tells the server how long to wait for a primary.
func (op *operation) namesKeys() bool {
	return op.isKeyOperation() || op.path == batchRoute || op.path == txnRoute
}

// validate checks the options, and the header values that they have set.
func (op *operation) validate() *Error {
	if op.invalidReason != "" {
		return op.invalidError(op.invalidReason)
	}
	for name, values := range op.header {
		if reason := invalidHeaderReason(name, values); reason != "" {
			return op.invalidError(reason)
		}
	}
	return nil
}

// url returns the attempt's URL, and how long the URL lets the server wait for a primary or, in a long poll, for a
// change. serverTimeout is 0 if the URL sets no such limit.
func (at *attempt) url(ctx context.Context) (address string, serverTimeout time.Duration) {
	address = at.server + at.op.path
	if at.op.path == listRoute {
		return address + "?" + at.op.query.Encode(), 0
	}
	if !at.op.namesKeys() {
		return address, 0
	}

	serverTimeout = at.op.serverTimeout(ctx)
	parameter := "timeout"
	if at.op.isLongPoll {
		parameter = "wait"
		serverTimeout = min(serverTimeout, maxWait)
	}
	query := maps.Clone(at.op.query)
	query.Set(parameter, serverTimeout.Round(time.Microsecond).String())
	return address + "?" + query.Encode(), serverTimeout
}

// serverTimeout returns how long the server may take so that its response still arrives before ctx's deadline.
func (op *operation) serverTimeout(ctx context.Context) time.Duration {
	deadline, _ := ctx.Deadline()
	left := time.Until(deadline)

	grace := responseGrace
	if op.path == batchRoute {
		grace = batchGrace
	}
	grace += time.Duration(len(op.body)) * time.Second / slowUploadRate
	grace = min(grace, left/4) // the server gets most of a short deadline

	return min(max(left-grace, time.Millisecond), maxServerTimeout)
}

// fillRequest sets the request's header and body.
func (op *operation) fillRequest(req *http.Request, common http.Header, guard *bodyGuard) {
	maps.Copy(req.Header, common)
	maps.Copy(req.Header, op.header)
	if key, ok := op.header[idempotencyHeader]; ok {
		// net/http retries a request by itself if it finds this header in canonical form.
		// The client would then not learn that the first attempt may have been applied, and
		// would trust the result of the second one.
		delete(req.Header, idempotencyHeader)
		req.Header[lowercaseIdempotencyHeader] = key
	}

	// Without this field, a proxy may compress the value.
	req.Header["Accept-Encoding"] = identityOnly

	if len(op.body) == 0 {
		if op.body != nil {
			req.Body = http.NoBody // net/http then sends Content-Length: 0
		}
		return
	}
	req.ContentLength = int64(len(op.body))
	req.GetBody = func() (io.ReadCloser, error) {
		return io.NopCloser(&bodyReader{guard: guard, rest: op.body}), nil
	}
	req.Body, _ = req.GetBody() // the function above never fails
}

// errAttemptEnded ends the sending of a body whose attempt has ended.
var errAttemptEnded = errors.New("the attempt has ended")

// bodyGuard guards the body of one attempt. A transport may try to read the body after the attempt has ended, for
// example if the server rejected the request early. Such reads must fail, because the caller may be changing the value.
type bodyGuard struct {
	onRead func() // bodyReader.Read calls onRead whenever it returns bytes

	mu    sync.Mutex
	ended bool
}

// end waits for a read in progress, and makes all later reads fail.
func (g *bodyGuard) end() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
}

// bodyReader reads a body from its beginning. It has no WriteTo method, which would read everything in
// one call.
type bodyReader struct {
	guard *bodyGuard
	rest  []byte
}

// Read implements io.Reader.
func (r *bodyReader) Read(b []byte) (int, error) {
	r.guard.mu.Lock()
	defer r.guard.mu.Unlock()
	switch {
	case r.guard.ended:
		return 0, errAttemptEnded
	case len(r.rest) == 0:
		return 0, io.EOF
	}

	n := copy(b[:min(len(b), maxProgressStep)], r.rest)
	r.rest = r.rest[n:]
	r.guard.onRead()
	return n, nil
}
