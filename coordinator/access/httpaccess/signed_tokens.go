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
	// suspectTimeout is how long the token of a suspect may wait behind those of other suspects.
	suspectTimeout = 5 * time.Second
	// abandonedAfter ends the wait of a token whose client must have left, which a server does not always notice.
	abandonedAfter = time.Minute
	// tokensPerYield keeps a worker, and the requests that it wakes, from delaying heartbeats on a node with little CPU.
	tokensPerYield = 16
)

var errVerifierBusy = &RateError{Reason: "too many new tokens are waiting to be verified", Wait: time.Second}

// signedTokens verifies and caches signed tokens. Anyone can make a server verify a signature, so the CPU time for
// that is rationed, while cached tokens never wait.
type signedTokens struct {
	verifier atomic.Pointer[signedtoken.Verifier]
	cache    *signedtoken.Cache
	// workers holds a token for each goroutine that verifies, which limits that work to half of the cores.
	workers chan struct{}
	// jobs is unbuffered, so its senders form the queue, and each can leave it.
	jobs chan func()
	// suspects makes the addresses that have sent many invalid tokens share one place among the senders of jobs.
	suspects *semaphore.Weighted
	// queued limits the tokens that wait for that place, because every waiting token occupies a connection.
	queued *semaphore.Weighted
}

func newSignedTokens(cacheBytes, maxQueued int64) *signedTokens {
	t := &signedTokens{
		cache:    signedtoken.NewCache(cmp.Or(cacheBytes, defaultTokenMemory)),
		workers:  make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
		jobs:     make(chan func()),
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

// verify waits for a worker, verifies a token, and caches its claims.
//
// A token keeps its place for as long as its client waits. Reading a request costs about as much as verifying its
// token, so a rejected client would return and take the CPU time that the queue needs. The exception is a token whose
// address has become a suspect meanwhile, as isSuspect reports.
func (t *signedTokens) verify(ctx context.Context, token string, isSuspect func() bool) (*access.Claims, error) {
	wasSuspect := isSuspect()
	if wasSuspect {
		if err := t.enterAsSuspect(ctx); err != nil {
			return nil, err
		}
		defer t.suspects.Release(1)
	}

	var claims *access.Claims
	var err error = errVerifierBusy
	t.runOnWorker(ctx, func() {
		if wasSuspect || !isSuspect() {
			claims, err = t.verifier.Load().Verify(token)
		}
	})
	if err != nil {
		return nil, err
	}
	t.cache.Add(token, claims)
	return claims, nil
}

// runOnWorker queues f and waits for its end, or returns without it if the client leaves first. A worker verifies one
// token after another. If each request verified its own, it would first wait in the run queue behind the requests that
// are being read, and a crowd would arrive faster than it is verified.
func (t *signedTokens) runOnWorker(ctx context.Context, f func()) {
	ctx, cancel := context.WithTimeout(ctx, abandonedAfter)
	defer cancel()
	panicked := make(chan any, 1)
	job := func() {
		defer func() { panicked <- recover() }()
		f()
	}

	select {
	case t.jobs <- job:
	case t.workers <- struct{}{}:
		go t.work(job)
	case <-ctx.Done():
		return
	}
	if reason := <-panicked; reason != nil {
		panic(reason) // the server ends only the request
	}
}

// work runs a job, and then the queued ones until there are none.
func (t *signedTokens) work(job func()) {
	defer func() { <-t.workers }()
	for done := 1; ; done++ {
		job()
		if done%tokensPerYield == 0 {
			runtime.Gosched()
		}

		select {
		case job = <-t.jobs:
		default:
			return
		}
	}
}

// enterAsSuspect acquires t.suspects, unless too many tokens are waiting for it or the wait is too long.
func (t *signedTokens) enterAsSuspect(ctx context.Context) error {
	if !t.queued.TryAcquire(1) {
		return errVerifierBusy
	}
	defer t.queued.Release(1)

	ctx, cancel := context.WithTimeout(ctx, suspectTimeout)
	defer cancel()
	if err := t.suspects.Acquire(ctx, 1); err != nil {
		return errVerifierBusy
	}
	return nil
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

	address := s.address()
	claims, err := a.signed.verify(ctx, token, func() bool { return a.denials.isSuspect(address) })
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
