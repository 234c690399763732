package simulation

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// upTo returns a random duration.
func upTo(d time.Duration) time.Duration { return rand.N(d + 1) }

// pause waits in simulated time.
func pause(d time.Duration) { <-time.After(d) }

// network connects one client with the simulated coordinators. It implements transport.Network.
type network struct {
	c *coordinators
	w *world
	p *process
}

func (network) Listen(string, transport.Options) (transport.Listener, error) {
	return nil, errors.ErrUnsupported
}

func (network) DialStream(context.Context, string, byte, *certs.Store, func(*certs.Peer) error) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

func (n network) Dial(_ string, o transport.Options) transport.Link {
	l := &link{c: n.c, handler: o.Handler, toClient: make(chan []byte, 1<<12), closed: make(chan struct{}), down: make(chan struct{})}
	l.hasLostAddress = func() bool {
		n.w.mu.Lock()
		defer n.w.mu.Unlock()
		return !n.p.replaced.IsZero()
	}
	client, err := protocol.DecodeHandshake(o.Handshake())
	if err == nil {
		l.client = client.NodeIncarnation()
		l.identity, err = o.Verify(protocol.Handshake{Role: protocol.RoleCoordinator, Name: "c1"}.Encode(), nil)
	}
	if err != nil {
		panic(err)
	}
	n.w.mu.Lock()
	n.w.links[n.p] = l
	if d := n.p.disk; !n.w.kind.hasStores { // the client has drawn the identity
		d.store, d.incarnation = l.client.Store, l.client.Incarnation
	}
	n.w.disks[n.p.id] = n.p.disk
	n.w.mu.Unlock()
	go l.run()
	return l
}

// link is the connection of one client. Messages arrive late, but in order. It implements
// transport.Link.
type link struct {
	c         *coordinators
	handler   transport.Handler
	client    protocol.NodeIncarnation
	identity  any
	toClient  chan []byte   // nil means that the connection breaks
	heldUntil atomic.Int64  // no message arrives before this time, in ns
	closed    chan struct{} // by the client
	closing   sync.Once
	down      chan struct{} // closed when run has ended

	hasLostAddress func() bool // another process runs at the address of the client's process
}

// hold delays all messages to the client.
func (l *link) hold(d time.Duration) { l.heldUntil.Store(time.Now().Add(d).UnixNano()) }

func (l *link) run() {
	defer close(l.down)
	l.handler.Up(l)
	defer l.handler.Down(l, transport.ErrClosed)
	for {
		select {
		case <-l.closed:
			return
		case body := <-l.toClient:
			pause(max(upTo(3*time.Millisecond), time.Until(time.Unix(0, l.heldUntil.Load()))))
			if body == nil {
				l.handler.Down(l, transport.ErrBroken)
				l.handler.Up(l)
			} else {
				l.handler.Message(l, body)
			}
		}
	}
}

func (l *link) isClosed() bool {
	select {
	case <-l.closed:
		return true
	default:
		return false
	}
}

// deliver queues a message to the client.
func (l *link) deliver(body []byte) {
	select {
	case l.toClient <- body:
	default: // lost, as on a connection whose buffer is full
	}
}

func (l *link) Send(body []byte) error {
	if l.isClosed() {
		return transport.ErrDown
	}
	l.c.message(l, slices.Clone(body))
	return nil
}

func (l *link) Call(body []byte, timeout time.Duration, done func(reply []byte, err error)) {
	body = slices.Clone(body)
	go func() {
		pause(upTo(5 * time.Millisecond))
		if l.isClosed() {
			done(nil, transport.ErrDown)
			return
		}
		reply := l.c.request(l, body)
		if rand.IntN(30) == 0 || l.c.losesReplies.Load() {
			pause(timeout)
			done(nil, transport.ErrTimeout)
			return
		}
		pause(upTo(5 * time.Millisecond))
		done(reply, nil)
	}()
}

func (l *link) Close() error {
	l.closing.Do(func() { close(l.closed) })
	<-l.down
	return nil
}

func (l *link) SendPriority(_ transport.Priority, body []byte, _ ...transport.Shared) error {
	return l.Send(body)
}

func (l *link) CallShared(body []byte, _ []transport.Shared, timeout time.Duration, done func(reply []byte, err error)) {
	l.Call(body, timeout, done)
}

func (l *link) Identity() any    { return l.identity }
func (*link) RemoteAddr() string { return "c1:1" }
func (*link) Connected() bool    { return true }
func (*link) Err() error         { return nil }
func (*link) RetryNow()          {}
