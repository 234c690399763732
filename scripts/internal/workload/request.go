package workload

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// These types are the JSON of coordinator/ops/openapi/openapi.yaml. They are not the servers' own, so that a change of the
// interface is noticed.

type jsonOperation struct {
	Op          string  `json:"op"`
	Key         string  `json:"key"`
	Value       *string `json:"value,omitempty"`
	TTL         string  `json:"ttl,omitempty"`
	KeepTTL     bool    `json:"keep_ttl,omitempty"`
	IfMatch     string  `json:"if_match,omitempty"`
	IfNoneMatch string  `json:"if_none_match,omitempty"`
	Delta       *int64  `json:"delta,omitempty"`
}

type jsonResult struct {
	Status      int    `json:"status"`
	Existed     bool   `json:"existed"`
	ETag        string `json:"etag"`
	Value       string `json:"value"`
	ValueBase64 []byte `json:"value_base64"`
	Code        string `json:"code"`
	Detail      string `json:"detail"`
}

func (r *jsonResult) value() string {
	if r.ValueBase64 != nil {
		return string(r.ValueBase64)
	}
	return r.Value
}

// newJSONOperation returns the JSON request for an operation.
func newJSONOperation(o *history.Operation) jsonOperation {
	out := jsonOperation{Op: string(o.Kind), Key: o.Key, KeepTTL: o.KeepTTL}
	switch o.Kind {
	case history.Create:
		out.Op = "put"
		out.IfNoneMatch = "*"
	case history.Swap:
		out.Op = "put"
		out.IfMatch = o.IfMatch
	case history.Touch:
		out.TTL = "none"
	case history.Increment:
		out.Delta = &o.Delta
	default:
	}
	if o.WritesValue() {
		value := pad(o.Value, o.Size)
		out.Value = &value
	}
	if o.TTL > 0 {
		out.TTL = o.TTL.String()
	}
	return out
}

// response is a node's response. Without one, err says why.
type response struct {
	status int
	body   []byte
	err    error
}

// httpClient sends requests to one node each, without the retries of the Go client.
var httpClient = &http.Client{
	Transport:     transport,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }, // it would reveal the token
}

var transport = &http.Transport{MaxIdleConnsPerHost: 8, IdleConnTimeout: 10 * time.Second}

// UseCredentials sets the certificates and the token of this package's own requests. Either may be nil. No request may
// be running.
func UseCredentials(c *certs.Store, token *client.Token) {
	if c != nil {
		transport.DialTLSContext = c.DialHTTP
	}
	httpClient.Transport = transport
	if token != nil {
		httpClient.Transport = token.Transport(transport)
	}
}

// StatusOf sends a GET to a node, once, and returns the status of its response, or 0 if there is none.
func StatusOf(ctx context.Context, m *cluster.Member, path string) int {
	return send(ctx, m.URL(), path, nil).status
}

// proxyError returns an error if a response comes from a load balancer that could not get one from a node.
func proxyError(resp *http.Response) error {
	isFromServer := resp.Header.Get("Holdfast-Node") != "" || resp.Header.Get("Holdfast-Coordinator") != ""
	isProblem := strings.Contains(resp.Header.Get("Content-Type"), "json")
	if isFromServer || isProblem || resp.StatusCode < http.StatusBadGateway || resp.StatusCode > http.StatusGatewayTimeout {
		return nil
	}
	return fmt.Errorf("status %d from a proxy", resp.StatusCode)
}

// closeIdleConnections closes connections that no request uses.
func closeIdleConnections() { httpClient.CloseIdleConnections() }

// send sends a request to a node, once. Without a body it is a GET. headers are names and values in turn.
func send(ctx context.Context, address, path string, body any, headers ...string) response {
	method := http.MethodGet
	content := []byte(nil)
	if body != nil {
		var err error
		if content, err = json.Marshal(body); err != nil {
			return response{err: err}
		}
		method = http.MethodPost
		headers = append(headers, "Content-Type", "application/json")
	}
	request, err := http.NewRequestWithContext(ctx, method, address+path, bytes.NewReader(content))
	if err != nil {
		return response{err: err}
	}
	if body != nil {
		request.GetBody = nil // otherwise a request with an Idempotency-Key is retried after a broken connection
	}
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	resp, err := httpClient.Do(request)
	if err != nil {
		return response{err: err}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err = cmp.Or(err, proxyError(resp)); err != nil {
		return response{err: err}
	}
	return response{status: resp.StatusCode, body: text}
}

// outcome returns what a client knows after a response, and the error's text. unexpected means that the
// documentation does not allow the response.
func (r *response) outcome(isWrite bool) (o history.Outcome, detail string, unexpected bool) {
	if r.status == http.StatusOK {
		return history.Applied, "", false
	}
	if r.err != nil {
		var dial *net.OpError
		if isWrite && !(errors.As(r.err, &dial) && dial.Op == "dial") {
			return history.Unknown, r.err.Error(), false
		}
		return history.NotApplied, r.err.Error(), false
	}
	var p jsonResult
	if err := json.Unmarshal(r.body, &p); err != nil {
		return history.Unknown, fmt.Sprintf("status %d with body %.200q", r.status, r.body), true
	}
	return outcomeOf(r.status, p.Code, p.Detail, isWrite)
}

// outcomeOf returns what a client knows after an error of a server.
func outcomeOf(status int, code, detail string, isWrite bool) (o history.Outcome, text string, unexpected bool) {
	text = fmt.Sprintf("%s (%d %s)", detail, status, code)
	switch status {
	case http.StatusServiceUnavailable, http.StatusTooManyRequests, http.StatusInsufficientStorage:
		return history.NotApplied, text, false
	case http.StatusGatewayTimeout, http.StatusConflict:
		return history.Unknown, text, !isWrite
	}
	return history.Unknown, text, true
}

// setResult notes the result of an operation that was part of a batch or of a transaction.
func setResult(o *history.Operation, r *jsonResult) {
	o.ETag = r.ETag
	switch o.Kind {
	case history.Get:
		if o.Found = r.ETag != ""; o.Found {
			o.Read = Unpad(r.value())
		}
	case history.Increment:
		o.Found = r.Existed
		o.Read = r.value()
	default:
		o.Found = r.Existed
	}
}
