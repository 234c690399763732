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

	running struct {
		sync.Mutex
		stopping   bool           // Stop was called, so nothing new may start
		err        error          // why the coordinator stopped by itself
		closers    []func() error // see CloseOnStop
		goroutines sync.WaitGroup
	}
	steps pendingSteps

	stopOnce sync.Once
	stopped  chan struct{} // stopped is closed when shutDown has returned
	stopErr  error         // the result of shutDown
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
	s.running.Lock()
	defer s.running.Unlock()
	if s.running.stopping {
		return false
	}

	s.running.goroutines.Go(func() {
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
	s.running.Lock()
	defer s.running.Unlock()
	if s.running.stopping {
		return errors.Join(errStopping, closer())
	}
	s.running.closers = append(s.running.closers, closer)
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
		s.running.Lock()
		s.running.stopping = true
		s.running.err = reason
		s.running.Unlock()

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
	closers := s.running.closers // no lock is needed, because the list does not change after Stop
	errs := make([]error, len(closers))
	var closing sync.WaitGroup
	for i, closer := range closers {
		closing.Go(func() { errs[i] = closer() })
	}
	closing.Wait()

	// The wait cannot fail. It runs as a step so that PendingSteps names it if it hangs.
	_ = s.Step("stop goroutines", func() error {
		s.running.goroutines.Wait()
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
	s.running.Lock()
	defer s.running.Unlock()
	return s.running.err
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

// Step runs a step that uses the disk or waits for other processes. PendingSteps lists it while it runs.
func (s *Scope) Step(name string, do func() error) error {
	pending := &s.steps
	step := &pendingStep{name: name, since: time.Now()}
	pending.mu.Lock()
	pending.steps = append(pending.steps, step)
	pending.mu.Unlock()

	defer func() {
		pending.mu.Lock()
		defer pending.mu.Unlock()
		pending.steps = slices.DeleteFunc(pending.steps, func(other *pendingStep) bool { return other == step })
	}()

	return do()
}

// PendingSteps returns the steps under way with their durations, or "".
func (s *Scope) PendingSteps() string {
	pending := &s.steps
	now := time.Now()
	pending.mu.Lock()
	defer pending.mu.Unlock()

	var steps []string
	for _, step := range pending.steps {
		steps = append(steps, fmt.Sprintf("%s (%v)", step.name, now.Sub(step.since).Round(time.Millisecond)))
	}
	slices.Sort(steps)
	return strings.Join(steps, ", ")
}
