package httpguard

import (
	"net/http"
	"slices"
	"sync"
	"time"
)

// All sizes are in bytes.
const (
	// newStreamMemory is the memory of a stream, apart from its header, until its handler obtains a slot.
	newStreamMemory = 8 << 10
	// unsentResponseMemory is the memory of a stream after its handler has returned: stacks and a buffer.
	unsentResponseMemory = 24 << 10
	// fieldMemory is the overhead of a header field beyond its text.
	fieldMemory = 100
	// streamQuantum is the memory of the streams that a connection may open in one turn, which is that of about 14
	// ordinary requests. readQuantum alone would allow hundreds, because a compressed header can take a few bytes.
	streamQuantum = 128 << 10

	// handlerWait is how long a connection waits for its handlers to catch up, before it reads the next request.
	handlerWait = 100 * time.Millisecond
)

// streamLimit bounds the memory of HTTP/2 streams that hold no slot of the connection limit. That is the case before
// Admit, and again between the end of the handler and the last byte of the response. A client can keep 250 streams
// per connection in these states. When the limit is exceeded, the connection that holds the most memory is closed.
// Connections that have not authenticated are closed before all others.
type streamLimit struct {
	limit int // in bytes

	mu       sync.Mutex                  // also guards the fields of the accounts
	bytes    int                         // the sum over all accounts
	accounts map[*streamAccount]struct{} // the connections that are open
}

func newStreamLimit(maxConns int) *streamLimit {
	limit := max(maxConns, 2*MaxConcurrentStreams) * unsentResponseMemory
	return &streamLimit{limit: limit, accounts: map[*streamAccount]struct{}{}}
}

// remove stops counting an account. The caller holds mu.
func (l *streamLimit) remove(a *streamAccount) {
	l.bytes -= a.bytes
	a.bytes = 0
	delete(l.accounts, a)
}

// worstAccount returns the account whose connection should be closed first. The caller holds mu.
func (l *streamLimit) worstAccount() (worst *streamAccount) {
	highestRank := 0
	for a := range l.accounts {
		rank := a.bytes
		if rank > 0 && !a.conn.isAuthenticated.Load() {
			rank += l.bytes // rank it above every authenticated connection
		}
		if rank > highestRank {
			worst = a
			highestRank = rank
		}
	}
	return worst
}

// streamAccount records how much memory the streams of one connection have charged to a streamLimit.
type streamAccount struct {
	shared   *streamLimit
	conn     *limitedConn
	progress chan struct{} // receives a token when a stream leaves pending
	opened   int           // the memory of the streams opened in this turn; only the reading goroutine uses this field

	// shared.mu guards the fields below.
	bytes int // the sum of all charges
	// pending holds the sizes of the streams before Admit, in ascending order. net/http responds to a malformed request
	// without a handler, so such a stream stays here until the connection closes.
	pending []int
}

func (l *streamLimit) newAccount(conn *limitedConn) *streamAccount {
	a := &streamAccount{shared: l, conn: conn, progress: make(chan struct{}, 1)}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.accounts[a] = struct{}{}
	return a
}

// open charges a new stream whose header takes this many bytes. It returns false if the connection has been closed.
func (a *streamAccount) open(headerBytes int) bool {
	size := newStreamMemory + headerBytes
	if a.opened >= streamQuantum {
		a.conn.pace()
		a.opened = 0
	}
	a.opened += size

	l := a.shared
	l.mu.Lock()
	outrunsHandlers := len(a.pending) > 0 && l.bytes > l.limit/2
	at, _ := slices.BinarySearch(a.pending, size)
	a.pending = slices.Insert(a.pending, at, size)
	l.mu.Unlock()

	// Give the handlers time to catch up, so that a burst from an ordinary client does not reach the limit.
	if outrunsHandlers {
		select {
		case <-a.progress:
		case <-time.After(handlerWait):
		}
	}
	return a.charge(size)
}

// releasePending releases what open has charged for one stream. A handler cannot tell which of the pending streams it
// serves, so the smallest charge is released, which never underestimates the remaining ones.
func (a *streamAccount) releasePending() {
	size := 0
	a.shared.mu.Lock()
	if len(a.pending) > 0 {
		size = a.pending[0]
		a.pending = slices.Delete(a.pending, 0, 1)
	}
	a.shared.mu.Unlock()

	a.charge(-size)
	select {
	case a.progress <- struct{}{}:
	default:
	}
}

// chargeUntilSent charges a response until its stream is closed. Call it at the end of the handler.
func (a *streamAccount) chargeUntilSent(w http.ResponseWriter, r *http.Request) {
	notifier, ok := w.(http.CloseNotifier) //nolint:staticcheck // the request's context ends before its stream does
	if !ok {
		return
	}
	size := unsentResponseMemory + headerMemory(r)
	if !a.charge(size) {
		return // the connection is closed
	}

	closed := notifier.CloseNotify()
	go func() {
		<-closed
		a.charge(-size)
	}()
}

// charge adds bytes, which may be negative, to the account, and closes connections until the total is within the
// limit. It reports whether the account's own connection is still open.
func (a *streamAccount) charge(bytes int) bool {
	l := a.shared
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, isOpen := l.accounts[a]; !isOpen {
		return false
	}

	a.bytes += bytes
	l.bytes += bytes
	for l.bytes > l.limit {
		worst := l.worstAccount()
		l.remove(worst)
		go worst.conn.Conn.Close() // Close blocks until the connection's reader has been scheduled
	}
	_, isOpen := l.accounts[a]
	return isOpen
}

func (a *streamAccount) close() {
	a.shared.mu.Lock()
	defer a.shared.mu.Unlock()
	a.shared.remove(a)
}

// headerMemory returns roughly the memory of a request's header, in bytes.
func headerMemory(r *http.Request) int {
	bytes := len(r.Method) + len(r.Host) + len(r.RequestURI)
	for name := range r.Trailer {
		bytes += fieldMemory + 2*len(name)
	}
	for name, values := range r.Header {
		for _, value := range values {
			bytes += fieldMemory + len(name) + len(value)
		}
	}
	return bytes
}
