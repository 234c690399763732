package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v5"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// retryWindow is how long a write may be retried after its first attempt with an unknown outcome. The servers remember
// its Idempotency-Key for 10 minutes. If their clocks run 10 % fast and the client's runs 10 % slow, the client
// measures only 8.2 minutes. The window is shorter still, to allow for requests that the network delays.
const retryWindow = 6 * time.Minute

// These are the first and the longest delay between two attempts.
const firstRetryDelay, maxRetryDelay = 10 * time.Millisecond, 500 * time.Millisecond

var (
	errIdempotencyKeyExpired = errors.New("not retried, because the servers may have forgotten the Idempotency-Key")
	errNoTimeLeft            = fmt.Errorf("too little time for another attempt: %w", context.DeadlineExceeded)
)

// A retrier makes the attempts at one operation, and remembers what they have revealed about its outcome.
type retrier struct {
	client    *Client
	op        *operation
	servers   []string // the attempts use the servers in this order, and start again at the end
	target    string   // the server that direct routing has chosen, or ""
	startedAt time.Time
	delays    *backoff.ExponentialBackOff

	attempts      int
	unknown       unknownAttempt
	lastErr       *Error // the error that caused the latest retry, or nil
	reachedServer bool   // a Holdfast server may have received an attempt, so Config.FailFast no longer applies
	reachedMaxAge bool   // the server closed the last attempt's connection because of its age
}

// do executes the operation. It tries one server after another until one gives a final
// response or the deadline passes. It retries a write even after an attempt with an unknown outcome,
// because all attempts share one Idempotency-Key. From then on, only a success is conclusive.
func (c *Client) do(ctx context.Context, op *operation) (*response, error) {
	if e := op.validate(); e != nil {
		return nil, e
	}
	ctx, cancel := c.withDefaultTimeout(ctx)
	defer cancel()
	return c.newRetrier(ctx, op).run(ctx)
}

// run makes attempts until one succeeds, or until the operation must not be retried. ErrNotFound and ErrNotModified
// come with their response.
func (r *retrier) run(ctx context.Context) (*response, error) {
	for {
		resp, e := r.try(ctx)
		if e == nil {
			return resp, nil
		}
		if err := r.prepareRetry(ctx, e); err != nil {
			return resp, err
		}
	}
}

// newRetrier prepares the attempts at op. With direct routing, it may wait for the partition map.
func (c *Client) newRetrier(ctx context.Context, op *operation) *retrier {
	r := &retrier{
		client:    c,
		op:        op,
		startedAt: time.Now(),
		delays:    newDelays(firstRetryDelay, maxRetryDelay),
		unknown:   op.earlier,
	}
	r.servers, r.target = c.chooseServers(ctx, op)
	return r
}

// restart prepares the next poll of a Wait, after run has returned. The poll stays with the server that responded
// last, unless that server closed the connection because of its age, which is a request to spread the load anew.
func (r *retrier) restart(ctx context.Context) {
	last := (r.attempts - 1) % len(r.servers)
	r.servers = slices.Concat(r.servers[last:], r.servers[:last])
	if r.reachedMaxAge {
		r.servers, r.target = r.client.chooseServers(ctx, r.op)
	}

	r.attempts = 0
	r.lastErr = nil
	r.startedAt = time.Now()
	r.delays.Reset()
}

// newDelays returns delays that double from first to longest. Each has up to 50 % of jitter.
func newDelays(first, longest time.Duration) *backoff.ExponentialBackOff {
	delays := &backoff.ExponentialBackOff{
		InitialInterval:     first,
		RandomizationFactor: 0.5,
		Multiplier:          2,
		MaxInterval:         longest,
	}
	delays.Reset()
	return delays
}

// try makes the next attempt. Its error takes earlier attempts into account.
func (r *retrier) try(ctx context.Context) (*response, *Error) {
	at := attempt{
		op:        r.op,
		server:    r.servers[r.attempts%len(r.servers)],
		number:    r.attempts + 1,
		hasOthers: len(r.servers) > 1,
	}
	r.attempts++

	startedAt := time.Now()
	resp, e := r.tryWithinWindow(ctx, &at)
	r.reachedMaxAge = at.reachedMaxAge
	if r.target != "" && at.server == r.target {
		r.client.router.observe(resp, e, r.op.write)
	}

	if resp != nil {
		resp.info.Duration = time.Since(r.startedAt)
		resp.info.Attempts = r.attempts
	}
	if e == nil {
		resp.info.unknown = r.unknown.err // a transaction that wrote nothing does not settle an earlier attempt
		return resp, nil
	}
	if resp != nil { // the error is ErrNotFound or ErrNotModified
		e.Info = resp.info
	}
	return resp, r.recordFailure(e, startedAt)
}

// recordFailure notes a failed attempt, and returns the error of the operation so far.
func (r *retrier) recordFailure(e *Error, startedAt time.Time) *Error {
	r.unknown.record(e, startedAt)
	combined := r.unknown.combine(e)
	if e.Code == codeTokenRequired {
		hasUntried := r.attempts < len(r.servers)
		return skipServer(r.lastErr, combined, hasUntried)
	}

	// A response from another service usually means a wrong address. For a write, assume instead that it came from a
	// proxy that has passed the request on.
	wasSent := !errors.Is(e, errNotSent)
	if wasSent && (r.op.write || !e.isFromWrongServer()) {
		r.reachedServer = true
	}
	return combined
}

// codeTokenRequired means that a server would have to relay the request, which it cannot do without a token.
const codeTokenRequired = "token-required"

// skipServer returns the error to act on after a server has responded with e, whose code is codeTokenRequired. If an
// earlier server failed for another reason, the result is that server's lastErr, because it should have served the
// request. Otherwise the result is e, which skipServer marks as retryable until every server has been tried.
func skipServer(lastErr, e *Error, hasUntried bool) *Error {
	if lastErr != nil && lastErr.Code != codeTokenRequired {
		return lastErr
	}
	e.retryable = hasUntried
	return e
}

// tryWithinWindow makes an attempt that ends before the servers may forget an earlier one.
func (r *retrier) tryWithinWindow(ctx context.Context, at *attempt) (*response, *Error) {
	if r.unknown.exists() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, r.unknown.retryTimeLeft(), errIdempotencyKeyExpired)
		defer cancel()
	}
	return r.client.tryOnce(ctx, at)
}

// prepareRetry waits until the next attempt is due. If the operation must not be retried, it returns
// the final error instead.
func (r *retrier) prepareRetry(ctx context.Context, e *Error) error {
	triedAll := r.attempts >= len(r.servers)
	mayApplyTwice := r.op.lacksIdempotency && r.unknown.exists()
	failsFast := r.client.failFast && triedAll && !r.reachedServer
	if !e.retryable || mayApplyTwice || failsFast {
		return e
	}
	if ctx.Err() != nil {
		return moreInformative(r.lastErr, e).withStopReason(contextError(ctx))
	}

	r.lastErr = e
	pause := retryDelay(e)
	if triedAll { // back off only when no untried server is left
		pause = max(pause, r.delays.NextBackOff())
	}
	if err := r.wait(ctx, pause); err != nil {
		return e.withStopReason(err)
	}
	return nil
}

// wait pauses before the next attempt, or returns the reason why there cannot be one.
func (r *retrier) wait(ctx context.Context, pause time.Duration) error {
	if r.unknown.retryTimeLeft() <= pause {
		return errIdempotencyKeyExpired
	}

	// A write that the deadline cuts short has an unknown outcome, so it is better to report what is known now.
	deadline, _ := ctx.Deadline()
	if r.op.write && time.Until(deadline) < pause+responseGrace {
		return errNoTimeLeft
	}

	if pause == 0 {
		return nil
	}
	if !wait.Sleep(ctx, pause) {
		return contextError(ctx)
	}
	if r.unknown.retryTimeLeft() <= 0 { // the pause took longer than planned, as when the machine is suspended
		return errIdempotencyKeyExpired
	}
	return nil
}

// pauseBeforeWrite waits before the next round of a Batch or an Update. It returns an error if less than grace would
// remain for the round, because a round that the deadline cuts short has an unknown outcome.
func pauseBeforeWrite(ctx context.Context, pause, grace time.Duration) error {
	if deadline, _ := ctx.Deadline(); time.Until(deadline) < pause+grace {
		return errNoTimeLeft
	}
	if !wait.Sleep(ctx, pause) {
		return contextError(ctx)
	}
	return nil
}

// unknownAttempt remembers the first attempt at a write whose outcome is unknown. The zero value means that there
// has been no such attempt.
type unknownAttempt struct {
	err   *Error
	since time.Time // when the attempt began, which is when retryWindow starts
}

// exists reports whether any attempt has had an unknown outcome.
func (a *unknownAttempt) exists() bool { return a.err != nil }

// record remembers a failed attempt if it is the first one with an unknown outcome.
func (a *unknownAttempt) record(e *Error, startedAt time.Time) {
	if e.isUnknown() && !a.exists() {
		a.err = e
		a.since = startedAt
	}
}

// combine returns the error of the whole write after a failed attempt. Once the outcome of any attempt
// is unknown, so is that of the write.
func (a *unknownAttempt) combine(e *Error) *Error {
	if e.isUnknown() || !a.exists() {
		return e
	}

	unknown := *e
	unknown.Kind = ErrOutcomeUnknown
	unknown.Cause = a.err
	return &unknown
}

// retryTimeLeft returns how long the write may still be retried. There is no limit while no attempt can have been
// applied.
func (a *unknownAttempt) retryTimeLeft() time.Duration {
	if !a.exists() {
		return math.MaxInt64
	}
	return retryWindow - elapsed(a.since)
}

// elapsed returns the time since a moment. It uses the monotonic clock or the wall clock, whichever advanced
// more: the monotonic one may stop while the machine is suspended.
func elapsed(since time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(since), now.Round(0).Sub(since.Round(0))) // Round(0) selects the wall clock
}

// contextError returns why the context is done: its error, and the cause that the caller set.
func contextError(ctx context.Context) error {
	err := ctx.Err()
	cause := context.Cause(ctx)
	if errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// retryDelay returns how long to wait because of the server's Retry-After. The client
// also waits before it tries another server: if the partition's replicas are overloaded or full,
// every server gives the same response. The jitter keeps clients from retrying all at once.
func retryDelay(e *Error) time.Duration {
	switch e.Status {
	case http.StatusConflict:
		return e.RetryAfter / 10 // another attempt at the same write is in progress, and should end soon
	case http.StatusTooManyRequests, http.StatusInsufficientStorage:
		maxJitter := e.RetryAfter / 4
		return e.RetryAfter + rand.N(maxJitter+1) // rand.N panics for 0
	default:
		return 0
	}
}

// moreInformative chooses between the errors of the last two attempts. If the deadline cut the last attempt short,
// the previous error is more useful, unless it would hide that the last attempt may have been applied.
func moreInformative(previous, latest *Error) *Error {
	if previous == nil || previous.Code == codeTokenRequired {
		return latest // a server that was merely skipped does not explain the failure
	}

	wouldHideUnknown := latest.isUnknown() && !previous.isUnknown()
	if latest.hasResponse() || wouldHideUnknown {
		return latest
	}
	return previous
}
