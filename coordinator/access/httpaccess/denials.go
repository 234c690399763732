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

	"golang.org/x/sync/semaphore"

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
	// suspectShare gives an eighth of the connections to delayed responses, and another to the queued tokens of
	// suspects. Together they take half of what one address gets.
	suspectShare = 8
	// defaultMaxConns is the default of Server.MaxConns.
	defaultMaxConns = 256
	// auditedDenials is how many denied requests of an address the audit log lists in a window. Further denials
	// appear only as a count in the window's summary.
	auditedDenials = 100
	// loggedCertificates is how many rejected certificates of an address the server's log lists in a window.
	loggedCertificates = 10
	// maxAddresses limits the addresses that are counted separately.
	maxAddresses = 10_000
	// otherAddresses is the name under which all further addresses are counted.
	otherAddresses = "others"
)

// denials counts denied requests and rejected certificates by address, and summarizes them.
type denials struct {
	log, audit *slog.Logger
	auditFile  *auditFile          // nil without an audit log
	delayed    *semaphore.Weighted // limits the responses that are being delayed

	mu     sync.Mutex
	closed bool
	from   map[string]*window // the open window of each address

	// callers contains the callers whose bulk commands have been audited since callersSince; see noteBulkCaller.
	callers      map[string]bool
	callersSince time.Time
}

// window counts the denials of one address during a denialWindow.
type window struct {
	denied int         // all denied requests and rejected certificates
	failed int         // requests with an invalid token or certificate
	certs  int         // certificates that were rejected in the TLS handshake
	end    *time.Timer // summarizes the window when its time is over
}

// close summarizes all open windows and closes the audit log.
func (d *denials) close() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.closed = true
	for address, w := range d.from {
		w.end.Stop()
		d.summarize(address, w)
	}

	if d.auditFile != nil {
		_ = d.auditFile.Close() // writes are unbuffered, so their errors were already reported
	}
}

// note counts a denied request. The first denials of a window are logged immediately, and the rest are summarized
// when the window ends. hasWrongCredential means that the caller sent an invalid token or certificate. attributes
// describes the request for the audit log.
func (d *denials) note(address string, hasWrongCredential bool, err error, attributes func(more ...any) []any) {
	d.mu.Lock()
	defer d.mu.Unlock()

	address, w := d.openWindow(address)
	if w == nil {
		return // close was called
	}

	if hasWrongCredential {
		w.failed++
		if w.failed == 1 {
			d.log.Warn("client with a wrong credential denied; more from this address are counted for a minute",
				slog.String("addr", address), slog.Any("err", err))
		}
	}

	w.denied++
	if w.denied <= auditedDenials {
		d.audit.Warn("denied", attributes(slog.Any("err", err))...)
	}
}

// noteBulkCaller records the caller of a bulk command, such as a backup, and reports whether this is its first request
// since the list of callers was last cleared. The list is cleared after each denialWindow.
func (d *denials) noteBulkCaller(caller string) (isFirst bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if time.Since(d.callersSince) >= denialWindow {
		d.callers = map[string]bool{}
		d.callersSince = time.Now()
	}

	isFirst = !d.callers[caller]
	d.callers[caller] = true
	return isFirst
}

// noteCertificate counts a rejected certificate, and reports whether the server may log the rejection.
func (d *denials) noteCertificate(r *certs.Rejection) (mayLog bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	_, w := d.openWindow(transport.SourceNetwork(r.Addr))
	if w == nil {
		return true // close was called, so no summary would report the rejection
	}

	w.denied++
	if w.denied <= auditedDenials {
		d.audit.Warn("certificate rejected",
			slog.String("claims", r.Identity),
			slog.String("serial", r.Serial),
			slog.String("addr", r.Addr),
			slog.Any("err", r.Err))
	}

	w.certs++
	return w.certs <= loggedCertificates
}

// openWindow finds or starts the window of an address, and returns it with its name. Beyond maxAddresses, all new
// addresses share one window. The window is nil after close. The caller holds mu.
func (d *denials) openWindow(address string) (string, *window) {
	if d.from[address] == nil && len(d.from) >= maxAddresses {
		address = otherAddresses
	}

	w := d.from[address]
	if w == nil && !d.closed {
		w = &window{}
		w.end = time.AfterFunc(denialWindow, func() {
			d.mu.Lock()
			defer d.mu.Unlock()
			if d.from[address] == w { // close may have summarized the window already
				d.summarize(address, w)
			}
		})
		d.from[address] = w
	}
	return address, w
}

// summarize ends a window, and logs the counts of the denials that were not all logged one by one. The caller holds mu.
func (d *denials) summarize(address string, w *window) {
	delete(d.from, address)

	if w.failed > 1 { // note has logged the first one
		d.log.Warn("requests with wrong credentials denied within a minute",
			slog.String("addr", address), slog.Int("requests", w.failed))
	}
	if w.certs > loggedCertificates {
		d.log.Warn("TLS handshakes rejected within a minute because of the other side's certificate",
			slog.String("addr", address), slog.Int("handshakes", w.certs))
	}
	if w.denied > auditedDenials {
		d.audit.Warn("denied, and not listed",
			slog.String("addr", address), slog.Int("requests", w.denied-auditedDenials))
	}
}

// isSuspect reports whether the address has sent many wrong tokens. Unlike delay, it opens no window.
func (d *denials) isSuspect(address string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	w := d.from[address]
	if w == nil && len(d.from) >= maxAddresses {
		w = d.from[otherAddresses]
	}
	return w != nil && w.failed > freeFailures
}

// delay waits if the address has sent many wrong tokens, unless too many responses are delayed already. Each of them
// occupies a connection, so a few hundred wrong tokens per second could otherwise use up those of a shared proxy.
func (d *denials) delay(ctx context.Context, address string) {
	d.mu.Lock()
	_, w := d.openWindow(address)
	mustWait := w != nil && w.failed > freeFailures
	d.mu.Unlock()

	if !mustWait {
		return
	}
	if d.delayed.TryAcquire(1) {
		defer d.delayed.Release(1)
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
		address = net.JoinHostPort(next, "0") // the header carries no ports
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
