package client

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// replacedTransport has its pool replaced during each request.
type replacedTransport struct {
	connections *connections
	isClosed    bool
}

func (r *replacedTransport) RoundTrip(*http.Request) (*http.Response, error) {
	r.connections.latest.Store(&pool{})
	return httptest.NewRecorder().Result(), nil
}

func (r *replacedTransport) CloseIdleConnections() { r.isClosed = true }

func TestReplacedPoolKeepsNoConnection(t *testing.T) {
	t.Parallel()
	c := &connections{}
	transport := &replacedTransport{connections: c}
	c.transport = transport
	req, _ := http.NewRequest(http.MethodGet, "http://n1/", nil)
	if _, err := c.do(req); err != nil || !transport.isClosed {
		t.Errorf("got error %v, closed idle connections: %t; want them closed", err, transport.isClosed)
	}
}
