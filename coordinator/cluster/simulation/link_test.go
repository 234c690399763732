package simulation

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// network connects one client with the simulated coordinators and the other servers. It implements transport.Network.
type network struct{ p *process }

func (n network) Listen(_ string, o transport.Options) (transport.Listener, error) {
	n.p.peers = o.Handler
	return listener{}, nil
}

func (network) DialStream(context.Context, string, byte, *certs.Store, func(*certs.Peer) error) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

func (n network) Dial(addr string, o transport.Options) transport.Link {
	p := n.p
	w := p.w
	i := slices.IndexFunc(w.c.members, func(k *coordinator) bool { return k.name+":1" == addr })
	if i < 0 {
		return &peerLink{from: p, to: partition.NodeID(strings.TrimSuffix(addr, ":1"))}
	}

	to := w.c.members[i]
	l := &link{
		p: p, to: to, name: p.name + "-" + to.name, handler: o.Handler,
		toClient: make(chan []byte, 1<<10), closed: make(chan struct{}), down: make(chan struct{}),
	}

	client, err := protocol.DecodeHandshake(o.Handshake())
	if err == nil {
		l.client = client.NodeIncarnation()
		l.identity, err = o.Verify(protocol.Handshake{
			Role:            protocol.RoleCoordinator,
			Name:            to.name,
			ClusterVersions: partition.OwnClusterVersions(partition.FirstClusterVersion),
		}.Encode(), nil)
	}
	if err != nil {
		panic(err)
	}

	w.mu.Lock()
	p.links = append(p.links, l)
	if !w.kind.hasStores || w.kind.usesStorage { // the client has drawn the identity
		p.disk.store = l.client.Store
		p.disk.incarnation = l.client.Incarnation
	}
	w.disks[p.id] = p.disk
	w.mu.Unlock()

	go l.run(w.seed.newRand("link", l.name))
	return l
}

// link is the connection of one client to one coordinator. Messages arrive late, but in order. It implements
// transport.Link.
type link struct {
	p        *process
	to       *coordinator
	name     string
	handler  transport.Handler
	client   protocol.NodeIncarnation
	identity any
	toClient chan []byte   // nil means that the connection breaks
	closed   chan struct{} // the client closes it
	closing  sync.Once
	down     chan struct{} // run closes it

	mapsHeld, requestsLost, repliesLost, repliesLate fault

	// coordinators.mu guards the fields below.
	follows  bool
	stamp    partition.Stamp // the client has the map with this stamp
	isBroken bool            // the coordinator has ended the connection, and the client has not reconnected yet
}

// fault is the end of a link's fault, in ns.
type fault struct{ end atomic.Int64 }

// last lets the fault last for at least d.
func (f *fault) last(d time.Duration) { f.end.Store(max(f.end.Load(), time.Now().Add(d).UnixNano())) }

func (f *fault) remaining() time.Duration { return max(0, time.Until(time.Unix(0, f.end.Load()))) }

// cut lets nothing pass in either direction.
func (l *link) cut(d time.Duration) {
	l.mapsHeld.last(d)
	l.requestsLost.last(d)
	l.repliesLost.last(d)
}

func (l *link) run(rng randSource) {
	defer close(l.down)
	c := l.p.w.c
	pause(rng.upTo(3 * time.Millisecond))
	c.mu.Lock()
	c.links = append(c.links, l)
	c.mu.Unlock()

	l.handler.Up(l)
	defer l.handler.Down(l, transport.ErrClosed)
	for {
		var body []byte
		select {
		case <-l.closed:
			return
		case body = <-l.toClient:
		}
		for isHeld := true; isHeld; isHeld = l.mapsHeld.remaining() > 0 {
			select {
			case <-l.closed:
				return
			case <-time.After(l.mapsHeld.remaining() + rng.upTo(3*time.Millisecond)):
			}
		}

		if body != nil {
			l.handler.Message(l, body)
			continue
		}
		l.handler.Down(l, transport.ErrBroken)
		pause(rng.upTo(3 * time.Millisecond))
		c.mu.Lock()
		l.isBroken = false
		c.mu.Unlock()
		l.handler.Up(l)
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

// deliver queues a message to the client, or loses it as a connection does whose buffer is full. The last slot is
// reserved for breakConnection. The caller holds coordinators.mu.
func (l *link) deliver(body []byte) {
	if len(l.toClient) < cap(l.toClient)-1 {
		l.toClient <- body
	}
}

// breakConnection ends the connection at the coordinator. The client notices that only after the messages that are
// still on their way. The caller holds coordinators.mu.
func (l *link) breakConnection() {
	l.follows = false
	if !l.isBroken {
		l.isBroken = true
		l.toClient <- nil
	}
}

// losesRequests reports whether a message of the client would be lost now.
func (l *link) losesRequests() bool {
	c := l.p.w.c
	c.mu.Lock()
	defer c.mu.Unlock()
	return l.isBroken || l.requestsLost.remaining() > 0
}

func (l *link) Send(body []byte) error {
	if l.isClosed() {
		return transport.ErrDown
	}
	if !l.losesRequests() {
		l.p.w.c.message(l, slices.Clone(body))
	}
	return nil
}

func (l *link) Call(body []byte, timeout time.Duration, done func(reply []byte, err error)) {
	m, err := protocol.Decode(body)
	if err == nil {
		m, err = protocol.Decode(m.(protocol.TimedRequest).Request)
	}
	if err != nil {
		panic(err)
	}

	w := l.p.w
	kind := fmt.Sprintf("%T", m)
	rng := w.seed.newRand(kind, l.name)
	w.trace.add("%s sends %s", l.name, kind)

	timer := time.AfterFunc(timeout+rng.upTo(time.Millisecond), func() { done(nil, transport.ErrTimeout) })
	go func() {
		pause(rng.upTo(5 * time.Millisecond))
		if l.isClosed() || l.losesRequests() {
			return
		}

		reply := w.c.request(rng, l, m)
		pause(rng.upTo(5 * time.Millisecond))
		if l.repliesLate.remaining() > 0 {
			pause(rng.upTo(timeout))
		}

		if rng.oneIn(30) || w.c.losesReplies.Load() || l.repliesLost.remaining() > 0 || !timer.Stop() {
			return
		}
		done(protocol.Encode(reply), nil)
		w.checkLeases(w.c.currentMap())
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

func (l *link) Identity() any      { return l.identity }
func (l *link) RemoteAddr() string { return l.to.name + ":1" }
func (*link) Connected() bool      { return true }
func (*link) Err() error           { return nil }
func (*link) RetryNow()            {}
