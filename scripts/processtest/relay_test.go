package processtest

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// relay passes the connections to its address on to a target, as a firewall or a virtual address does.
type relay struct {
	address  string
	listener net.Listener
	route    atomic.Pointer[route]
	running  sync.WaitGroup
}

// route is a target of a relay. Its connections end with its context.
type route struct {
	target string
	ctx    context.Context
	end    context.CancelFunc
}

// startRelay starts a relay that is closed with the test.
func startRelay(t *testing.T, target string) *relay {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	r := &relay{address: listener.Addr().String(), listener: listener}
	r.leadTo(target)
	r.running.Go(r.accept)
	t.Cleanup(r.close)
	return r
}

func (r *relay) accept() {
	for outer, err := r.listener.Accept(); err == nil; outer, err = r.listener.Accept() {
		route := r.route.Load()
		inner, err := net.Dial("tcp", route.target)
		if err != nil {
			outer.Close()
			continue
		}

		pass := func(to, from net.Conn) {
			defer context.AfterFunc(route.ctx, func() { from.Close() })()
			_, _ = io.Copy(to, from)
			to.Close()
		}
		r.running.Go(func() { pass(inner, outer) })
		r.running.Go(func() { pass(outer, inner) })
	}
}

// leadTo closes the present connections, and passes new ones on to another target.
func (r *relay) leadTo(target string) {
	ctx, end := context.WithCancel(context.Background())
	if old := r.route.Swap(&route{target: target, ctx: ctx, end: end}); old != nil {
		old.end()
	}
}

// close closes the connections, and refuses new ones.
func (r *relay) close() {
	r.route.Load().end()
	r.listener.Close()
	r.running.Wait()
}
