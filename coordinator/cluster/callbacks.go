package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
)

// DefaultHookTimeout is the default of Config.HookTimeout. The coordinators cancel a move
// that makes no progress for the same time.
const DefaultHookTimeout = 10 * time.Minute

var (
	errHookTimeout = errors.New("the hook made no progress within Config.HookTimeout")
	errHookExited  = errors.New("the hook exited its goroutine with runtime.Goexit")
)

// callbacks are the application functions that are currently running on goroutines of the client.
type callbacks struct {
	mu      sync.Mutex
	running map[string]int // the number of running calls, by name
}

// call runs a function of the application. name identifies it in messages to operators.
func (c *callbacks) call(name string, f func()) {
	c.add(name, 1)
	defer c.add(name, -1)
	runCallback(f)
}

// add adjusts the number of running calls of a callback by n.
func (c *callbacks) add(name string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == nil {
		c.running = make(map[string]int)
	}
	c.running[name] += n
	if c.running[name] == 0 {
		delete(c.running, name)
	}
}

// names returns the names of the running callbacks.
func (c *callbacks) names() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Join(slices.Sorted(maps.Keys(c.running)), ", ")
}

// runCallback does nothing but call f. It appears on the stack of every callback and nowhere
// else, which is how isCallback recognizes one.
func runCallback(f func()) { f() }

// runCallbackName is the name under which runCallback appears in a stack trace.
var runCallbackName = runtime.FuncForPC(reflect.ValueOf(runCallback).Pointer()).Name()

// isCallback reports whether its caller runs inside a callback of a client. Such a caller
// must not wait until all callbacks have returned.
func isCallback() bool {
	const skip = 2 // runtime.Callers and isCallback
	callers := make([]uintptr, 64)
	n := runtime.Callers(skip, callers)
	for n == len(callers) { // the stack may be deeper than the buffer
		callers = make([]uintptr, 2*n)
		n = runtime.Callers(skip, callers)
	}

	frames := runtime.CallersFrames(callers[:n])
	for more := n > 0; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		if frame.Function == runCallbackName {
			return true
		}
	}
	return false
}

// hookCall tracks the timeout of one call of a hook.
type hookCall struct {
	timeout *time.Timer   // cancels the hook's context when it fires
	limit   time.Duration // how long the hook may run without progress
}

// noteProgress restarts the timeout, unless it has already fired.
func (call *hookCall) noteProgress() {
	if call.timeout.Stop() {
		call.timeout.Reset(call.limit)
	}
}

// callHook calls a hook and returns its error. A panic or runtime.Goexit also becomes an error.
// After Config.HookTimeout without progress, callHook cancels the hook's context and calls onTimeout,
// but still waits for the hook, because two calls of a hook must never overlap.
func (c *Client) callHook(
	ctx context.Context, name string, onTimeout func(), hook func(ctx context.Context, call *hookCall) error,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	call := &hookCall{limit: c.config.HookTimeout}
	call.timeout = time.AfterFunc(call.limit, func() {
		c.log.Warn("hook made no progress; cancelling its context", "hook", name, "after", call.limit)
		cancel(errHookTimeout)
		onTimeout()
	})
	defer call.timeout.Stop()

	// The hook runs on its own goroutine, so that runtime.Goexit cannot end ours.
	result := make(chan error, 1)
	go func() {
		err := errHookExited // replaced if the hook returns or panics
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("hook panicked: %v\n%s", p, debug.Stack())
			}
			result <- err
		}()
		c.callbacks.call(name, func() { err = hook(ctx, call) })
	}()

	err := <-result
	if err != nil && errors.Is(context.Cause(ctx), errHookTimeout) {
		return fmt.Errorf("%w: %w", errHookTimeout, err)
	}
	return err
}

// newHookRetry returns the backoff for a failing hook. It uses no jitter, so that
// the simulation can replay a seed.
func newHookRetry() *backoff.ExponentialBackOff {
	return &backoff.ExponentialBackOff{
		InitialInterval: hookRetryMin,
		MaxInterval:     hookRetryMax,
		Multiplier:      backoff.DefaultMultiplier,
	}
}
