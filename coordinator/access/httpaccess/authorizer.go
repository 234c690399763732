// Package httpaccess limits HTTP clients to the rights of their role. Data nodes and coordinators use the package
// for their HTTP interfaces. Package access decides what a caller may do. This package finds out who the
// caller is, refuses requests, and slows down callers with wrong tokens.
//
// # Use
//
// A server adds each route to Routes, with the right that the route needs. The handler of a PerKey route judges
// each decoded key itself, before it does anything:
//
//	s := authorizer.Session(r)
//	if err := s.CheckKey(access.Write, key); err != nil {
//		refusal := httpaccess.RefusalOf(err) // 403, with the missing right
//	}
//
// A request that runs for long, such as a watch, uses the context of Session.Follow. That context ends when the
// caller loses its right.
//
// A port with another protocol calls Authorizer.Open for a connection, and Session.Renew for each command.
//
// All methods may be called on a nil Authorizer and its nil Session. A nil Authorizer means that authorization is
// off: everything is allowed.
//
// This package is not a supported API: it may change in any release.
package httpaccess

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-chi/chi/v5/middleware"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Settings are an operator's settings for authorization. The zero value switches authorization off.
type Settings struct {
	Enabled bool
	// TrustedProxies are the addresses whose X-Forwarded-For header is believed. The address there is
	// used for the delay of callers with wrong tokens, and in the audit log.
	TrustedProxies []netip.Prefix
	// AuditLog is a file that gets admin commands and refused requests, one JSON object on each line. ""
	// means that there is no audit log.
	AuditLog string
	// TableTimeout is how long tokens are accepted while no coordinator confirms the access table.
	// With 0, there is no limit.
	TableTimeout time.Duration
}

// Server is what an Authorizer must know about the server that it protects.
type Server struct {
	// OnRefused, if set, counts a refused request. The code is that of the Refusal.
	OnRefused func(code string)
	// OnAuditError, if set, counts a line that the audit log has lost.
	OnAuditError func()
	// Certificates, if set, refuse the certificates that the access table revokes, and end their
	// connections, also those between processes. Only one Authorizer at a time may use them.
	Certificates *certs.Store
	Logger       *slog.Logger // if this is nil, there is no log
}

// Authorizer judges the requests of one server. It is safe for concurrent use.
type Authorizer struct {
	settings    Settings
	server      Server
	table       atomic.Pointer[access.Table]
	confirmedAt atomic.Int64 // confirmedAt is when a coordinator last confirmed the table, in milliseconds since 1970
	refusals    refusals
	release     func() // release frees Server.Certificates; nil without them

	mu       sync.Mutex // mu is held while long requests are judged
	sessions map[*longRequest]struct{}
	oldTable *time.Timer // oldTable calls endWithOldTable; nil without Settings.TableTimeout, and after Close
}

// New returns an Authorizer without an access table, or nil if authorization is off. Call Close at the
// end.
func New(settings Settings, server Server) (*Authorizer, error) {
	if !settings.Enabled {
		return nil, nil
	}
	if server.Logger == nil {
		server.Logger = slog.New(slog.DiscardHandler)
	}
	a := &Authorizer{settings: settings, server: server, sessions: map[*longRequest]struct{}{}}
	a.refusals = refusals{log: server.Logger, audit: slog.New(slog.DiscardHandler), from: map[string]*window{}}
	if settings.AuditLog != "" {
		f, err := os.OpenFile(settings.AuditLog, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return nil, fmt.Errorf("open the audit log: %w", err)
		}
		a.refusals.auditFile = newAuditFile(f, &server)
		a.refusals.audit = slog.New(slog.NewJSONHandler(a.refusals.auditFile, nil))
	}
	if server.Certificates != nil {
		var err error
		if a.release, err = server.Certificates.Reserve(); err != nil {
			a.Close()
			return nil, err
		}
		server.Certificates.SetRevocations(a)
		server.Certificates.OnRefusal(func(r certs.Refusal) bool { return a.refusals.noteCertificate(&r) })
	}
	if settings.TableTimeout > 0 {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.oldTable = time.AfterFunc(oldTableInterval, a.endWithOldTable)
	}
	return a, nil
}

// oldTableInterval is the time between two looks whether the table is too old for tokens.
const oldTableInterval = time.Second

// endWithOldTable ends the long requests with tokens if the table is too old for tokens.
func (a *Authorizer) endWithOldTable() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.oldTable == nil { // Close was called
		return
	}
	if a.checkTableAge(access.TimeOf(time.Now())) != nil {
		for l := range a.sessions {
			l.judge()
		}
	}
	a.oldTable.Reset(oldTableInterval)
}

// checkTableAge returns an error if the table is too old for tokens.
func (a *Authorizer) checkTableAge(now access.Time) error {
	if limit := a.settings.TableTimeout; limit > 0 && int64(now)-a.confirmedAt.Load() > limit.Milliseconds() {
		return errTableTimeout
	}
	return nil
}

// Close ends the timers, closes the audit log and releases the certificates. Requests may still be judged, and
// revoked certificates stay revoked until another Authorizer takes the certificates.
func (a *Authorizer) Close() {
	if a == nil {
		return
	}
	a.refusals.close()
	if a.release != nil {
		a.release()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.oldTable != nil {
		a.oldTable.Stop()
		a.oldTable = nil
	}
}

// SetTable judges requests with a later table from now on, long requests too. SetTable ignores an earlier table.
func (a *Authorizer) SetTable(t *access.Table) {
	if a == nil || t == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if current := a.table.Load(); current != nil && t.Version <= current.Version {
		return
	}
	a.table.Store(t)
	for l := range a.sessions {
		l.judge()
	}
}

// Table returns the table by which requests are judged, or nil if there is none.
func (a *Authorizer) Table() *access.Table {
	if a == nil {
		return nil
	}
	return a.table.Load()
}

// ConfirmTable says when a coordinator has last confirmed the table: see Settings.TableTimeout.
func (a *Authorizer) ConfirmTable(at time.Time) {
	if a != nil {
		a.confirmedAt.Store(at.UnixMilli())
	}
}

// ErrNoCredential means that a caller has neither a token nor a certificate. Its text is for HTTP clients.
var ErrNoCredential = errors.New("this needs a token or a client certificate: send Authorization: Bearer TOKEN, or use --token-file with holdfast commands")

// These are the other reasons for which a caller is not known, besides those of package access.
var (
	errBadHeader    = errors.New("the Authorization header is not valid; want one line, Bearer TOKEN")
	errTableTimeout = errors.New("this server has had no contact with the coordinators for too long to accept tokens; use another one")
)

// RefusalOf returns the response for an error of this package or of package access.
func RefusalOf(err error) *httpguard.Refusal {
	var denied *access.DeniedError
	r := httpguard.Refusal{Status: http.StatusUnauthorized, Code: "unauthenticated", Detail: err.Error() + ". Nothing was applied"}
	switch {
	case errors.Is(err, errTokenRequired):
		r = tokenRequired
	case errors.As(err, &denied):
		r.Status = http.StatusForbidden
		r.Code = "permission-denied"
	case errors.Is(err, access.ErrNoTable), errors.Is(err, errTableTimeout):
		r.Status = http.StatusServiceUnavailable
		r.Code = "unavailable"
	}
	return &r
}

// Require returns a handler that refuses callers without a right. A nil Authorizer returns next.
func (a *Authorizer) Require(right Right, next http.HandlerFunc) http.HandlerFunc {
	if a == nil {
		return next
	}
	return func(w http.ResponseWriter, r *http.Request) {
		s := &Session{authorizer: a, request: r, right: right}
		err := s.identifyRequest()
		switch {
		case right.isPublic:
			err = nil
		case err == nil:
			err = s.caller.CheckCapability(right.capability)
		case right.capability != access.NoCapability:
			err = fmt.Errorf("%w; the path needs the capability %s", err, right.capability)
		}
		if err != nil {
			a.refuse(w, s, err)
			return
		}
		r = r.WithContext(context.WithValue(r.Context(), sessionKey{}, s))
		if right.capability < access.Operate || r.Method == http.MethodGet || r.Method == http.MethodHead ||
			(right.isRepeated && a.refusals.isRepetition(s.caller.String())) {
			next(w, r)
			return
		}
		recorded := middleware.NewWrapResponseWriter(w, r.ProtoMajor)
		next(recorded, r)
		a.refusals.audit.Info("command", s.attributes(slog.Int("status", recorded.Status()))...)
	}
}

// refuse responds with an error. A caller with many wrong tokens waits for the response.
func (a *Authorizer) refuse(w http.ResponseWriter, s *Session, err error) {
	RefusalOf(s.noteAndDelay(s.request.Context(), err)).Write(w)
}

// isWrongCredential reports whether a caller has sent a token or a certificate that is not valid.
func isWrongCredential(err error) bool {
	return RefusalOf(err).Status == http.StatusUnauthorized && !errors.Is(err, ErrNoCredential) && !errors.Is(err, errTokenRequired)
}

// NoteRefusal counts a request that was refused before Require, because of its Host or Origin header or its
// certificate. The audit log gets a line for the request.
func (a *Authorizer) NoteRefusal(r *http.Request, refusal *httpguard.Refusal) {
	if a == nil {
		return
	}
	s := &Session{authorizer: a, request: r}
	if i, has := identityOf(r); has {
		s.claim = i.Name
	}
	if a.server.OnRefused != nil {
		a.server.OnRefused(refusal.Code)
	}
	a.refusals.note(s.address(), false, errors.New(refusal.Code+": "+refusal.Detail), s.attributes)
}

type identityKey struct{}

// WithIdentity returns a request context with what the client's certificate says. The function is for programs that
// serve a handler with an HTTP server of their own, which has verified the certificate. For the servers of
// this project, package httpguard knows the certificate.
func WithIdentity(ctx context.Context, i access.Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, i)
}

// identityOf returns what the client's certificate says. ok is false if the client has shown none.
func identityOf(r *http.Request) (i access.Identity, ok bool) {
	if p := httpguard.Client(r); p != nil {
		return identityOfPeer(p), true
	}
	i, ok = r.Context().Value(identityKey{}).(access.Identity)
	return i, ok
}

// Revoked implements certs.Revocations with the revoked certificates of the access table.
func (a *Authorizer) Revoked(p *certs.Peer) bool {
	t := a.table.Load()
	return t != nil && t.IsRevoked(p.Subject, p.Serial)
}
