// Package httpaccess limits HTTP clients to the permissions of their role. Data nodes and coordinators use the package
// for their HTTP interfaces. Package access decides what a caller may do. This package finds out who the
// caller is, denies requests, and slows down callers with wrong tokens.
//
// # Use
//
// A server adds each route to Routes, with the permission that the route needs. The handler of a PerKey route checks
// each decoded key itself, before it does anything:
//
//	s := authorizer.Session(r)
//	if err := s.CheckKey(access.Write, key); err != nil {
//		denial := httpaccess.ErrorResponseOf(err) // 403, with the missing permission
//	}
//
// A long-running request, such as a watch, uses the context of Session.Follow. That context is cancelled when the
// caller loses its permission.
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
	"github.com/holdfast-io/holdfast/transport/clusterclock"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// Settings are an operator's settings for authorization. The zero value switches authorization off.
type Settings struct {
	Enabled bool
	// TrustedProxies are the addresses whose X-Forwarded-For header is trusted. The address there is used to delay
	// callers with wrong tokens, and in the audit log.
	TrustedProxies []netip.Prefix
	// AuditLog is a file that gets admin commands and denied requests, one JSON object on each line. ""
	// means that there is no audit log.
	AuditLog string
	// PolicyTimeout is how long tokens are accepted while no coordinator confirms the RBAC policy.
	// With 0, there is no limit.
	PolicyTimeout time.Duration
}

// Server is what an Authorizer must know about the server that it protects.
type Server struct {
	// OnDenied, if set, counts a denied request. The code is that of the ErrorResponse.
	OnDenied func(code string)
	// OnAuditError, if set, counts a line that the audit log has lost.
	OnAuditError func()
	// Certificates, if set, reject the certificates that the RBAC policy revokes, and close their
	// connections, also those between processes. Only one Authorizer at a time may use them.
	Certificates *certs.Store
	Clock        *clusterclock.Clock // credentials expire by this clock, or by the local one if it is nil
	Logger       *slog.Logger        // if this is nil, there is no log
}

// Authorizer authenticates and authorizes the requests of one server. It is safe for concurrent use.
type Authorizer struct {
	settings    Settings
	server      Server
	policy      atomic.Pointer[access.Policy]
	confirmedAt atomic.Int64 // when a coordinator last confirmed the policy, in milliseconds since 1970
	denials     denials
	uses        credentialUses
	release     func() // release frees Server.Certificates; nil without them

	mu             sync.Mutex // mu is held while long-running requests are authorized again
	sessions       map[*longRequest]struct{}
	policyAgeTimer *time.Timer // policyAgeTimer calls enforcePolicyAge; nil without Settings.PolicyTimeout, and after Close
}

// New returns an Authorizer without an RBAC policy, or nil if authorization is off. Call Close at the
// end.
func New(settings Settings, server Server) (*Authorizer, error) {
	if !settings.Enabled {
		return nil, nil
	}
	if server.Logger == nil {
		server.Logger = slog.New(slog.DiscardHandler)
	}
	a := &Authorizer{settings: settings, server: server, sessions: map[*longRequest]struct{}{}}
	a.denials = denials{log: server.Logger, audit: slog.New(slog.DiscardHandler), from: map[string]*window{}}
	if settings.AuditLog != "" {
		f, err := os.OpenFile(settings.AuditLog, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return nil, fmt.Errorf("open the audit log: %w", err)
		}
		a.denials.auditFile = newAuditFile(f, &server)
		a.denials.audit = slog.New(slog.NewJSONHandler(a.denials.auditFile, nil))
	}
	if server.Certificates != nil {
		var err error
		if a.release, err = server.Certificates.Reserve(); err != nil {
			a.Close()
			return nil, err
		}
		server.Certificates.SetRevocations(a)
		server.Certificates.OnRejection(func(r certs.Rejection) bool {
			a.uses.noteRejection(r.Serial, a.now().UTC())
			return a.denials.noteCertificate(&r)
		})
	}
	if settings.PolicyTimeout > 0 {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.policyAgeTimer = time.AfterFunc(policyAgeInterval, a.enforcePolicyAge)
	}
	return a, nil
}

// now returns the time by which credentials expire.
func (a *Authorizer) now() access.Time { return access.TimeOf(a.server.Clock.Now()) }

// policyAgeInterval is how often the Authorizer checks whether the policy is too old for tokens.
const policyAgeInterval = time.Second

// enforcePolicyAge ends the long-running requests with tokens if the policy is too old for tokens.
func (a *Authorizer) enforcePolicyAge() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.policyAgeTimer == nil { // Close was called
		return
	}
	if a.checkPolicyAge() != nil {
		for l := range a.sessions {
			l.reauthorize()
		}
	}
	a.policyAgeTimer.Reset(policyAgeInterval)
}

// checkPolicyAge returns an error if the policy is too old for tokens. Like ConfirmPolicy, it uses the local clock.
func (a *Authorizer) checkPolicyAge() error {
	if limit := a.settings.PolicyTimeout; limit > 0 && time.Now().UnixMilli()-a.confirmedAt.Load() > limit.Milliseconds() {
		return errPolicyTimeout
	}
	return nil
}

// Close stops the timers, closes the audit log and releases the certificates. Requests may still be authorized, and
// revoked certificates stay revoked until another Authorizer takes the certificates.
func (a *Authorizer) Close() {
	if a == nil {
		return
	}
	a.denials.close()
	if a.release != nil {
		a.release()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.policyAgeTimer != nil {
		a.policyAgeTimer.Stop()
		a.policyAgeTimer = nil
	}
}

// SetPolicy authorizes requests against a later policy from now on, long-running requests too.
// SetPolicy ignores an earlier policy.
func (a *Authorizer) SetPolicy(p *access.Policy) {
	if a == nil || p == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if current := a.policy.Load(); current != nil && p.Version <= current.Version {
		return
	}
	a.policy.Store(p)
	for l := range a.sessions {
		l.reauthorize()
	}
}

// Policy returns the policy against which requests are authorized, or nil if there is none.
func (a *Authorizer) Policy() *access.Policy {
	if a == nil {
		return nil
	}
	return a.policy.Load()
}

// ConfirmPolicy says when a coordinator has last confirmed the policy: see Settings.PolicyTimeout.
func (a *Authorizer) ConfirmPolicy(at time.Time) {
	if a != nil {
		a.confirmedAt.Store(at.UnixMilli())
	}
}

// ErrNoCredential means that a caller has neither a token nor a certificate. Its text is for HTTP clients.
var ErrNoCredential = errors.New("this needs a token or a client certificate: send Authorization: Bearer TOKEN, or use --token-file with holdfast commands")

// These are the other reasons for which a caller is not known, besides those of package access.
var (
	errBadHeader        = errors.New("the Authorization header is not valid; want one line, Bearer TOKEN")
	errPageWithoutToken = errors.New("a request from a web page of another origin needs a token, and a client certificate does not count: send Authorization: Bearer TOKEN")
	errPolicyTimeout    = errors.New("this server has had no contact with the coordinators for too long to accept tokens; use another one")
)

// ErrorResponseOf returns the response for an error of this package or of package access.
func ErrorResponseOf(err error) *httpguard.ErrorResponse {
	var denied *access.DeniedError
	r := httpguard.ErrorResponse{Status: http.StatusUnauthorized, Code: "unauthenticated", Detail: err.Error() + ". Nothing was applied"}
	switch {
	case errors.Is(err, errTokenRequired):
		r = tokenRequired
	case errors.As(err, &denied):
		r.Status = http.StatusForbidden
		r.Code = "permission-denied"
	case errors.Is(err, access.ErrNoPolicy), errors.Is(err, errPolicyTimeout):
		r.Status = http.StatusServiceUnavailable
		r.Code = "unavailable"
	}
	return &r
}

// Require returns a handler that denies callers without a permission. A nil Authorizer returns next.
func (a *Authorizer) Require(permission Permission, next http.HandlerFunc) http.HandlerFunc {
	if a == nil {
		return next
	}
	return func(w http.ResponseWriter, r *http.Request) {
		s := &Session{authorizer: a, request: r, permission: permission}
		err := s.identifyRequest()
		if err == nil {
			httpguard.RequestConn(r.Context()).MarkAuthenticated()
		}

		switch {
		case permission.isPublic:
			err = nil
		case err == nil:
			err = s.caller.CheckCapability(permission.capability)
		case permission.capability != access.NoCapability:
			err = fmt.Errorf("%w; the path needs the capability %s", err, permission.capability)
		}
		if err != nil {
			a.deny(w, s, err)
			return
		}
		r = r.WithContext(context.WithValue(r.Context(), sessionKey{}, s))
		if permission.capability < access.Operate || r.Method == http.MethodGet || r.Method == http.MethodHead ||
			(permission.isBulk && a.denials.isDuplicate(s.caller.String())) {
			next(w, r)
			return
		}
		recorded := middleware.NewWrapResponseWriter(w, r.ProtoMajor)
		next(recorded, r)
		a.denials.audit.Info("command", s.attributes(slog.Int("status", recorded.Status()))...)
	}
}

// deny responds with an error. A caller with many wrong tokens waits for the response.
func (a *Authorizer) deny(w http.ResponseWriter, s *Session, err error) {
	ErrorResponseOf(s.noteAndDelay(s.request.Context(), err)).Write(w)
}

// isWrongCredential reports whether a caller has sent a token or a certificate that is not valid.
func isWrongCredential(err error) bool {
	isMissing := errors.Is(err, ErrNoCredential) || errors.Is(err, errTokenRequired) || errors.Is(err, errPageWithoutToken)
	return ErrorResponseOf(err).Status == http.StatusUnauthorized && !isMissing
}

// NoteDenial counts a request that was denied before Require, because of its Host or Origin header or its
// certificate. The audit log gets a line for the request.
func (a *Authorizer) NoteDenial(r *http.Request, denial *httpguard.ErrorResponse) {
	if a == nil {
		return
	}
	s := &Session{authorizer: a, request: r}
	if i, has := identityOf(r); has {
		s.claim = i.Name
	}
	if a.server.OnDenied != nil {
		a.server.OnDenied(denial.Code)
	}
	a.denials.note(s.address(), false, errors.New(denial.Code+": "+denial.Detail), s.attributes)
}

type identityKey struct{}

// WithIdentity returns a request context with what the client's certificate says. The function is for applications that
// serve a handler with an HTTP server of their own, which has verified the certificate. For the servers of
// this project, package httpguard knows the certificate.
func WithIdentity(ctx context.Context, i access.Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, i)
}

// identityOf returns what the client's certificate says. ok is false if the client has presented none.
func identityOf(r *http.Request) (i access.Identity, ok bool) {
	if p := httpguard.Client(r); p != nil {
		return identityOfPeer(p), true
	}
	i, ok = r.Context().Value(identityKey{}).(access.Identity)
	return i, ok
}

// Revoked implements certs.Revocations with the revoked certificates of the RBAC policy.
func (a *Authorizer) Revoked(p *certs.Peer) bool {
	policy := a.policy.Load()
	return policy != nil && policy.IsRevoked(p.Subject, p.Serial)
}
