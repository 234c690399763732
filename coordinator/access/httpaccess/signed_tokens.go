package httpaccess

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
)

const (
	// defaultTokenMemory is the default of Server.TokenMemory.
	defaultTokenMemory = 1 << 20
	// verifyTimeout is how long a token may wait for its verification.
	verifyTimeout = 5 * time.Second
)

var errVerifierBusy = &RateError{Reason: "too many new tokens are waiting to be verified", Wait: time.Second}

// signedTokens verifies and caches signed tokens. Anyone can make a server verify a signature, so the CPU time for
// that is rationed, while cached tokens never wait.
type signedTokens struct {
	verifier atomic.Pointer[signedtoken.Verifier]
	cache    *signedtoken.Cache
	// slots limits verification to half of the cores.
	slots *semaphore.Weighted
	// suspects queues the addresses that have sent many invalid tokens, so that together they compete for one slot.
	suspects *semaphore.Weighted
	// queued limits the length of that queue, because every waiting token occupies a connection.
	queued *semaphore.Weighted
}

func newSignedTokens(cacheBytes, maxQueued int64) *signedTokens {
	t := &signedTokens{
		cache:    signedtoken.NewCache(cmp.Or(cacheBytes, defaultTokenMemory)),
		slots:    semaphore.NewWeighted(int64(max(1, runtime.GOMAXPROCS(0)/2))),
		suspects: semaphore.NewWeighted(1),
		queued:   semaphore.NewWeighted(maxQueued),
	}
	t.setIssuers(nil)
	return t
}

// setIssuers must not be called concurrently with itself.
func (t *signedTokens) setIssuers(issuers []access.Issuer) {
	t.verifier.Store(signedtoken.NewVerifier(issuers, t.verifier.Load()))
}

// verify waits for a slot, verifies a token, and caches its claims.
func (t *signedTokens) verify(ctx context.Context, token string) (*access.Claims, error) {
	if err := t.slots.Acquire(ctx, 1); err != nil {
		return nil, errVerifierBusy
	}
	defer t.slots.Release(1)

	claims, err := t.verifier.Load().Verify(token)
	if err != nil {
		return nil, err
	}
	t.cache.Add(token, claims)
	return claims, nil
}

// verifySuspect is like verify, for an address that has sent many invalid tokens.
func (t *signedTokens) verifySuspect(ctx context.Context, token string) (*access.Claims, error) {
	if !t.queued.TryAcquire(1) {
		return nil, errVerifierBusy
	}
	defer t.queued.Release(1)

	if err := t.suspects.Acquire(ctx, 1); err != nil {
		return nil, errVerifierBusy
	}
	defer t.suspects.Release(1)
	return t.verify(ctx, token)
}

// identifySubject authenticates the caller by a signed token.
func (s *Session) identifySubject(ctx context.Context, token string) error {
	a := s.authorizer
	if a.policy.Load() == nil {
		return access.ErrNoPolicy
	}

	// Public routes show a subject nothing extra. They also count no failures, so forgers would go unnoticed there.
	if s.permission.isPublic {
		return ErrNoCredential
	}

	if claims, isCached := a.signed.cache.Get(token); isCached {
		if err := s.useClaims(claims); !errors.Is(err, access.ErrSignerChanged) {
			return err
		}
	}

	verify := a.signed.verify
	if a.denials.isSuspect(s.address()) {
		verify = a.signed.verifySuspect
	}
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	claims, err := verify(ctx, token)
	if err != nil {
		return err
	}
	return s.useClaims(claims)
}

// useClaims authenticates the caller of a verified token against the current policy and time.
func (s *Session) useClaims(claims *access.Claims) (err error) {
	s.claim = ""
	if s.caller, err = s.authorizer.policy.Load().AuthenticateClaims(claims, s.authorizer.now()); err != nil {
		s.claim = claims.Name()
	}
	return err
}

// IsSubject reports whether the caller presented a signed token. Such a caller must learn no address of the cluster.
func (s *Session) IsSubject() bool { return s != nil && s.caller.IsSubject() }

// SubjectName returns the caller's name if it presented a signed token, and otherwise "".
func (s *Session) SubjectName() string {
	if !s.IsSubject() {
		return ""
	}
	return s.Name()
}

// UnknownKeys counts, by issuer, the recent tokens that named an unknown key.
func (a *Authorizer) UnknownKeys() map[string]int64 {
	if a == nil {
		return nil
	}
	return a.signed.verifier.Load().UnknownKeys()
}
