// Package httpaccess limits the HTTP clients of data nodes and coordinators to the permissions of their roles. While
// package access decides what a caller may do, this package identifies the caller, denies requests, and slows down
// callers that send invalid tokens.
//
// # Use
//
// A server adds each route to Routes, together with the permission that it requires. The handler of a PerKey route
// checks each decoded key itself, before it does anything else:
//
//	s := authorizer.Session(r)
//	if err := s.CheckKey(access.Write, key); err != nil {
//		denial := httpaccess.ErrorResponseOf(err) // 403, with the missing permission
//	}
//
// A long-running request, such as a watch, uses the context of Session.Follow. That context is cancelled when the
// caller loses its permission.
//
// A server for another protocol calls Authorizer.Open for each connection, and Session.Renew for each command.
//
// All methods may be called on a nil Authorizer and its nil Session. A nil Authorizer means that authorization is
// off: everything is allowed.
//
// This package is not a supported API: it may change in any release.
package httpaccess

import (
	"cmp"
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

	"golang.org/x/sync/semaphore"

	"github.com/go-chi/chi/v5/middleware"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/problemcode"
)

// Settings are an operator's settings for authorization. The zero value switches authorization off.
type Settings struct {
	Enabled bool
	// TrustedProxies are the addresses whose X-Forwarded-For header is trusted. The address there is used to delay
	// callers with wrong tokens, and in the audit log.
	TrustedProxies []netip.Prefix
	// AuditLog is the path of a file that records admin commands and denied requests, one JSON object per line.
	// If it is empty, there is no audit log.
	AuditLog string
	// PolicyTimeout is how long tokens are accepted while no coordinator confirms the RBAC policy.
	// Zero means no limit.
	PolicyTimeout time.Duration
}

// Server is what an Authorizer must know about the server that it protects.
type Server struct {
	// OnDenied, if set, counts a denied request. The code is that of the ErrorResponse.
	OnDenied func(code string)
	// OnAuditError, if set, counts a line that could not be written to the audit log.
	OnAuditError func()
	// Certificates, if set, is told to reject the certificates that the RBAC policy revokes and to close their
	// connections, including those between servers. Only one Authorizer at a time may use the store.
	Certificates *certs.Store
	// Clock is the clock by which credentials expire. If it is nil, the local clock is used.
	Clock *clusterclock.Clock
	// MaxConns is how many client connections the server accepts. 0 means 256.
	MaxConns int
	// TokenMemory limits the cache of verified signed tokens, in bytes. 0 means 1 MiB.
	TokenMemory int64
	// Logger may be nil, which disables logging.
	Logger *slog.Logger
}

// Authorizer authenticates and authorizes the requests of one server. It is safe for concurrent use.
type Authorizer struct {
	settings    Settings
	server      Server
	policy      atomic.Pointer[access.Policy] // received, restricted by restriction
	restriction atomic.Pointer[access.Policy] // the argument of Restrict, or nil; changes only under mu
	confirmedAt atomic.Int64                  // when a coordinator last confirmed the policy, in milliseconds since 1970
	denials     denials
	uses        credentialUses
	signed      *signedTokens
	usages      *usages
	release     func() // releases Server.Certificates, if that is set
	// clockDeadline returns the time at which tokens stop waiting for the cluster time. Its first call sets that time.
	clockDeadline func() time.Time

	// mu guards the fields below. It is held while long-running requests are reauthorized.
	mu           sync.Mutex
	received     *access.Policy            // the newest argument of SetPolicy
	longRequests map[*longRequest]struct{} // the running requests that have called Session.Follow
	// policyAgeTimer calls enforcePolicyAge. It is nil if there is no Settings.PolicyTimeout, and after Close.
	policyAgeTimer *time.Timer
}

// New returns an Authorizer that has no RBAC policy yet, or nil if authorization is off. The caller must close it.
func New(settings Settings, server Server) (*Authorizer, error) {
	if !settings.Enabled {
		return nil, nil
	}
	if server.Logger == nil {
		server.Logger = slog.New(slog.DiscardHandler)
	}

	a := &Authorizer{settings: settings, server: server, longRequests: map[*longRequest]struct{}{}}
	maxWaiting := int64(max(1, cmp.Or(server.MaxConns, defaultMaxConns)/suspectShare))
	a.signed = newSignedTokens(server.TokenMemory, maxWaiting)
	a.usages = newUsages()
	a.clockDeadline = sync.OnceValue(func() time.Time { return time.Now().Add(maxClockWait) })
	a.denials = denials{log: server.Logger, audit: slog.New(slog.DiscardHandler), from: map[string]*window{}}
	a.denials.delayed = semaphore.NewWeighted(maxWaiting)
	if settings.AuditLog != "" {
		f, err := os.OpenFile(settings.AuditLog, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return nil, fmt.Errorf("open the audit log: %w", err)
		}
		a.denials.auditFile = newAuditFile(f, &server)
		a.denials.audit = slog.New(slog.NewJSONHandler(a.denials.auditFile, nil))
	}

	if server.Certificates != nil {
		if err := a.enforceRevocations(server.Certificates); err != nil {
			a.Close()
			return nil, err
		}
	}

	if settings.PolicyTimeout > 0 {
		// The timer's function reads policyAgeTimer, so the field is set under the lock.
		a.mu.Lock()
		defer a.mu.Unlock()
		a.policyAgeTimer = time.AfterFunc(policyAgeInterval, a.enforcePolicyAge)
	}
	return a, nil
}

// enforceRevocations makes the store reject the certificates that the policy revokes, and report its rejections.
func (a *Authorizer) enforceRevocations(store *certs.Store) (err error) {
	if a.release, err = store.Reserve(); err != nil {
		return err
	}

	store.SetRevocations(a)
	store.OnRejection(func(r certs.Rejection) bool {
		a.uses.noteRejection(r.Serial, a.now().UTC())
		return a.denials.noteCertificate(&r)
	})
	return nil
}

// now returns the time by which credentials expire.
func (a *Authorizer) now() access.Time { return access.TimeOf(a.server.Clock.Now()) }

// maxClockWait is how long after the first token a server that has just started waits for the cluster time.
const maxClockWait = 2500 * time.Millisecond

// awaitClock keeps a wrong local clock from rejecting a valid token, or accepting an expired one, right after the
// start. A server that remains cut off uses its own clock after all, because operators must be able to examine it.
func (a *Authorizer) awaitClock(ctx context.Context) {
	deadline := a.clockDeadline()
	if a.server.Clock.IsConfirmed() {
		return
	}

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	_ = a.server.Clock.Await(ctx)
}

// policyAgeInterval is how often the Authorizer checks whether the policy is too old for tokens.
const policyAgeInterval = time.Second

// enforcePolicyAge ends the long-running requests that use tokens once Settings.PolicyTimeout is exceeded.
func (a *Authorizer) enforcePolicyAge() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.policyAgeTimer == nil { // Close was called
		return
	}

	if a.checkPolicyAge() != nil {
		for l := range a.longRequests {
			l.reauthorize()
		}
	}
	a.policyAgeTimer.Reset(policyAgeInterval)
}

// checkPolicyAge returns an error if the policy is too old for tokens. Like ConfirmPolicy, it uses the local clock.
func (a *Authorizer) checkPolicyAge() error {
	limit := a.settings.PolicyTimeout
	if limit > 0 && time.Now().UnixMilli()-a.confirmedAt.Load() > limit.Milliseconds() {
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

// SetPolicy switches to a newer policy and reauthorizes the long-running requests against it. It ignores a policy
// that is not newer than the current one.
func (a *Authorizer) SetPolicy(p *access.Policy) {
	if a == nil || p == nil {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if a.received == nil || p.Version > a.received.Version {
		a.received = p
		a.enforce(a.restriction.Load())
	}
}

// Restrict denies whatever a newer policy denies, without allowing anything more. It is for a policy that does not
// come from the coordinators. The restriction replaces any earlier one, and lasts until SetPolicy reaches its version
// or Restrict is called with nil.
func (a *Authorizer) Restrict(newer *access.Policy) {
	if a == nil {
		return
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if a.received != nil {
		a.enforce(newer)
	}
}

// Restriction returns the policy of Restrict while it is in force, and otherwise nil.
func (a *Authorizer) Restriction() *access.Policy {
	if a == nil {
		return nil
	}
	return a.restriction.Load()
}

// enforce switches to the received policy, restricted by another one if that is newer. The caller holds mu.
func (a *Authorizer) enforce(restriction *access.Policy) {
	p := a.received
	if restriction != nil && restriction.Version > p.Version {
		p = p.RestrictedBy(restriction)
	} else {
		restriction = nil
	}

	a.restriction.Store(restriction)
	a.signed.setIssuers(p.Issuers)
	a.policy.Store(p)
	for l := range a.longRequests {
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

// ConfirmPolicy records when a coordinator last confirmed the policy. See Settings.PolicyTimeout.
func (a *Authorizer) ConfirmPolicy(at time.Time) {
	if a != nil {
		a.confirmedAt.Store(at.UnixMilli())
	}
}

// ErrNoCredential means that a caller presented neither a token nor a certificate. Its text addresses HTTP clients.
var ErrNoCredential = errors.New("this needs a token or a client certificate: " +
	"send Authorization: Bearer TOKEN, or use --token-file with holdfast commands")

// Authentication can fail with these errors, in addition to those of package access.
var (
	errBadHeader = errors.New("the Authorization header is not valid; " +
		"want one line, Bearer TOKEN, or Basic with the token as the password")
	errPageWithoutToken = errors.New("a request from a web page of another origin needs a token, " +
		"and a client certificate or Basic password does not count: send Authorization: Bearer TOKEN")
	errPolicyTimeout = errors.New("this server has had no contact with the coordinators for too long " +
		"to accept tokens; use another one")
)

// codeRateLimited is the code of the response to a RateError.
const codeRateLimited = "rate-limited"

// ErrorResponseOf returns the response for an error of this package or of package access.
func ErrorResponseOf(err error) *httpguard.ErrorResponse {
	r := httpguard.ErrorResponse{
		Status: http.StatusUnauthorized,
		Code:   "unauthenticated",
		Detail: err.Error() + ". Nothing was applied",
	}

	var limited *RateError
	var denied *access.DeniedError
	switch {
	case errors.As(err, &limited):
		r.Status = http.StatusTooManyRequests
		r.Code = codeRateLimited
	case errors.Is(err, errTokenRequired):
		r = tokenRequired
	case errors.As(err, &denied):
		r.Status = http.StatusForbidden
		r.Code = "permission-denied"
	case errors.Is(err, access.ErrNoPolicy), errors.Is(err, errPolicyTimeout):
		r.Status = http.StatusServiceUnavailable
		r.Code = problemcode.Unavailable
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
		err := s.authorizeRoute()

		conn := httpguard.RequestConn(r.Context())
		isUser := s.IsSubject() || httpguard.IsBrowser(r)
		if isUser && !conn.PinUser() {
			conn.CloseUnlessPinned(w) // the request is still served
		}

		// A denied request counts against its caller too, because its response may be delayed.
		if conn.IsProxy() || s.IsSubject() {
			share := s.share()
			if !conn.AdmitCaller(w, r, share.Key, share.Weight) {
				return
			}
			defer conn.ReleaseCaller(r, share.Key)
		}
		if err != nil {
			a.deny(w, s, err)
			conn.FinishDenial(w, r)
			return
		}

		r = r.WithContext(context.WithValue(r.Context(), sessionKey{}, s))
		if !a.claimAuditLine(s) {
			next(w, r)
			return
		}

		recorded := middleware.NewWrapResponseWriter(w, r.ProtoMajor)
		next(recorded, r)
		a.denials.audit.Info("command", s.attributes(slog.Int("status", recorded.Status()))...)
	}
}

// authorizeRoute identifies the caller of an HTTP request, and checks the permission that the route requires. It also
// identifies the callers of public routes, whose handlers may reveal more to those with a role.
func (s *Session) authorizeRoute() error {
	required := s.permission
	if err := s.identifyRequest(); err != nil {
		switch {
		case required.isPublic:
			return nil
		case required.capability != access.NoCapability:
			return fmt.Errorf("%w; the path needs the capability %s", err, required.capability)
		default:
			return err
		}
	}

	httpguard.RequestConn(s.request.Context()).MarkAuthenticated()
	if required.isPublic {
		return nil
	}
	return s.admitRequest()
}

// admitRequest checks the route's permission and the request rate of an authenticated caller.
func (s *Session) admitRequest() error {
	if err := s.caller.CheckCapability(s.permission.capability); err != nil {
		return err
	}
	if !s.permission.admitsSubjects {
		if err := s.caller.CheckNotSubject(); err != nil {
			return err
		}
	}
	return s.Meter().Admit(1, 0)
}

// claimAuditLine reports whether an authorized HTTP request must be written to the audit log, which records admin
// commands. Call it once per request, because it remembers the callers of bulk commands.
func (a *Authorizer) claimAuditLine(s *Session) bool {
	isRead := s.request.Method == http.MethodGet || s.request.Method == http.MethodHead
	if isRead || s.permission.capability < access.Operate {
		return false
	}

	// A bulk command, such as a backup, makes thousands of requests. Only each caller's first request in a
	// denialWindow is audited.
	if s.permission.isBulk {
		return a.denials.noteBulkCaller(s.caller.String())
	}
	return true
}

// deny responds with an error. The response is delayed if the caller has sent many invalid tokens.
func (a *Authorizer) deny(w http.ResponseWriter, s *Session, err error) {
	if limited, ok := errors.AsType[*RateError](err); ok {
		limited.write(w, s.request)
		return
	}
	ErrorResponseOf(s.noteAndDelay(s.request.Context(), err)).Write(w)
}

// isWrongCredential reports whether err means that the caller's credential is invalid, rather than missing.
func isWrongCredential(err error) bool {
	// Signed tokens expire all the time, and their renewal must not be slowed down.
	if errors.Is(err, access.ErrSignedTokenExpired) {
		return false
	}

	isMissing := errors.Is(err, ErrNoCredential) ||
		errors.Is(err, errTokenRequired) ||
		errors.Is(err, errPageWithoutToken)
	return ErrorResponseOf(err).Status == http.StatusUnauthorized && !isMissing
}

// NoteDenial counts and audits a request that was denied before it reached Require, because of its Host header,
// its Origin header or its certificate.
func (a *Authorizer) NoteDenial(r *http.Request, denial *httpguard.ErrorResponse) {
	if a == nil {
		return
	}

	s := &Session{authorizer: a, request: r}
	if identity, ok := identityOf(r); ok {
		s.claim = identity.Name
	}

	if a.server.OnDenied != nil {
		a.server.OnDenied(denial.Code)
	}
	err := errors.New(denial.Code + ": " + denial.Detail)
	a.denials.note(s.address(), false /* hasWrongCredential */, err, s.attributes)
}

// identityKey is the context key under which WithIdentity stores an identity.
type identityKey struct{}

// WithIdentity returns a request context that carries the identity in the client's certificate. It is meant for
// applications that serve a handler from their own HTTP server, which must have verified the certificate.
// Holdfast's servers obtain the certificate from package httpguard instead.
func WithIdentity(ctx context.Context, i access.Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, i)
}

// identityOf returns the identity in the client's certificate. ok is false if the client presented none.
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
