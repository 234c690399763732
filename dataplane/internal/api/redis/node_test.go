package redis

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// testNode is a server with both ports in front of a fake cluster.
type testNode struct {
	*fakeCluster
	t       *testing.T
	server  *Server
	metrics *prometheus.Registry
	addrs   [2]string // the address of each Port
	panics  atomic.Int32
}

// Write counts the errors that the server logs.
func (n *testNode) Write(line []byte) (int, error) {
	n.t.Logf("%s", line)
	n.panics.Add(1)
	return len(line), nil
}

// withNode runs a test in virtual time. At the end no memory may be reserved, and no command may have panicked.
func withNode(t *testing.T, o request.Options, test func(*testing.T, *testNode)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, startNode(t, o)) })
}

func startNode(t *testing.T, o request.Options) *testNode {
	n := &testNode{t: t, fakeCluster: &fakeCluster{began: time.Now(), values: map[string]value{}}, metrics: prometheus.NewRegistry()}
	n.partitionMap.Store(fakeMap(1, "n1", "n1", "n2", "n3"))
	o.Backend = n.fakeCluster
	o.Registerer = n.metrics
	requests, err := request.New(o)
	noError(t, err)

	n.server = NewServer(Options{
		Requests: requests,
		Limits:   Limits{MaxKeys: 100},
		Logger:   slog.New(slog.NewTextHandler(n, &slog.HandlerOptions{Level: slog.LevelError})),
	})
	served := make(chan error, len(n.addrs))
	for port := range n.addrs {
		l, err := memnet.ListenHTTP("")
		noError(t, err)
		n.addrs[port] = l.Addr().String()
		go func() { served <- n.server.Serve(l, Port(port)) }()
	}

	t.Cleanup(func() {
		n.server.Close()
		n.wantNoMemory()
		requests.Close()
		if err := errors.Join(<-served, <-served); err != nil || n.panics.Load() != 0 {
			t.Errorf("got %v and %d panics at the end", err, n.panics.Load())
		}
	})
	return n
}

// reserved returns the bytes of both budgets that are in use.
func (n *testNode) reserved() (bytes int) {
	synctest.Wait()
	families, err := n.metrics.Gather()
	noError(n.t, err)
	for _, f := range families {
		if strings.HasSuffix(f.GetName(), "_memory_bytes") {
			bytes += int(f.GetMetric()[0].GetGauge().GetValue())
		}
	}
	return bytes
}

func (n *testNode) wantNoMemory() {
	n.t.Helper()
	if got := n.reserved(); got != 0 {
		n.t.Errorf("got %d reserved bytes, want 0", got)
	}
}

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testConn is a client that fails the test after an error.
type testConn struct {
	*redistest.Conn
	t *testing.T
}

func (n *testNode) dialRaw(port Port) net.Conn {
	c, err := memnet.DialHTTP(n.t.Context(), "tcp", n.addrs[port])
	noError(n.t, err)
	n.t.Cleanup(func() { c.Close() })
	return c
}

func (n *testNode) dial(port Port) testConn { return testConn{redistest.NewConn(n.dialRaw(port)), n.t} }

func (c testConn) run(script string) testConn {
	c.t.Helper()
	if err := c.Run(script); err != nil {
		c.t.Error(err)
	}
	return c
}

// pipeline sends a script at once, and returns the time until its last reply.
func (c testConn) pipeline(script string) time.Duration {
	c.t.Helper()
	began := time.Now()
	if err := c.RunPipeline(script); err != nil {
		c.t.Error(err)
	}
	return time.Since(began)
}

func (c testConn) do(command ...string) redistest.Reply {
	c.t.Helper()
	c.Send(command...)
	return c.receive()
}

func (c testConn) receive() redistest.Reply {
	c.t.Helper()
	reply, err := c.Receive()
	noError(c.t, err)
	return reply
}

// write sends bytes, and waits until the server has done what it can.
func (c testConn) write(text string) testConn {
	c.t.Helper()
	_, err := io.WriteString(c, text)
	noError(c.t, err)
	synctest.Wait()
	return c
}

// want checks the next replies.
func (c testConn) want(replies ...string) {
	c.t.Helper()
	for _, want := range replies {
		noError(c.t, redistest.Step{Want: want}.Check(c.receive()))
	}
}

// wantEnd checks the remaining replies, and that the server then closes the connection.
func (c testConn) wantEnd(replies ...string) {
	c.t.Helper()
	c.want(replies...)
	if got, err := c.Receive(); !errors.Is(err, io.EOF) {
		c.t.Errorf("got %.100v, %v, want a closed connection", got, err)
	}
}
