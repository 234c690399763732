// Package lifecycle ties the parts of a coordinator to one lifetime. Each part starts its goroutines and
// registers its connections with the coordinator's Scope, so that a failure or a panic in one part stops
// all parts, and the coordinator's shutdown waits for all of them. The package never terminates the process.
package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// errStopping means that the coordinator has begun to stop.
var errStopping = errors.New("the coordinator is stopping")

// Scope is the lifetime of one coordinator. Its methods are safe for concurrent use.
type Scope struct {
	log       *slog.Logger
	startedAt time.Time
	ctx       context.Context // ctx is cancelled when the coordinator stops
	cancel    context.CancelFunc
	shutDown  func(context.Context) error

	mu struct {
		sync.Mutex
		stopping bool           // Stop was called, so nothing new may start
		err      error          // why the coordinator stopped by itself
		closers  []func() error // see CloseOnStop; immutable once stopping is set
	}
	goroutines sync.WaitGroup // Go adds to it under mu, and only until the coordinator is stopping
	pending    pendingSteps

	stopOnce sync.Once
	stopped  chan struct{} // stopped is closed when shutDown has returned
	stopErr  error         // the result of shutDown; it may be read once stopped is closed
}

// New returns a running scope. Stop calls shutDown once, on a separate goroutine.
// shutDown must call Cancel, and then CloseAndWait.
func New(log *slog.Logger, shutDown func(context.Context) error) *Scope {
	s := &Scope{log: log, startedAt: time.Now(), shutDown: shutDown, stopped: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Context returns a context that is cancelled when the coordinator stops.
func (s *Scope) Context() context.Context { return s.ctx }

// Logger returns the coordinator's logger.
func (s *Scope) Logger() *slog.Logger { return s.log }

// Now returns the coordinator's monotonic clock: the time since New.
func (s *Scope) Now() time.Duration { return time.Since(s.startedAt) }

// Go runs work on a goroutine that CloseAndWait waits for. It returns false if the coordinator is
// stopping.
func (s *Scope) Go(work func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.stopping {
		return false
	}

	s.goroutines.Go(func() {
		defer s.StopOnPanic()
		work()
	})
	return true
}

// StopOnPanic turns a panic into a failure of the coordinator, because an embedding application must keep
// running. Every goroutine of the coordinator defers StopOnPanic.
func (s *Scope) StopOnPanic() {
	if p := recover(); p != nil {
		s.Fail(panicError(p))
	}
}

// RecoverTo stores a panic of the calling function in err. The caller defers RecoverTo.
func RecoverTo(err *error) {
	if p := recover(); p != nil {
		*err = panicError(p)
	}
}

// panicError returns a recovered panic as an error.
func panicError(p any) error { return fmt.Errorf("panic: %v\n%s", p, debug.Stack()) }

// CloseOnStop registers a function for CloseAndWait to call. If the coordinator is already stopping,
// CloseOnStop calls it immediately and returns an error.
func (s *Scope) CloseOnStop(closer func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.stopping {
		return errors.Join(errStopping, closer())
	}
	s.mu.closers = append(s.mu.closers, closer)
	return nil
}

// Fail stops the coordinator because of an error. Fail does not wait for the shutdown.
func (s *Scope) Fail(err error) {
	if s.Stop(context.Background(), err) {
		s.log.Error("coordinator stops", "err", err)
	}
}

// Stop begins to stop the coordinator, and passes ctx to shutDown. It returns false if the coordinator
// is already stopping. A non-nil reason cancels Context immediately. A nil reason means that the application
// asked for the stop, and the goroutines then keep running until Cancel.
func (s *Scope) Stop(ctx context.Context, reason error) (first bool) {
	s.stopOnce.Do(func() {
		first = true
		s.mu.Lock()
		s.mu.stopping = true
		s.mu.err = reason
		s.mu.Unlock()

		if reason != nil {
			s.cancel()
		}
		go func() {
			defer close(s.stopped)
			s.stopErr = s.shutDown(ctx)
		}()
	})
	return first
}

// Cancel cancels Context.
func (s *Scope) Cancel() { s.cancel() }

// CloseAndWait runs all closers at the same time, and then waits for all goroutines. If the disk hangs,
// CloseAndWait returns only when the disk responds.
func (s *Scope) CloseAndWait() error {
	// The list is immutable after Stop. Taking mu could block, because a late CloseOnStop runs its closer under it.
	closers := s.mu.closers

	errs := make([]error, len(closers))
	var closing sync.WaitGroup
	for i, closer := range closers {
		closing.Go(func() { errs[i] = closer() })
	}
	closing.Wait()

	// The wait cannot fail. It runs as a step so that PendingSteps names it if it hangs.
	_ = s.Step("stop goroutines", func() error {
		s.goroutines.Wait()
		return nil
	})
	return errors.Join(errs...)
}

// Wait waits until shutDown has returned, and returns its error. If ctx is done first, hasStopped is false.
func (s *Scope) Wait(ctx context.Context) (hasStopped bool, err error) {
	select {
	case <-s.stopped:
	case <-ctx.Done():
	}

	// If both happened, report the completed shutdown.
	select {
	case <-s.stopped:
		return true, s.stopErr
	default:
		return false, nil
	}
}

// Err returns why the coordinator stopped by itself, or nil.
func (s *Scope) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.err
}

// Sleep waits for d, or until the coordinator stops.
func (s *Scope) Sleep(d time.Duration) {
	wait.Sleep(s.ctx, d)
}

// WaitTick waits until Now is the next multiple of interval, so that loops with related intervals share their
// wake-ups, which cost more CPU time than their work. WaitTick returns false when the coordinator stops.
func (s *Scope) WaitTick(interval time.Duration) bool {
	s.Sleep(interval - s.Now()%interval)
	return s.ctx.Err() == nil
}

// Step runs a step that uses the disk or waits for other processes. PendingSteps lists it while it runs.
func (s *Scope) Step(name string, do func() error) error {
	step := &pendingStep{name: name, since: time.Now()}
	s.pending.add(step)
	defer s.pending.remove(step)
	return do()
}

// PendingSteps returns the steps under way with their durations, or "".
func (s *Scope) PendingSteps() string { return s.pending.describe(time.Now()) }

// pendingSteps tracks the running steps that may block, so that the errors of Start and Close can name
// the one that hangs.
type pendingSteps struct {
	mu    sync.Mutex
	steps []*pendingStep
}

type pendingStep struct {
	name  string
	since time.Time
}

func (p *pendingSteps) add(step *pendingStep) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.steps = append(p.steps, step)
}

func (p *pendingSteps) remove(step *pendingStep) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.steps = slices.DeleteFunc(p.steps, func(other *pendingStep) bool { return other == step })
}

func (p *pendingSteps) describe(now time.Time) string {
	p.mu.Lock()
	defer p.mu.Unlock()

	var steps []string
	for _, step := range p.steps {
		steps = append(steps, fmt.Sprintf("%s (%v)", step.name, now.Sub(step.since).Round(time.Millisecond)))
	}
	slices.Sort(steps)
	return strings.Join(steps, ", ")
}
