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
	draining    chan struct{} // drain closes the channel
	closed      chan struct{} // Close closes the channel

	drainOnce, closeOnce sync.Once
}

func newPort(l net.Listener) *port {
	return &port{Listener: l, closeSocket: sync.OnceValue(l.Close), draining: make(chan struct{}), closed: make(chan struct{})}
}

// Accept implements net.Listener. After drain, Accept fails only at Close: an earlier error would end the TLS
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

// drain refuses new connections. It returns when open returns 0, after drainTime, or when ctx is done.
func (p *port) drain(ctx context.Context, open func() int) {
	p.drainOnce.Do(func() { close(p.draining) })
	_ = p.closeSocket() // Close returns the error
	ctx, cancel := context.WithTimeout(ctx, drainTime)
	defer cancel()
	ticks := time.NewTicker(drainPoll)
	defer ticks.Stop()
	for {
		select { // the wait comes first, because the last connection may not be counted yet
		case <-ctx.Done():
			return
		case <-ticks.C:
		}
		if open() == 0 {
			return
		}
	}
}
