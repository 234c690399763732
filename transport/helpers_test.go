package transport

import (
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// recorder is a Handler that records all events. It echoes requests unless onRequest is
// set.
type recorder struct {
	mu        sync.Mutex
	events    []string // "up", "down", and "m:" followed by the body of a message
	conn      Conn     // the connection of the last Up
	downs     []error
	changed   chan struct{}
	onMessage func(c Conn, body []byte)
	onRequest func(c Conn, body []byte, reply func([]byte))
}

func newRecorder() *recorder { return &recorder{changed: make(chan struct{}, 1)} }

func (r *recorder) record(change func()) {
	r.mu.Lock()
	change()
	r.mu.Unlock()
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

func (r *recorder) Up(c Conn) {
	r.record(func() {
		r.conn = c
		r.events = append(r.events, "up")
	})
}

func (r *recorder) Down(_ Conn, err error) {
	r.record(func() {
		r.downs = append(r.downs, err)
		r.events = append(r.events, "down")
	})
}

func (r *recorder) Message(c Conn, body []byte) {
	if r.onMessage != nil {
		r.onMessage(c, body)
		return
	}
	text := "m:" + string(body)
	r.record(func() { r.events = append(r.events, text) })
}

func (r *recorder) Request(c Conn, body []byte, reply func([]byte)) {
	if r.onRequest != nil {
		r.onRequest(c, body, reply)
		return
	}
	reply(body)
}

// wait waits until the condition holds. It calls the condition with mu held.
func (r *recorder) wait(t testing.TB, what string, condition func() bool) {
	t.Helper()
	deadline := time.After(time.Minute)
	for {
		r.mu.Lock()
		ok := condition()
		events := append([]string(nil), r.events[max(0, len(r.events)-10):]...)
		r.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-r.changed:
		case <-deadline:
			t.Fatalf("timed out waiting for %s; last events: %q", what, events)
		}
	}
}

func (r *recorder) waitUps(t testing.TB, n int) {
	t.Helper()
	r.wait(t, "connection", func() bool { return count(r.events, "up") >= n })
}

func (r *recorder) waitDowns(t testing.TB, n int) {
	t.Helper()
	r.wait(t, "closed connection", func() bool { return len(r.downs) >= n })
}

// eventList returns a copy of the events.
func (r *recorder) eventList() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]string(nil), r.events...)
}

func (r *recorder) lastConn() Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.conn
}

// firstDown waits for the first Down and returns its error.
func (r *recorder) firstDown(t testing.TB) error {
	t.Helper()
	r.waitDowns(t, 1)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.downs[0]
}

func count(list []string, what string) (n int) {
	for _, s := range list {
		if s == what {
			n++
		}
	}
	return n
}

// networks are the networks that the behavior tests run on.
var networks = []struct {
	name string
	make func() (server, client Network, addr string)
}{
	{"tcp", func() (Network, Network, string) { return TCP(), TCP(), "127.0.0.1:0" }},
	{"memory", func() (Network, Network, string) {
		m := memnet.New()
		return New(m.Host("server")), New(m.Host("client")), "server:0"
	}},
}

// forEachNetwork runs a test on every network.
func forEachNetwork(t *testing.T, test func(t *testing.T, p *connPair)) {
	t.Helper()
	for _, n := range networks {
		t.Run(n.name, func(t *testing.T) {
			t.Parallel()
			p := &connPair{t: t, serverSide: newRecorder(), clientSide: newRecorder()}
			p.server, p.client, p.addr = n.make()
			test(t, p)
		})
	}
}

// connPair is a listener and a link to it.
type connPair struct {
	t                      testing.TB
	server, client         Network
	addr                   string
	listener               Listener
	link                   Link
	serverSide, clientSide *recorder
}

func (p *connPair) listen(o Options) {
	p.t.Helper()
	if o.Handler == nil {
		o.Handler = p.serverSide
	}
	l, err := p.server.Listen(p.addr, o)
	if err != nil {
		p.t.Fatal(err)
	}
	p.listener = l
	p.addr = l.Addr()
	p.t.Cleanup(func() { _ = l.Close() })
}

func (p *connPair) dial(o Options) {
	p.t.Helper()
	if o.Handler == nil {
		o.Handler = p.clientSide
	}
	p.link = p.client.Dial(p.addr, o)
	p.t.Cleanup(func() { _ = p.link.Close() })
}

// connect calls listen and dial, and waits for the connection.
func (p *connPair) connect(server, client Options) {
	p.t.Helper()
	p.listen(server)
	p.dial(client)
	p.clientSide.waitUps(p.t, 1)
	p.serverSide.waitUps(p.t, 1)
}

// callAndWait makes a call and waits for its result.
func callAndWait(c Conn, body string, timeout time.Duration) (string, error) {
	type result struct {
		reply string
		err   error
	}
	done := make(chan result, 2)
	c.Call([]byte(body), timeout, func(reply []byte, err error) { done <- result{string(reply), err} })
	r := <-done
	return r.reply, r.err
}
