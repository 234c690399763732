package gateway

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// FuzzHTTP sends arbitrary bytes. The response must have a documented status, and errors must be
// problems.
func FuzzHTTP(f *testing.F) {
	for _, raw := range []string{
		"GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r\n",
		"PUT /v1/kv/a%2Fb?ttl=5s HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nIf-None-Match: *\r\n\r\nabc",
		"PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nIdempotency-Key: k\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
		"DELETE /v1/kv/{t}x HTTP/1.1\r\nHost: x\r\nIf-Match: \"00000007-3\"\r\n\r\n",
		"HEAD /v1/kv/a?consistency=stale HTTP/1.0\r\n\r\n", "GET /v1/cluster HTTP/1.1\r\nHost: x\r\n\r\n",
		"POST /v1/kv/a HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 99999999999\r\n\r\n",
		"OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n", "GET //v1//kv/../kv/%zz HTTP/1.1\r\nHost: x\r\n\r\n",
		"GET /v1/watch?prefix= HTTP/1.1\r\nHost: x\r\nLast-Event-ID: none\r\n\r\n", "GET /v1/kv/a?wait=1ms HTTP/1.1\r\nHost: x\r\n\r\n",
		"GET /readyz HTTP/1.1\r\nHost: x\r\n\r\nGET /livez HTTP/1.1\r\nHost: x\r\n\r\n",
	} {
		f.Add([]byte(raw))
	}

	s := &instantBackend{fakeBackend: newFakeBackend("n4"), value: []byte("v")}
	s.send = func(_ partition.NodeID, _ replica.Operation, done func(replica.Response, routing.Delivery)) {
		done(replica.Response{Outcome: replica.NotFound, Epoch: 1, Lineage: lineage}, routing.Replied)
	}
	addr := serveFuzz(f, s)

	f.Fuzz(func(t *testing.T, raw []byte) {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()

		c.SetDeadline(time.Now().Add(time.Minute))
		c.Write(raw)
		c.(*net.TCPConn).CloseWrite()

		method, _, _ := bytes.Cut(raw, []byte(" "))
		response, err := http.ReadResponse(bufio.NewReader(c), &http.Request{Method: string(method)})
		if err != nil {
			if timeout, ok := err.(net.Error); ok && timeout.Timeout() {
				t.Fatalf("no complete response to %q within 1m", raw)
			}
			return
		}
		defer response.Body.Close()
		checkResponse(t, raw, response)
	})
}

func checkResponse(t *testing.T, raw []byte, response *http.Response) {
	switch response.StatusCode {
	case 100, 200, 201, 204, 304:
		return
	case 400, 403, 404, 405, 409, 411, 412, 413, 414, 415, 417, 421, 422, 428, 429, 431, 501, 503, 504, 505, 507:
	default:
		t.Fatalf("%q: got undocumented status %d", raw, response.StatusCode)
	}

	body, err := io.ReadAll(response.Body)
	if err != nil || len(body) == 0 || !strings.HasPrefix(response.Header.Get("Content-Type"), "application/problem+json") {
		return // a response to HEAD, a truncated one, or one that net/http itself has sent
	}

	var problem struct {
		Code   string
		Status int
	}
	if err := json.Unmarshal(body, &problem); err != nil {
		t.Fatalf("%q: got status %d with %s, want a problem: %v", raw, response.StatusCode, body, err)
	}
	if problem.Status != response.StatusCode {
		t.Fatalf("%q: got status %d in the problem, want %d as in the response",
			raw, problem.Status, response.StatusCode)
	}
	if problem.Code == "" {
		t.Fatalf("%q: got %s, want a problem with a code", raw, body)
	}
}

func serveFuzz(f *testing.F, backend Backend) string {
	g, err := newGateway(testOptions{Backend: backend, Hosts: []string{"*"}, Limits: Limits{}.WithDefaults()})
	if err != nil {
		f.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		f.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- g.Serve(l) }()
	f.Cleanup(func() {
		if err := g.Close(); err != nil {
			f.Error(err)
		}
		<-done
	})
	return l.Addr().String()
}
