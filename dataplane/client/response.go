package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const (
	// maxProblemBytes limits how much is read of an error response.
	maxProblemBytes = 64 << 10
	// maxQuoteBytes limits how much is read of a response that is not Holdfast's.
	maxQuoteBytes = 200
	// maxReservedBytes limits what is allocated for a body before it arrives.
	maxReservedBytes = 16 << 20
)

// ResponseInfo describes how a request was served.
type ResponseInfo struct {
	Node      string        // the ID of the node that received the request
	Role      string        // that node's role for the key: "primary", "replica" or "none"
	Partition string        // the key's partition, such as "partition-5"
	Route     string        // with Explain, a route such as "n4 > n2 (primary) > n1, n3"; see ParseRoute
	Timing    string        // with Explain, the Server-Timing header
	Duration  time.Duration // how long the operation took, including retries
	Attempts  int           // the number of requests that the client made

	unknown *Error // the error of an earlier attempt with an unknown outcome, or nil
}

// response is a server's complete response.
type response struct {
	status int
	header http.Header
	body   []byte
	// fromIntermediary is true if the response does not name a Holdfast server: a proxy, a
	// load balancer or a login page sent it. body is truncated in that case.
	fromIntermediary bool
	info             ResponseInfo
}

// newResponse returns a response without its body.
func newResponse(resp *http.Response) *response {
	h := resp.Header
	return &response{
		status:           resp.StatusCode,
		header:           h,
		fromIntermediary: !isFromHoldfast(resp),
		info: ResponseInfo{
			Node:      h.Get("Holdfast-Node"),
			Role:      h.Get("Holdfast-Role"),
			Partition: h.Get("Holdfast-Partition"),
			Route:     h.Get("Holdfast-Route"),
			Timing:    h.Get("Server-Timing"),
		},
	}
}

func isFromHoldfast(resp *http.Response) bool {
	return resp.Header.Get("Holdfast-Node") != "" || resp.Header.Get("Holdfast-Coordinator") != ""
}

// readResponse reads a response's body, and reports its progress to the stall detector.
func readResponse(resp *http.Response, op *operation, stall *stallDetector) (*response, error) {
	out := newResponse(resp)
	stall.progress()
	var body io.Reader = readerFunc(func(b []byte) (int, error) {
		n, err := resp.Body.Read(b[:min(len(b), maxProgressStep)])
		if n > 0 {
			stall.progress()
		}
		return n, err
	})

	isSuccess := resp.StatusCode/100 == 2
	switch {
	case out.fromIntermediary:
		body = io.LimitReader(body, maxQuoteBytes)
	case !isSuccess:
		body = io.LimitReader(body, maxProblemBytes)
	case resp.ContentLength < 0 && len(resp.TransferEncoding) == 0:
		// The body ends with the connection, so a truncated one looks complete.
		return nil, errors.New("read response: it has no length: a proxy has removed it")
	}

	// An incomplete body does no harm if it would only be quoted, or if the header contains the whole result.
	headerSuffices := op.write && op.isKeyOperation() && isSuccess
	needsBody := !out.fromIntermediary && !headerSuffices

	// With room for the whole body, the buffer never has to grow.
	var buffer bytes.Buffer
	if isSuccess && !out.fromIntermediary {
		buffer.Grow(int(min(max(resp.ContentLength, 0), maxReservedBytes)) + bytes.MinRead)
	}
	_, err := buffer.ReadFrom(body)
	out.body = buffer.Bytes()
	if err != nil && needsBody {
		return nil, fmt.Errorf("read response: %w", stall.explain(err))
	}
	return out, nil
}

// readerFunc adapts a function to io.Reader.
type readerFunc func([]byte) (int, error)

// Read implements io.Reader.
func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// expiresIn returns the value's remaining TTL, or 0 if the response contains none.
func (resp *response) expiresIn() time.Duration {
	var seconds mapjson.Seconds
	_ = decodeJSON([]byte(resp.header.Get("Holdfast-Expires-In")), &seconds) // the field is a number, or missing
	return time.Duration(seconds)
}

// parseProblem returns the code and detail of an error response (RFC 9457). Both are "" for any other response.
func (resp *response) parseProblem() (code, detail string) {
	var p struct {
		Code   string `json:"code"`
		Detail string `json:"detail"`
		Title  string `json:"title"`
	}
	if resp.status < http.StatusBadRequest || decodeJSON(resp.body, &p) != nil {
		return "", ""
	}
	return p.Code, cmp.Or(p.Detail, p.Title)
}

// describe names the sender of a response that the client does not accept, and quotes the start of its body.
func (resp *response) describe() string {
	sender := "node " + resp.info.Node
	switch {
	case resp.fromIntermediary:
		sender = "a process that is not a Holdfast server"
		if name := resp.header.Get("Server"); name != "" {
			sender = fmt.Sprintf("%.60q, which is not a Holdfast server", name)
		}
	case resp.info.Node == "":
		sender = "coordinator " + resp.header.Get("Holdfast-Coordinator")
	}
	return fmt.Sprintf("unexpected response from %s: %d %.*q", sender, resp.status, maxQuoteBytes, resp.body)
}

// parseRetryAfter parses a Retry-After header in seconds. It returns 0 for other formats.
func parseRetryAfter(h http.Header) time.Duration {
	seconds, err := strconv.ParseUint(h.Get("Retry-After"), 10, 16)
	if err != nil {
		return 0
	}
	return time.Duration(seconds) * time.Second
}

// tolerantJSON accepts what encoding/json accepts. Not looking for duplicate names is also faster.
var tolerantJSON = json.JoinOptions(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))

// decodeJSON decodes what a server has sent, without the separate pass in which encoding/json validates it. It ignores
// unknown fields, but matches names exactly, so every field needs a tag.
func decodeJSON(data []byte, out any) error { return json.Unmarshal(data, out, tolerantJSON) }

// doJSON makes a request and decodes the response.
func doJSON[T any](ctx context.Context, c *Client, op *operation) (*T, ResponseInfo, error) {
	resp, err := c.do(ctx, op)
	if err != nil {
		return nil, ResponseInfo{}, err
	}

	out := new(T)
	if page, isList := any(out).(*listPage); isList {
		page.reserveItems(resp.body)
	}
	if err := decodeJSON(resp.body, out); err != nil {
		return nil, resp.info, &Error{
			Operation: op.name,
			Key:       op.key,
			Status:    resp.status,
			Kind:      op.kindWithoutResponse(),
			Cause:     fmt.Errorf("decode response: %w", err),
		}
	}
	return out, resp.info, nil
}
