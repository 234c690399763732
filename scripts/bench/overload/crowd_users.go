package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	proxyAddress = "127.0.2.1"
	// silenceTimeout is the time without a message after which holdfast.js gives up on a stream.
	silenceTimeout = 25 * time.Second
	// receiveWindow is small, so that the node soon notices a reader that stalls.
	receiveWindow = 32 << 10
)

// way describes how users reach the node.
type way struct {
	users              int // the default, which nearly fills a node of 8 GiB
	usersPerConnection int
	isProxied, isHTTP2 bool
}

var ways = map[string]way{
	"proxy-http1": {users: 6000, usersPerConnection: 1, isProxied: true},
	"proxy-http2": {users: 6000, usersPerConnection: 200, isProxied: true, isHTTP2: true},
	"direct":      {users: 3000, usersPerConnection: 1, isHTTP2: true},
}

// connection belongs to a browser or a proxy, which opens it again after it has broken.
type connection struct {
	transport *http.Transport
	addr      string

	mu   sync.Mutex // users wait for the one who dials
	conn *http.ClientConn
}

func (w way) newConnection(t *target, source net.IP) *connection {
	config := t.tlsConfig()
	if w.isProxied {
		source = net.ParseIP(proxyAddress)
	} else {
		config.CurvePreferences = nil // browsers offer ML-KEM, which costs the node more
	}

	return &connection{addr: t.node(0).HTTP, transport: &http.Transport{
		TLSClientConfig: config, ForceAttemptHTTP2: w.isHTTP2,
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: receiveWindow},
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := dialFrom(ctx, addr, &net.TCPAddr{IP: source})
			if err != nil || w.isHTTP2 {
				return conn, err
			}
			return conn, conn.(*net.TCPConn).SetReadBuffer(receiveWindow / 2) // the kernel doubles it
		},
	}}
}

func (c *connection) open(ctx context.Context) (_ *http.ClientConn, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn == nil || c.conn.Err() != nil {
		c.conn, err = c.transport.NewClientConn(ctx, "https", c.addr)
	}
	return c.conn, err
}

func (c *connection) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn != nil {
		_ = c.conn.Close() // it may be broken already
	}
}

// user keeps one watch open, and retries as holdfast.js does.
type user struct {
	crowd      *crowd
	connection *connection
	address    net.IP
	token      string
	feed       *feed
	stalls     bool // the user stops reading while crowd.stall is closed

	cursor   string
	sequence sequence
	retries  int           // since the last cursor
	version  atomic.Int64  // the newest version that the user has, or 0 without a stream
	progress chan struct{} // it signals a change of version
}

func (u *user) isCurrent() bool { return u.version.Load() >= u.feed.version.Load() }

func (u *user) isStalling() bool { return u.stalls && u.crowd.stall.opened.Load() != nil }

// run watches until ctx is done.
func (u *user) run(ctx context.Context) {
	for {
		reason, delay := u.watch(ctx)
		u.version.Store(0)
		u.crowd.recordEnd(u, reason)

		if !wait.Sleep(ctx, delay) {
			return
		}
		u.crowd.entrance.pass(ctx)
	}
}

// backoff returns 100 to 500 ms for the first two retries. The range then doubles, up to 5 s.
func (u *user) backoff() time.Duration {
	u.retries++
	longest := min(500*time.Millisecond<<min(max(u.retries-2, 0), 4), 5*time.Second)
	return longest/5 + rand.N(longest*4/5)
}

// watch reads one stream. It returns why the stream has ended, and the delay before the next one.
func (u *user) watch(ctx context.Context) (reason string, delay time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(silenceTimeout, cancel)
	defer silence.Stop()

	response, err := u.send(ctx)
	if err != nil {
		return "no response", u.backoff()
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		_, _ = io.Copy(io.Discard, response.Body) // the next attempt can then use the connection
		return response.Status, parseSeconds(response.Header.Get("Retry-After")) + u.backoff()
	}

	u.sequence.resume()
	for in := bufio.NewReaderSize(response.Body, 2<<10); ; {
		silence.Reset(silenceTimeout)
		message, err := in.ReadBytes('\n')
		if err != nil && ctx.Err() != nil {
			return "silent", u.backoff()
		} else if err != nil {
			return "closed", u.backoff()
		}

		if u.stalls {
			silence.Stop()
			u.crowd.stall.pass(ctx)
		}
		if err := u.receive(message); err != nil {
			u.crowd.recordViolation(fmt.Errorf("user at %s: %w", u.address, err))
		}
		if _, end, found := bytes.Cut(message, []byte(eventStart+`end"`)); found {
			return between(end, `"reason":"`, `"`), parseSeconds(between(end, `"retry_after":`, `,}`))
		}
	}
}

func (u *user) send(ctx context.Context) (*http.Response, error) {
	body := fmt.Sprintf(`{"prefix":%q,"initial":true,"values":true,"cursor":%q}`, u.feed.prefix, u.cursor)
	const address = "https://localhost/v1/watch"
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+u.token)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept", "application/x-ndjson")
	if u.crowd.way.isProxied {
		request.Header.Set("X-Forwarded-For", u.address.String())
	}

	conn, err := u.connection.open(ctx)
	if err != nil {
		return nil, err
	}
	return conn.RoundTrip(request)
}

const eventStart = `{"type":"`

// receive checks the events of a message, and keeps its cursor. It searches the text, because decoding the JSON
// would take the CPU time that the node needs.
func (u *user) receive(message []byte) (errs error) {
	for event := range bytes.SplitSeq(message, []byte(eventStart)) {
		switch kind, _, _ := bytes.Cut(event, []byte(`"`)); string(kind) {
		case "resync":
			u.cursor = ""
			u.sequence.startOver()
			u.crowd.recordEnd(u, "resync")
		case "item", "put":
			number, written, _ := strings.Cut(between(event, `"value":"`, " "), "@")
			version, _ := strconv.ParseInt(number, 10, 64) // the sequence rejects 0
			if string(kind) == "put" && version > u.sequence.newest {
				nanoseconds, _ := strconv.ParseInt(written, 10, 64)
				u.crowd.recordDelay(u, time.Since(u.crowd.began)-time.Duration(nanoseconds))
			}
			errs = errors.Join(errs, u.sequence.add(version, string(kind) == "item"))
		}
	}

	if cursor := between(message, `"cursor":"`, `"`); cursor != "" {
		u.cursor = cursor
		u.sequence.atCursor = u.sequence.last
		u.retries = 0
	}
	if u.cursor != "" {
		u.version.Store(u.sequence.last)
		select {
		case u.progress <- struct{}{}:
		default:
		}
	}
	return errs
}

// between returns the text from the end of start to the first of the characters in ends.
func between(text []byte, start, ends string) string {
	_, text, _ = bytes.Cut(text, []byte(start))
	return string(text[:max(0, bytes.IndexAny(text, ends))])
}

func parseSeconds(text string) time.Duration {
	d, _ := time.ParseDuration(text + "s") // no delay if there is no number
	return d
}

// sequence checks that a user receives the versions of a key one by one. Only a new stream may repeat versions,
// namely those after its cursor, and only initial contents may skip some.
type sequence struct {
	last     int64 // the version before the next change, or 0 if the initial contents come first
	atCursor int64 // the value of last at the last cursor
	newest   int64
}

func (s *sequence) resume()    { s.last = s.atCursor }
func (s *sequence) startOver() { *s = sequence{newest: s.newest} }

func (s *sequence) add(version int64, isInitial bool) (err error) {
	switch {
	case isInitial && s.last != 0:
		err = errors.New("initial contents without a resync")
	case isInitial && version < max(s.newest, 1):
		err = fmt.Errorf("initial contents with version %d after version %d", version, s.newest)
	case !isInitial && version != s.last+1:
		err = fmt.Errorf("version %d follows version %d", version, s.last)
	}
	s.last = version
	s.newest = max(s.newest, version)
	return err
}

// gate holds users back while it is closed. The zero value is open.
type gate struct{ opened atomic.Pointer[chan struct{}] }

func (g *gate) close() { g.opened.Store(new(make(chan struct{}))) }
func (g *gate) open()  { close(*g.opened.Swap(nil)) }

func (g *gate) pass(ctx context.Context) {
	if opened := g.opened.Load(); opened != nil {
		select {
		case <-*opened:
		case <-ctx.Done():
		}
	}
}
