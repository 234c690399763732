package httpaccess

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport"
)

// Session represents the caller of one HTTP request or of one connection (see Open). A nil Session is valid: it
// means that authorization is off, and allows everything.
type Session struct {
	authorizer *Authorizer
	caller     access.Caller  // an unauthenticated caller has no role
	renewedBy  *access.Policy // the policy of the last Renew; nil if that failed
	hasToken   bool           // the credential is a token
	claim      string         // the subject of a rejected token or certificate, for the audit log
	permission Permission     // what the route requires
	request    *http.Request  // nil for a connection
	client     *Client        // nil for an HTTP request
	command    string         // the name from SetCommand
}

// isHTTP reports whether the session belongs to an HTTP request, rather than to a connection of another protocol.
func (s *Session) isHTTP() bool { return s.request != nil }

// sessionKey is the context key under which Require stores a request's Session.
type sessionKey struct{}

// Session returns the session that Require created for a request, or nil if authorization is off. For a request
// that bypassed Require, it returns a session without permissions.
func (a *Authorizer) Session(r *http.Request) *Session {
	if a == nil {
		return nil
	}
	if s, ok := r.Context().Value(sessionKey{}).(*Session); ok {
		return s
	}
	return &Session{authorizer: a, request: r}
}

// CheckKey returns an error unless the caller is granted all the verbs for a key. ErrorResponseOf turns the error
// into a response. The key must be fully decoded, as storage sees it.
func (s *Session) CheckKey(v access.Verbs, key string) error {
	if s == nil {
		return nil
	}
	return s.noteDenial(s.caller.CheckKey(v, key))
}

// CheckPrefix returns an error unless the caller is granted all the verbs for every key with a prefix.
func (s *Session) CheckPrefix(v access.Verbs, prefix string) error {
	if s == nil {
		return nil
	}
	return s.noteDenial(s.caller.CheckPrefix(v, prefix))
}

// Check runs a check on the caller, and returns its error. Follow can run the same check again later.
func (s *Session) Check(check func(*access.Caller) error) error {
	if s == nil {
		return nil
	}
	return s.noteDenial(check(&s.caller))
}

// CheckAgain authorizes the caller against the newest RBAC policy, and returns an error if the caller has lost the
// permission of the route. Use CheckAgain for a request that has waited, and respond to an error with Deny.
func (s *Session) CheckAgain() error {
	if s == nil {
		return nil
	}

	renewed, err := s.authorizer.renew(&s.caller, s.hasToken)
	if err != nil {
		return err
	}
	return renewed.CheckCapability(s.permission.capability)
}

// Renew updates the session to the newest RBAC policy. Call it before the next check when a request has waited,
// for example for a slow body. After an error the caller has no permissions until a later Renew succeeds.
func (s *Session) Renew() error {
	if s == nil {
		return nil
	}

	// This fast path exists because every Redis command calls Renew, and the policy rarely changes between two of them.
	policy := s.authorizer.policy.Load()
	isSamePolicy := policy != nil && policy == s.renewedBy
	if isSamePolicy && s.useIfUnexpired() {
		return nil
	}

	renewed, err := s.authorizer.renew(&s.caller, s.hasToken)
	if err != nil {
		s.caller.DropPermissions()
		s.renewedBy = nil
		return s.noteDenial(err)
	}

	s.caller = renewed
	s.renewedBy = policy
	return nil
}

// useIfUnexpired records a use of the credential. It returns false if the credential or the policy is too old.
func (s *Session) useIfUnexpired() bool {
	a := s.authorizer
	if end := s.caller.ExpiresAt(); end != access.Never {
		now := a.now()
		if now >= end {
			return false
		}
		a.noteUse(&s.caller, nil, now)
	}
	return !s.hasToken || a.checkPolicyAge() == nil
}

// Deny responds with an error that CheckAgain returned.
func (s *Session) Deny(w http.ResponseWriter, err error) { s.authorizer.deny(w, s, err) }

// MayRead reports whether the response may reveal that the key exists, which a write-only caller must not learn.
func (s *Session) MayRead(key string) bool {
	return s == nil || s.caller.CheckKey(access.Read, key) == nil
}

// MayView reports whether the response may include details of the cluster's state.
func (s *Session) MayView() bool { return s == nil || s.caller.CheckCapability(access.View) == nil }

// Role returns the name of the caller's role, or "". The name stays the same when a client renews its token.
func (s *Session) Role() string {
	if s == nil {
		return ""
	}
	return s.caller.Role()
}

// Principal returns the owner of the caller's Idempotency-Keys, which stays the same when a client renews its token.
// This is the subject's name for a signed token, and otherwise the role.
func (s *Session) Principal() string {
	if s.IsSubject() {
		return s.Name()
	}
	return s.Role()
}

// Name returns the caller's name, such as "client/ci" or "token/k3j9x2", or "" if authorization is off.
func (s *Session) Name() string {
	if s == nil {
		return ""
	}
	return s.caller.String()
}

// ClientAddress returns the address of a request's client, without the port. When authorization is off, no relay or
// proxy is trusted, so the result is the remote address of the connection.
func (a *Authorizer) ClientAddress(r *http.Request) string {
	address := r.RemoteAddr
	if a != nil {
		address = a.callerAddr(r)
	}
	return transport.SourceNetwork(address)
}

// noteDenial counts and audits err, unless it is nil, and returns it.
func (s *Session) noteDenial(err error) error {
	if err == nil {
		return nil
	}
	if s.authorizer.server.OnDenied != nil {
		s.authorizer.server.OnDenied(ErrorResponseOf(err).Code)
	}
	s.authorizer.denials.note(s.address(), isWrongCredential(err), err, s.attributes)
	return err
}

// noteAndDelay calls noteDenial, and then delays a caller that has sent many invalid tokens.
func (s *Session) noteAndDelay(ctx context.Context, err error) error {
	err = s.noteDenial(err)
	if isWrongCredential(err) {
		s.authorizer.denials.delay(ctx, s.address())
	}
	return err
}

// SetCommand names the command that a request runs, for the audit log: "cert revoke client/ci".
func (s *Session) SetCommand(name string) {
	if s != nil {
		s.command = name
	}
}

// attributes describes a request for the audit log: who, what, and from where.
func (s *Session) attributes(more ...any) []any {
	out := []any{slog.String("caller", s.caller.String()), slog.String("addr", s.address())}
	r := s.request
	if s.isHTTP() {
		out = append(out, slog.String("method", r.Method), slog.String("path", access.HideSecrets(r.URL.Path)))
	} else {
		out = append(out, slog.String("protocol", s.client.Protocol))
	}

	if s.claim != "" {
		out = append(out, slog.String("claims", s.claim))
	}
	if identity, ok := s.identity(); ok {
		switch {
		case s.isHTTP() && IsRelayed(r):
			out = append(out, slog.String("via", identity.Name))
		case !s.hasToken && identity.Serial != "":
			// An operator needs the serial number to revoke a stolen certificate.
			out = append(out, slog.String("serial", identity.Serial))
		}
	}

	if s.command != "" {
		out = append(out, slog.String("command", s.command))
	}
	if s.isHTTP() && r.Header.Get("Holdfast-Operation-Id") != "" {
		out = append(out, slog.String("operation", r.Header.Get("Holdfast-Operation-Id")))
	}
	return append(out, more...)
}

// longRequest is a request that is authorized again when the RBAC policy changes.
type longRequest struct {
	authorizer *Authorizer
	caller     access.Caller
	hasToken   bool
	check      func(*access.Caller) error
	note       func(error) // note counts a denial of the request, once
	cancel     context.CancelCauseFunc
	expiry     *time.Timer // nil if the credential does not expire
}

// Follow returns a context for a long-running request. The context is cancelled when ctx is done, or when the caller
// loses its permission because its role, token or certificate changed or expired. LostPermission then returns the
// reason. check tests the permission, and must not block. Call the returned function at the end of the request.
//
//	ctx, end := s.Follow(r.Context(), func(c *access.Caller) error { return c.CheckPrefix(access.Watch, prefix) })
//	defer end()
func (s *Session) Follow(ctx context.Context, check func(*access.Caller) error) (context.Context, context.CancelFunc) {
	if s == nil {
		return ctx, func() {}
	}

	a := s.authorizer
	var once sync.Once
	l := &longRequest{
		authorizer: a,
		caller:     s.caller,
		hasToken:   s.hasToken,
		check:      check,
		note: func(err error) {
			once.Do(func() { _ = s.noteDenial(err) })
		},
	}
	ctx, l.cancel = context.WithCancelCause(ctx)

	a.mu.Lock()
	defer a.mu.Unlock()
	a.longRequests[l] = struct{}{}

	if s.caller.ExpiresAt() != access.Never {
		l.startExpiryTimer(ctx)
	}

	l.reauthorize() // the policy may have changed since the request was authorized
	return ctx, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		l.end(context.Canceled)
	}
}

// startExpiryTimer reauthorizes the request when its credential expires. That takes a timer, because an expiry does
// not change the policy. ctx is the context that l.cancel ends. The authorizer's lock must be held.
func (l *longRequest) startExpiryTimer(ctx context.Context) {
	a := l.authorizer
	timeLeft := l.caller.ExpiresAt().UTC().Sub(a.server.Clock.Now())
	l.expiry = time.AfterFunc(timeLeft, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		l.reauthorize()
		if ctx.Err() == nil {
			// The credential expires by the cluster time, which has fallen behind the local timer.
			l.expiry.Reset(time.Second)
		}
	})
}

// reauthorize ends the request if it is no longer permitted. The authorizer's lock must be held.
func (l *longRequest) reauthorize() {
	if err := l.checkPermission(); err != nil {
		l.end(&lostPermission{error: err, note: l.note})
	}
}

// checkPermission runs the request's check against the current policy.
func (l *longRequest) checkPermission() error {
	renewed, err := l.authorizer.renew(&l.caller, l.hasToken)
	if err != nil {
		return err
	}
	return l.check(&renewed)
}

// end cancels the request and stops tracking it. The authorizer's lock must be held.
func (l *longRequest) end(reason error) {
	delete(l.authorizer.longRequests, l)
	if l.expiry != nil {
		l.expiry.Stop()
	}
	l.cancel(reason)
}

// renew authenticates a caller again, against the current policy.
func (a *Authorizer) renew(c *access.Caller, hasToken bool) (access.Caller, error) {
	now := a.now()
	renewed, err := a.policy.Load().Renew(c, now)
	a.noteUse(c, err, now) // the use of an expired credential counts too
	if err != nil {
		return access.Caller{}, err
	}

	if hasToken {
		return renewed, a.checkPolicyAge()
	}
	return renewed, nil
}

// lostPermission is the cause with which a context of Follow ends.
type lostPermission struct {
	error
	note func(error) // note counts the denial, once
}

// Unwrap returns the reason.
func (l *lostPermission) Unwrap() error { return l.error }

// LostPermission returns the reason why a long-running request lost its permission, or nil if it did not. ctx must
// be derived from Session.Follow. ErrorResponseOf turns the error into a response.
func LostPermission(ctx context.Context) error {
	var lost *lostPermission
	if !errors.As(context.Cause(ctx), &lost) {
		return nil
	}

	// The denial is noted here, because reauthorize holds a lock and must not wait for the audit log.
	lost.note(lost.error)
	return lost.error
}
