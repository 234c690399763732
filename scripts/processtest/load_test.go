package processtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// load writes increasing numbers to keys, and reads each number back. One goroutine uses
// each key. Each request is sent once, to one server.
type load struct {
	choose    func(i int) *cluster.Member // the server for a request; nil: none is ready
	transport *http.Transport
	// certificates are those of the last server, if it has any.
	certificates atomic.Pointer[certs.Store]
	stopping     context.Context
	cancel       context.CancelFunc
	running      sync.WaitGroup

	mu       sync.Mutex
	lowest   map[string]int          // last acknowledged number of each key
	highest  map[string]int          // last number that was sent
	writes   int                     // acknowledged writes
	longest  time.Duration           // longest time between two acknowledged writes of a key
	slowest  string                  // that key
	failures []error                 // errors of requests
	open     map[*cluster.Member]int // requests under way
}

// startLoad starts a load. It is stopped with the test.
func startLoad(t *testing.T, keys []string, choose func(i int) *cluster.Member) *load {
	ctx, cancel := context.WithCancel(t.Context())
	transport := &http.Transport{
		// All writers can wait at one node. A smaller pool would spend the machine's time on TLS handshakes.
		MaxIdleConnsPerHost: max(len(keys), 64),
		// The pool also gets connections that have carried no request, which a server closes after 10 s.
		IdleConnTimeout: 5 * time.Second,
	}
	l := &load{
		choose: choose, transport: transport, stopping: ctx, cancel: cancel,
		lowest: map[string]int{}, highest: map[string]int{}, open: map[*cluster.Member]int{},
	}
	l.transport.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		return l.certificates.Load().DialHTTP(ctx, network, address)
	}

	for _, key := range keys {
		l.highest[key] = 0 // so waitForEveryKey knows it before its first write
	}
	for i, key := range keys {
		l.running.Go(func() { l.use(i, key) })
	}
	t.Cleanup(l.stop)
	return l
}

// keys returns n keys with a prefix.
func keys(prefix string, n int) []string {
	out := make([]string, n)
	for i := range out {
		out[i] = fmt.Sprintf("%s-%d", prefix, i)
	}
	return out
}

// inTurn chooses each node in turn.
func inTurn(nodes ...*cluster.Member) func(i int) *cluster.Member {
	return func(i int) *cluster.Member { return nodes[i%len(nodes)] }
}

// inTurnBut chooses each node in turn, but not the one that down holds.
func inTurnBut(down *atomic.Pointer[cluster.Member], nodes ...*cluster.Member) func(i int) *cluster.Member {
	return func(i int) *cluster.Member {
		if nodes[i%len(nodes)] == down.Load() {
			i++
		}
		return nodes[i%len(nodes)]
	}
}

func (l *load) use(number int, key string) {
	last := time.Now()
	for value := 1; l.stopping.Err() == nil; value++ {
		l.mu.Lock()
		l.highest[key] = value
		l.mu.Unlock()
		want := strconv.Itoa(value)
		if _, err := l.send(number+value, http.MethodPut, key, want); err != nil {
			wait.Sleep(l.stopping, 10*time.Millisecond)
			continue
		}

		l.mu.Lock()
		l.lowest[key] = value
		l.writes++
		if gap := runningSince(last); gap > l.longest {
			l.longest = gap
			l.slowest = key
		}
		l.mu.Unlock()
		last = time.Now()

		if got, err := l.send(number+value+1, http.MethodGet, key, ""); err == nil && got != want {
			l.fail(fmt.Errorf("get %s: got %s, want %s", key, got, want))
		}
	}
}

func (l *load) fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failures = append(l.failures, err)
}

// send sends a request, and records a failure.
func (l *load) send(i int, method, key, value string) (string, error) {
	l.mu.Lock()
	m := l.choose(i)
	l.open[m]++
	l.mu.Unlock()
	body := ""
	err := errors.New("no node is ready")
	if m != nil {
		body, err = l.sendOnce(m, method, key, value)
	}
	l.mu.Lock()
	l.open[m]--
	l.mu.Unlock()
	if err != nil {
		l.fail(err)
	}
	return body, err
}

// sendOnce returns the body of a successful response. net/http retries some requests by
// itself when a connection is closed; that is an error here.
func (l *load) sendOnce(m *cluster.Member, method, key, value string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(l.stopping), 12*time.Second) // the server's timeout is 10 s
	defer cancel()
	var attempts atomic.Int32
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { attempts.Add(1) }})
	l.certificates.Store(m.Client)
	request, err := http.NewRequestWithContext(ctx, method, m.URL()+"/v1/kv/"+key, strings.NewReader(value))
	if err != nil {
		return "", err
	}

	response, err := l.transport.RoundTrip(request)
	if err != nil {
		return "", fmt.Errorf("%s %s at %s: %w", method, key, m.Name, err)
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
	case response.StatusCode/100 != 2:
		err = fmt.Errorf("%s %s", response.Status, body)
	case attempts.Load() > 1:
		err = fmt.Errorf("net/http sent it %d times", attempts.Load())
	}
	if err != nil {
		return "", fmt.Errorf("%s %s at %s: %w", method, key, m.Name, err)
	}
	return string(body), nil
}

// waitForWrites waits for n more acknowledged writes.
func (l *load) waitForWrites(t *testing.T, n int) {
	t.Helper()
	count := func() int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.writes
	}
	before := count()
	waitUntil(t, 30*time.Second, fmt.Sprintf("%d writes are acknowledged", n), func() error {
		if got := count() - before; got < n {
			return fmt.Errorf("%d writes", got)
		}
		return nil
	})
}

// waitForEveryKey waits until each key has taken another write.
func (l *load) waitForEveryKey(t *testing.T) {
	t.Helper()
	l.mu.Lock()
	before := maps.Clone(l.highest)
	l.mu.Unlock()
	waitUntil(t, time.Minute, "every key takes a write", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for key, value := range before {
			if l.lowest[key] <= value {
				return fmt.Errorf("%s has taken none", key)
			}
		}
		return nil
	})
}

// waitUntilUnused waits until no request is under way at a node. A request at a node that
// is killed may fail.
func (l *load) waitUntilUnused(t *testing.T, m *cluster.Member) {
	t.Helper()
	waitUntil(t, 20*time.Second, "no request is under way at "+m.Name, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if n := l.open[m]; n > 0 {
			return fmt.Errorf("%d requests", n)
		}
		return nil
	})
}

// resetLongest returns the longest time between two writes of a key, and measures again.
func (l *load) resetLongest() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	longest := l.longest
	l.longest = 0
	return longest.Round(time.Millisecond)
}

// stop stops the load. Requests under way are finished.
func (l *load) stop() {
	l.cancel()
	l.running.Wait()
	l.transport.CloseIdleConnections()
}

// finish stops the load. It fails the test if a request failed, if a key took no write for
// the limit, or if data is lost. 0 is no limit.
func (l *load) finish(t *testing.T, limit time.Duration, nodes ...*cluster.Member) {
	t.Helper()
	l.stop()
	for i, err := range l.failures {
		if i == 10 {
			t.Errorf("and %d more failures", len(l.failures)-i)
			break
		}
		t.Errorf("a request at a live node failed: %v", err)
	}
	if limit > 0 && l.longest >= limit {
		t.Errorf("%s took no write for %v, want less than %v", l.slowest, l.longest, limit)
	}
	t.Logf("%d writes; the longest time between two writes of a key was %v", l.writes, l.longest.Round(time.Millisecond))
	l.verify(t, nodes...)
}

// verify reads all keys after stop, from these nodes. Each must have its last acknowledged
// number, or one that was sent later.
func (l *load) verify(t *testing.T, nodes ...*cluster.Member) {
	t.Helper()
	if l.writes == 0 {
		t.Fatal("no write was acknowledged")
	}

	for i, key := range slices.Sorted(maps.Keys(l.highest)) {
		m := nodes[i%len(nodes)]
		v, err := newClient(t, client.Config{}, m).Get(t.Context(), key)
		if errors.Is(err, client.ErrNotFound) && l.lowest[key] == 0 {
			continue
		}
		if err != nil {
			t.Errorf("get %s at %s: %v, want %d", key, m.Name, err, l.lowest[key])
			continue
		}
		if n, err := strconv.Atoi(string(v.Data)); err != nil || n < l.lowest[key] || n > l.highest[key] {
			t.Errorf("get %s at %s: got %q, want %d to %d", key, m.Name, v.Data, l.lowest[key], l.highest[key])
		}
	}
}
