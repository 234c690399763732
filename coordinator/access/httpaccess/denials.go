package httpaccess

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// denialWindow is the time over which the denied requests of an address are counted.
	denialWindow = time.Minute
	// freeFailures is how many invalid credentials an address may send in a window before it is slowed down.
	freeFailures = 10
	// failureDelay delays the response to each further failure. Requests with a valid token never wait.
	failureDelay = time.Second
	// auditedDenials is how many denied requests of an address the audit log lists in a window. The log
	// only counts the others.
	auditedDenials = 100
	// loggedCertificates is how many rejected certificates of an address the server's log lists in a window.
	loggedCertificates = 10
	// maxAddresses limits the addresses that are counted separately.
	maxAddresses = 10_000
)

// denials counts denied requests and rejected certificates by address, and summarizes them.
type denials struct {
	log, audit *slog.Logger
	auditFile  *auditFile // nil without an audit log

	mu     sync.Mutex
	closed bool
	from   map[string]*window // the open window of each address

	callers      map[string]bool // see isDuplicate
	callersSince time.Time
}

// window counts the denials of one address during a denialWindow.
type window struct {
	denied int // all denied requests and rejected certificates
	failed int // requests with an invalid token or certificate
	certs  int // certificates that were rejected in the TLS handshake
	end    *time.Timer
}

// close summarizes all open windows and closes the audit log.
func (f *denials) close() {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.closed = true
	for address, w := range f.from {
		w.end.Stop()
		f.summarize(address, w)
	}

	if f.auditFile != nil {
		_ = f.auditFile.Close() // writes are unbuffered, so their errors were already reported
	}
}

// note counts a denied request. The first denials of a window are logged immediately, and the rest are summarized
// when it ends. isFailure means that the caller sent an invalid token or certificate. attributes describes the
// request for the audit log.
func (f *denials) note(address string, isFailure bool, err error, attributes func(more ...any) []any) {
	f.mu.Lock()
	defer f.mu.Unlock()

	address, w := f.window(address)
	if w == nil {
		return
	}

	if isFailure {
		w.failed++
		if w.failed == 1 {
			f.log.Warn("client with a wrong credential denied; more from this address are counted for a minute",
				slog.String("addr", address), slog.Any("err", err))
		}
	}

	w.denied++
	if w.denied <= auditedDenials {
		f.audit.Warn("denied", attributes(slog.Any("err", err))...)
	}
}

// isDuplicate records a caller, and reports whether that caller was already seen in the current window.
func (f *denials) isDuplicate(caller string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	if time.Since(f.callersSince) >= denialWindow {
		f.callers = map[string]bool{}
		f.callersSince = time.Now()
	}

	isKnown := f.callers[caller]
	f.callers[caller] = true
	return isKnown
}

// noteCertificate counts a rejected certificate, and reports whether the server may log the rejection.
func (f *denials) noteCertificate(r *certs.Rejection) (mayLog bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	_, w := f.window(transport.SourceNetwork(r.Addr))
	if w == nil {
		return true
	}

	w.denied++
	if w.denied <= auditedDenials {
		f.audit.Warn("certificate rejected",
			slog.String("claims", r.Identity),
			slog.String("serial", r.Serial),
			slog.String("addr", r.Addr),
			slog.Any("err", r.Err))
	}

	w.certs++
	return w.certs <= loggedCertificates
}

// window returns the window of an address, and the name under which it is counted. Beyond maxAddresses, all new
// addresses share one window. The window is nil after close. The caller holds mu.
func (f *denials) window(address string) (string, *window) {
	if f.from[address] == nil && len(f.from) >= maxAddresses {
		address = "others"
	}

	w := f.from[address]
	if w == nil && !f.closed {
		w = &window{}
		w.end = time.AfterFunc(denialWindow, func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			if f.from[address] == w {
				f.summarize(address, w)
			}
		})
		f.from[address] = w
	}
	return address, w
}

// summarize ends a window. The caller holds mu.
func (f *denials) summarize(address string, w *window) {
	delete(f.from, address)

	if w.failed > 1 {
		f.log.Warn("requests with wrong credentials denied within a minute",
			slog.String("addr", address), slog.Int("requests", w.failed))
	}
	if w.certs > loggedCertificates {
		f.log.Warn("TLS handshakes rejected within a minute because of the other side's certificate",
			slog.String("addr", address), slog.Int("handshakes", w.certs))
	}
	if w.denied > auditedDenials {
		f.audit.Warn("denied, and not listed",
			slog.String("addr", address), slog.Int("requests", w.denied-auditedDenials))
	}
}

// delay waits if the address has sent many wrong tokens.
func (f *denials) delay(ctx context.Context, address string) {
	f.mu.Lock()
	_, w := f.window(address)
	mustWait := w != nil && w.failed > freeFailures
	f.mu.Unlock()

	if mustWait {
		wait.Sleep(ctx, failureDelay)
	}
}

// callerAddr returns the address of the client as HOST:PORT. Each proxy appends its peer to X-Forwarded-For, so the
// header is read backwards for as long as the proxies are trusted. The client could have forged any earlier entry.
func (a *Authorizer) callerAddr(r *http.Request) string {
	if address, ok := relayedFor(r); ok {
		return address
	}

	address := r.RemoteAddr
	forwarded := strings.Split(strings.Join(r.Header["X-Forwarded-For"], ","), ",")
	for i := len(forwarded) - 1; i >= 0 && a.isTrustedProxy(address); i-- {
		next := strings.TrimSpace(forwarded[i])
		if _, err := netip.ParseAddr(next); err != nil {
			break
		}
		address = net.JoinHostPort(next, "0")
	}
	return address
}

func (a *Authorizer) isTrustedProxy(address string) bool {
	if len(a.settings.TrustedProxies) == 0 {
		return false
	}
	peer, err := netip.ParseAddrPort(address)
	if err != nil {
		return false
	}

	ip := peer.Addr().Unmap().WithZone("")
	return slices.ContainsFunc(a.settings.TrustedProxies, func(p netip.Prefix) bool { return p.Contains(ip) })
}
