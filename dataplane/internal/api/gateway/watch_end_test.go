package gateway

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// wantEnd checks the last event of a stream. It then waits until the node has released what the stream held, because
// the client sees the end first, and its next request could find the connection limit still reached.
func (s *testStream) wantEnd(reason string, minRetry, maxRetry float64, id string) {
	s.t.Helper()
	e := s.want("end").Events[0]
	if e.Reason != reason {
		s.t.Errorf("end: got reason %q, want %q", e.Reason, reason)
	}
	if e.Detail == "" {
		s.t.Error("end: got no detail, want one")
	}
	if e.RetryAfter < minRetry || e.RetryAfter > maxRetry {
		s.t.Errorf("end: got a retry after %v s, want %v to %v s", e.RetryAfter, minRetry, maxRetry)
	}

	if s.retry == "" {
		s.t.Error("the stream had no retry field, want one")
	}
	if s.lastID != id {
		s.t.Errorf("got the last ID %q, want %q", s.lastID, id)
	}

	if rest, err := s.in.ReadString(0); rest != "" {
		s.t.Errorf("after the end: got %q, %v, want nothing", rest, err)
	}
	synctest.Wait()
}

// openWatches returns the number of open watches.
func (g *Gateway) openWatches() int {
	g.watches.mu.Lock()
	defer g.watches.mu.Unlock()
	return len(g.watches.open)
}

func TestShutdownEndsWatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := serve(t, newFakeBackend("n2"), Limits{})
		n.do("PUT", "/v1/kv/a", "v").want(t, 201, "")
		s := n.watch(t, "GET", "/v1/watch?key=a", "")
		cursor := s.want("synced").Cursor
		waiting := inBackground(t, func() response { return n.do("GET", "/v1/kv/a?wait=50s", "", "If-None-Match", "*") })
		waittest.Within(t, soon, "both wait", func() bool { return n.gateway.openWatches() == 2 })
		shutDown := make(chan error)
		go func() { shutDown <- n.gateway.Shutdown(t.Context()) }()
		s.wantEnd("leaving", 0.5, 5, cursor)
		waiting().want(t, 304, "")
		if err := <-shutDown; err != nil {
			t.Error(err)
		}
	})
}

// A browser gives up after any status other than 200. So it gets a stream that ends at once, and with it
// the ID that it needs for the next attempt.
func TestRejectedWatchKeepsID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		n := serve(t, f, Limits{MaxConnections: 2, DefaultTimeout: 50 * time.Millisecond})
		first := n.watch(t, "GET", "/v1/watch?key=a", "")
		cursor := first.want("synced").Cursor
		n.watch(t, "GET", "/v1/watch?key=a", "", "Last-Event-ID", cursor).wantEnd("too-many-watchers", 2, 10, cursor)
		n.watch(t, "GET", "/v1/watch?key=a", "").wantEnd("too-many-watchers", 2, 10, "")
		n.do("GET", "/v1/kv/a?wait=1s", "").want(t, 429, "too-many-watchers")
		synctest.Wait() // until the node has closed this connection too
		f.setMap(nil)
		n.watch(t, "GET", "/v1/watch?key=a", "", "Last-Event-ID", cursor).wantEnd("unavailable", 2, 10, cursor)
		n.watch(t, "GET", "/v1/watch?key=a", "", "Last-Event-ID", resyncPosition).wantEnd("unavailable", 2, 10, resyncPosition)
	})
}

// A client that has gone does not keep its watch until the next message.
func TestDisconnectEndsWatch(t *testing.T) {
	t.Parallel()
	f := newFakeBackend("n2")
	f.overTCP = true
	n := serve(t, f, Limits{})

	for range 3 {
		s := n.watch(t, "GET", "/v1/watch?prefix=", "")
		s.want("synced")
		s.response.Body.Close()
		waittest.Within(t, soon, "the watch ends", func() bool { return n.gateway.openWatches() == 0 })
	}

	if r := n.do("GET", "/metrics", ""); !r.hasLine("holdfast_gateway_watches 0") ||
		!r.hasLine(`holdfast_gateway_requests_total{method="watch",outcome="ok"} 3`) {
		t.Errorf("got %s, want 3 ended watches", r.body)
	}
}

// slowWriter is the response of a client that reads nothing while it is blocked.
type slowWriter struct {
	*httptest.ResponseRecorder
	mu       sync.Mutex
	blocked  bool
	deadline *time.Timer
	expired  chan struct{}
}

func (w *slowWriter) SetWriteDeadline(t time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.deadline != nil {
		w.deadline.Stop()
	}
	w.deadline = nil
	if !t.IsZero() {
		expired := w.expired
		w.deadline = time.AfterFunc(time.Until(t), func() { close(expired) })
	}
	return nil
}

func (w *slowWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	blocked := w.blocked
	expired := w.expired
	w.mu.Unlock()
	if blocked {
		<-expired
		return 0, os.ErrDeadlineExceeded
	}
	return w.ResponseRecorder.Write(b)
}

func (w *slowWriter) WriteString(s string) (int, error) { return w.Write([]byte(s)) }

func (w *slowWriter) block() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.blocked = true
}

// bubbleWatch is a watch without a connection, for tests with synctest.
type bubbleWatch struct {
	*slowWriter
	done chan struct{}
	end  context.CancelFunc
}

func startWatch(t *testing.T, g *Gateway, query string, cursor ...string) *bubbleWatch {
	ctx, cancel := context.WithCancel(t.Context())
	w := &bubbleWatch{&slowWriter{ResponseRecorder: httptest.NewRecorder(), expired: make(chan struct{})}, make(chan struct{}), cancel}
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/v1/watch"+query, nil)
	if len(cursor) > 0 {
		r.Header[headerLastEventID] = cursor
	}
	go func() {
		defer close(w.done)
		g.serveDirectly(w.slowWriter, r)
	}()
	return w
}

func (w *bubbleWatch) hasEnded() bool {
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

func newBubbleGateway(t *testing.T, f *fakeBackend, limits Limits) *Gateway {
	t.Helper()
	g, err := newGateway(testOptions{Backend: f, Limits: limits})
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// Before the initial contents are complete, the client hears from the node every 10 s too.
func TestQuietWatchSendsBookmarks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		f.watches.onPage = func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		w := startWatch(t, newBubbleGateway(t, f, Limits{}), "?prefix=&initial=true")
		advance(35 * time.Second)
		w.end()
		<-w.done
		if got := strings.Count(w.Body.String(), `data: {"events":[{"type":"bookmark"}]}`); got != 3 {
			t.Errorf("got %d bookmarks in 35 s, want 3: %s", got, w.Body)
		}
	})
}

func TestClientThatTakesNoMessageIsDisconnected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newBubbleGateway(t, newFakeBackend("n2"), Limits{})
		w := startWatch(t, g, "?prefix=")
		advance(time.Second)
		w.block()
		advance(messageTimeout + bookmarkInterval - 2*time.Second)
		if w.hasEnded() {
			t.Error("the watch has ended before the client had its time")
		}
		advance(2 * time.Second)
		if !w.hasEnded() {
			t.Error("the watch continues, although the client takes nothing")
		}
	})
}

// The end of a watch does not wait for a client that reads nothing.
func TestEndDoesNotWaitForClient(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newBubbleGateway(t, newFakeBackend("n2"), Limits{})
		w := startWatch(t, g, "?prefix=")
		advance(time.Second)
		w.block()
		advance(bookmarkInterval)
		g.watches.shutDown(endLeaving)
		advance(endTimeout + time.Millisecond)
		if !w.hasEnded() {
			t.Error("the watch continues, although the node has ended it")
		}
	})
}

// A read of initial contents ends if its client is slow while others wait, but not if the cluster is slow.
func TestInitialReadsAreLimited(t *testing.T) {
	t.Parallel()
	for clientIsSlow, want := range map[bool]string{true: `"type":"synced"`, false: `"reason":"overloaded"`} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBackend("n2")
			f.values["a"] = fakeValue{value: []byte("v"), sequence: 1}
			var hasBegun atomic.Bool
			first := make(chan func(context.Context))
			f.watches.onPage = func(ctx context.Context) error {
				if !hasBegun.Swap(true) {
					(<-first)(ctx)
				}
				return ctx.Err()
			}
			g := newBubbleGateway(t, f, Limits{MaxInitialReads: 1})

			a := startWatch(t, g, "?prefix=&initial=true")
			first <- func(ctx context.Context) {
				if clientIsSlow {
					a.block()
				} else {
					<-ctx.Done()
				}
			}

			b := startWatch(t, g, "?prefix=&initial=true")
			advance(3 * time.Second)
			b.end()
			<-b.done
			if !strings.Contains(b.Body.String(), want) {
				t.Errorf("client is slow: %t: the next watch got %s, want %s", clientIsSlow, b.Body, want)
			}

			a.end()
			<-a.done
		})
	}
}

// Watches that have missed many changes wait for each other, and then come back later. Those that have
// missed little continue at once.
func TestReadsOfMissedChangesAreLimited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		g := newBubbleGateway(t, f, Limits{MaxInitialReads: 1})
		const changes = 6
		for i := range changes {
			op := replica.Operation{Action: replica.Put, Key: []byte("a"), Write: replica.Write{Value: make([]byte, 900<<10)}}
			f.watches.add(uint64(i)+1, &op, true)
		}

		cursor := func(sequence uint64) string {
			p := watch.Offsets{List: make([]watch.Offset, fakePartitions)}
			for i := range p.List {
				p.List[i] = watch.Offset{Lineage: lineage, Sequence: sequence}
			}
			return p.Cursor()
		}

		// The first watch stalls while it reads the changes that it has missed.
		var messages atomic.Int32
		release := make(chan struct{})
		f.watches.onSend = func(*watch.Content) {
			if messages.Add(1) == 4 { // the bookmark and two changes were sent
				<-release
			}
		}

		first := startWatch(t, g, "?prefix=", cursor(0))
		advance(time.Second)
		second := startWatch(t, g, "?prefix=", cursor(0))
		third := startWatch(t, g, "?prefix=", cursor(changes-1))
		advance(3 * time.Second)
		close(release)
		advance(time.Second)
		for _, w := range []*bubbleWatch{first, second, third} {
			w.end()
			<-w.done
		}

		for i, test := range []struct {
			*bubbleWatch
			changes  int
			rejected bool
		}{{first, changes, false}, {second, 1, true}, {third, 1, false}} {
			body := test.Body.String()
			if n := strings.Count(body, `"type":"put"`); n != test.changes || strings.Contains(body, `"reason":"overloaded"`) != test.rejected {
				t.Errorf("watch %d: got %d changes, rejected: %t, want %d, %t", i+1, n, !test.rejected, test.changes, test.rejected)
			}
		}
	})
}

// Clients that have stopped reading keep no memory of their own: each may have stopped at another large message.
func TestDroppedMessageIsTakenFromStalledClient(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBackend("n2")
		g := newBubbleGateway(t, f, Limits{})
		w := startWatch(t, g, "?prefix=&values=true")
		advance(time.Second)
		w.block()

		const size, limit = 250 << 10, 1 << 20
		for i := range limit/size + 2 {
			if w.hasEnded() && i*size <= limit {
				t.Fatalf("the watch has ended after %d messages, before the node had to drop one", i)
			}
			put := replica.Operation{Action: replica.Put, Key: []byte("a"), Write: replica.Write{Value: make([]byte, size)}}
			f.watches.add(uint64(i)+1, &put, true)
			advance(time.Second)
		}

		if !w.hasEnded() {
			t.Error("the client still has a message that the node has dropped")
			w.end()
		}
		<-w.done
	})
}
