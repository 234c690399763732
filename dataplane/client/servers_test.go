package client

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

// stoppingNode responds to all requests, and closes the connections of the host "stopping".
type stoppingNode struct{ requests int }

func (s *stoppingNode) RoundTrip(r *http.Request) (*http.Response, error) {
	isStopping := r.URL.Hostname() == "stopping"
	if isStopping {
		s.requests++
	}
	header := http.Header{"Holdfast-Node": {"n1"}, "Etag": {`"1"`}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Close: isStopping, Body: io.NopCloser(strings.NewReader(""))}, nil
}

func TestClientLeavesStoppingNode(t *testing.T) {
	t.Parallel()
	node := &stoppingNode{}
	c, err := New(Config{Servers: []string{"stopping:1", "staying:1"}, Transport: node})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	for range 3 {
		if _, err := c.Get(t.Context(), "k"); err != nil {
			t.Fatal(err)
		}
	}
	if node.requests != 1 {
		t.Errorf("the stopping node got %d requests, want 1", node.requests)
	}
}
