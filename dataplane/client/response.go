package client

import (
	"encoding/json"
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
)

// ResponseInfo describes how a request was served.
type ResponseInfo struct {
	Node      string        // the node with this ID received the request
	Role      string        // that node has this role for the key: "primary", "replica" or "none"
	Partition string        // the key is in this partition, such as "partition-5"
	Route     string        // Explain sets Route, such as "n4 > n2 (primary) > n1, n3"; ParseRoute reads the text
	Timing    string        // Explain sets Timing to the Server-Timing header
	Duration  time.Duration // the operation took this long, retries included
	Attempts  int           // the client made this many requests

	unknown *Error // unknown is the error of an earlier attempt with an unknown outcome, or nil
}

// response is a server's complete response.
type response struct {
	status int
	header http.Header
	body   []byte
	// fromIntermediary is true if the response does not name a Holdfast server: a proxy, a
	// load balancer or a login page sent it. body then has only its beginning.
	fromIntermediary bool
	info             ResponseInfo
}

// newResponse returns a response without its body.
func newResponse(resp *http.Response) *response {
	h := resp.Header
	return &response{
		status: resp.StatusCode, header: h,
		fromIntermediary: h.Get("Holdfast-Node") == "" && h.Get("Holdfast-Coordinator") == "",
		info: ResponseInfo{
			Node: h.Get("Holdfast-Node"), Role: h.Get("Holdfast-Role"), Partition: h.Get("Holdfast-Partition"),
			Route: h.Get("Holdfast-Route"), Timing: h.Get("Server-Timing"),
		},
	}
}

func readResponse(resp *http.Response, op *operation, stall *stallDetector) (*response, error) {
	out := newResponse(resp)
	stall.progress()
	body := io.Reader(&progressReader{resp.Body, stall.progress})
	switch {
	case out.fromIntermediary:
		body = io.LimitReader(body, maxQuoteBytes)
	case resp.StatusCode/100 != 2:
		body = io.LimitReader(body, maxProblemBytes)
	case resp.ContentLength < 0 && len(resp.TransferEncoding) == 0:
		// The body ends with the connection, so a truncated one looks complete.
		return nil, errors.New("read response: it has no length: a proxy has removed it")
	}
	var err error
	out.body, err = io.ReadAll(body)
	hasNoResult := op.write && op.isKeyOperation() && resp.StatusCode/100 == 2 // the header says everything
	if err != nil && !out.fromIntermediary && !hasNoResult {
		return nil, fmt.Errorf("read response: %w", stall.explain(err))
	}
	return out, nil
}

// progressReader calls onRead after each successful read.
type progressReader struct {
	reader io.Reader
	onRead func()
}

// Read implements io.Reader.
func (p *progressReader) Read(b []byte) (int, error) {
	n, err := p.reader.Read(b[:min(len(b), maxProgressStep)])
	if n > 0 {
		p.onRead()
	}
	return n, err
}

// expiresIn returns 0 if the response does not say when the value expires.
func (a *response) expiresIn() time.Duration {
	var seconds mapjson.Seconds
	_ = json.Unmarshal([]byte(a.header.Get("Holdfast-Expires-In")), &seconds) // the field is a number, or missing
	return time.Duration(seconds)
}

// parseProblem returns the code and detail of an error response (RFC 9457).
func (a *response) parseProblem() (code, detail string) {
	var p struct{ Code, Detail, Title string }
	if a.status < 400 || json.Unmarshal(a.body, &p) != nil {
		return "", ""
	}
	if p.Detail == "" {
		p.Detail = p.Title
	}
	return p.Code, p.Detail
}

// describe describes a response that the client does not accept.
func (a *response) describe() string {
	sender := "node " + a.info.Node
	switch {
	case a.fromIntermediary:
		sender = "a program that is not a Holdfast server"
		if name := a.header.Get("Server"); name != "" {
			sender = fmt.Sprintf("%.60q, which is not a Holdfast server", name)
		}
	case a.info.Node == "":
		sender = "coordinator " + a.header.Get("Holdfast-Coordinator")
	}
	return fmt.Sprintf("unexpected response from %s: %d %.*q", sender, a.status, maxQuoteBytes, a.body)
}

// parseRetryAfter parses a Retry-After header in seconds. It returns 0 for other forms.
func parseRetryAfter(h http.Header) time.Duration {
	seconds, err := strconv.ParseUint(h.Get("Retry-After"), 10, 16)
	if err != nil {
		return 0
	}
	return time.Duration(seconds) * time.Second
}
