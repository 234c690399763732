package lua

import "iter"

// These are the results of coroutine.status.
const (
	statusSuspended = "suspended"
	statusRunning   = "running"
	statusNormal    = "normal"
	statusDead      = "dead"
)

// Coroutine is a Lua thread. Its goroutine starts when it is first resumed.
type Coroutine struct {
	body    *Function
	status  string
	stack   stack
	goCalls int     // State.goCalls while the body itself runs
	passed  []Value // the values that Resume and Yield exchange
	err     *Error  // the error that has ended the body

	// These functions come from iter.Pull, and are nil until the coroutine is first resumed.
	next  func() (struct{}, bool)
	yield func(struct{}) bool
	stop  func()
}

// NewCoroutine returns a suspended coroutine.
func NewCoroutine(body *Function) *Coroutine { return &Coroutine{body: body, status: statusSuspended} }

// Status returns the result of coroutine.status.
func (co *Coroutine) Status() string { return co.status }

// Running returns the running coroutine, or nil.
func (s *State) Running() *Coroutine { return s.running }

// Resume runs a coroutine until it yields, returns or fails.
func (s *State) Resume(co *Coroutine, args []Value) ([]Value, *Error) {
	if co.status != statusSuspended {
		return nil, &Error{Value: "cannot resume " + co.status + " coroutine"}
	}

	co.passed = args
	if s.switchTo(co) {
		co.status = statusSuspended
		return co.passed, nil
	}

	co.status = statusDead
	delete(s.started, co)
	if co.err != nil && co.err.IsFatal { // a script must not catch such an error by running in a coroutine
		panic(co.err)
	}
	return co.passed, co.err
}

// switchTo runs a coroutine on its own stack until it yields or ends, and then restores the caller's state.
func (s *State) switchTo(co *Coroutine) (hasYielded bool) {
	caller := *s
	if caller.running != nil {
		caller.running.status = statusNormal
		defer func() { caller.running.status = statusRunning }()
	}

	co.status = statusRunning
	co.goCalls = s.goCalls + 1
	if co.next == nil {
		s.start(co) // the body begins in State.Run, which increments s.goCalls itself
	} else {
		s.goCalls = co.goCalls
	}

	s.running = co
	s.stack = co.stack
	_, hasYielded = co.next()

	co.stack = s.stack
	s.stack = caller.stack
	s.running = caller.running
	s.goCalls = caller.goCalls
	return hasYielded
}

func (s *State) start(co *Coroutine) {
	if s.started == nil {
		s.started = map[*Coroutine]bool{}
	}
	s.started[co] = true

	co.next, co.stop = iter.Pull(func(yield func(struct{}) bool) {
		co.yield = yield
		co.passed, co.err = s.Run(co.body, co.passed...)
	})
}

// Yield suspends the running coroutine, and returns the arguments of the next Resume.
func (s *State) Yield(values []Value) []Value {
	co := s.running
	if co == nil || s.goCalls > co.goCalls {
		s.Raise("attempt to yield across metamethod/C-call boundary")
	}

	co.passed = values
	if !co.yield(struct{}{}) {
		panic(&Error{IsFatal: true}) // Close has stopped the coroutine, so unwind its goroutine past any pcall
	}
	return co.passed
}

// Close ends the goroutines of suspended coroutines.
func (s *State) Close() {
	for co := range s.started {
		co.stop()
	}
}
