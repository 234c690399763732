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
	frames := runtime.CallersFrames(wholeStack())
	for {
		frame, more := frames.Next()
		if frame.Function == runCallbackName {
			return true
		}
		if !more {
			return false
		}
	}
}

// wholeStack returns the program counters of the calling goroutine, however deep its stack is.
func wholeStack() []uintptr {
	const skip = 2 // runtime.Callers and wholeStack
	for size := 64; ; size *= 2 {
		callers := make([]uintptr, size)
		if n := runtime.Callers(skip, callers); n < size {
			return callers[:n]
		}
	}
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

	err := c.callbacks.callIsolated(name, func() error { return hook(ctx, call) })
	if err != nil && errors.Is(context.Cause(ctx), errHookTimeout) {
		return fmt.Errorf("%w: %w", errHookTimeout, err)
	}
	return err
}

// callIsolated is like call, but turns a panic or runtime.Goexit into an error. The hook runs on its own goroutine, so
// that runtime.Goexit cannot end the caller's.
func (c *callbacks) callIsolated(name string, hook func() error) error {
	result := make(chan error, 1)
	go func() {
		err := errHookExited // replaced if the hook returns or panics
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("hook panicked: %v\n%s", p, debug.Stack())
			}
			result <- err
		}()
		c.call(name, func() { err = hook() })
	}()
	return <-result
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
