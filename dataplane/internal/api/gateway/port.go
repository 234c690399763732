package gateway

import (
	"context"
	"net"
	"sync"
	"time"
)

const (
	// drainTime is how long open connections may still begin a request after the port has closed.
	drainTime = 250 * time.Millisecond
	// drainPoll is the time between two counts of the open connections.
	drainPoll = 10 * time.Millisecond
)

// port is a listener that can refuse new connections before its server shuts down. http.Server.Shutdown alone drops
// a connection that was just accepted, and whose request or TLS handshake is still on the way.
type port struct {
	net.Listener
	closeSocket func() error
	draining    chan struct{} // closed by drain
	closed      chan struct{} // closed by Close

	drainOnce, closeOnce sync.Once
}

func newPort(l net.Listener) *port {
	return &port{
		Listener:    l,
		closeSocket: sync.OnceValue(l.Close),
		draining:    make(chan struct{}),
		closed:      make(chan struct{}),
	}
}

// Accept implements net.Listener. After drain, it blocks until Close, because an earlier error would abort the TLS
// handshakes in progress.
func (p *port) Accept() (net.Conn, error) {
	c, err := p.Listener.Accept()
	if err != nil {
		select {
		case <-p.draining:
			<-p.closed
		default:
		}
	}
	return c, err
}

// Close implements net.Listener.
func (p *port) Close() error {
	p.closeOnce.Do(func() { close(p.closed) })
	return p.closeSocket()
}

// drain refuses new connections, and waits until open reports none left, drainTime has passed, or ctx is done.
func (p *port) drain(ctx context.Context, open func() int) {
	p.drainOnce.Do(func() { close(p.draining) })
	_ = p.closeSocket() // Close returns the error

	ctx, cancel := context.WithTimeout(ctx, drainTime)
	defer cancel()
	ticks := time.NewTicker(drainPoll)
	defer ticks.Stop()

	for {
		// Wait before counting, because the most recent connection may not be registered yet.
		select {
		case <-ctx.Done():
			return
		case <-ticks.C:
		}
		if open() == 0 {
			return
		}
	}
}
