package lua

import (
	"fmt"
	"slices"
)

// These are Lua's limits for nested calls.
const (
	maxCalls   = 20_000 // all calls of one coroutine
	maxGoCalls = 200    // the calls made by libraries and metamethods
)

// Function is a function of Go or of Lua.
type Function struct {
	// These fields are set for a Go function.
	name   string
	native func(Call) []Value

	// These fields are set for a Lua function.
	code     *code
	upvalues []*Value // the variables that it has captured from outer functions
}

// NewFunction wraps a Go function, which any State can then call. name appears in errors about its arguments.
func NewFunction(name string, f func(Call) []Value) *Function {
	return &Function{name: name, native: f}
}

// IsNative reports whether the function is written in Go.
func (f *Function) IsNative() bool { return f.native != nil }

// code is a compiled function. It is immutable.
type code struct {
	chunk      string // names the source text in errors
	parameters []*variable
	arg        *variable // the table of extra arguments, which Lua 5.1 has inherited from 5.0
	usesDots   bool      // the body uses "...", in which case the Lua variable arg holds nil
	slots      int       // the most local variables that exist at a time
	body       statement
}

// frame is a call in progress. The next call at the same depth reuses it.
type frame struct {
	*State    // the owner of the frame; never nil
	function  *Function
	slots     []Value   // the local variables
	dots      []Value   // the extra arguments, which "..." yields
	line      int       // an operation that can fail sets the line first
	outgoing  []Value   // what "return" passes on: the results, or the arguments of a tail call
	tail      *Function // the function that replaces this one in a tail call
	tailCalls int       // the number of functions that tail calls have replaced in this frame
}

// stack contains the active calls of one coroutine.
type stack struct {
	frames []*frame
	depth  int // the number of frames in use
}

// State runs functions. It is not safe for concurrent use. Call Close at the end.
type State struct {
	Globals    *Table
	StringMeta *Table

	stack                       // the calls of the running coroutine, or of the script itself outside coroutines
	goCalls int                 // the number of nested calls of State.Call
	running *Coroutine          // nil outside coroutines
	started map[*Coroutine]bool // the coroutines whose goroutines are alive
}

// Error is an error of a running script.
type Error struct {
	Value   Value
	Line    int  // the line of the innermost Lua function
	IsFatal bool // Redis would not have failed, so the script must not catch this error
	// IsUnsupported means that Holdfast lacks what the script has used, but the script may catch the error.
	IsUnsupported bool
}

// Run calls a function, and returns its results or any error.
func (s *State) Run(f Value, args ...Value) (results []Value, err *Error) {
	depth := s.depth
	goCalls := s.goCalls
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case *Error:
			err = cause
		default:
			text := fmt.Sprint("bug in Holdfast's interpreter: ", cause)
			err = &Error{Value: text, Line: s.innermostLine(), IsFatal: true}
		}

		// A panic skips the statements that decrement these counters.
		s.depth = depth
		s.goCalls = goCalls
	}()

	return s.Call(f, args...), nil
}

// Try is like Run, but does not catch the errors of Abort. Library functions such as pcall use it.
func (s *State) Try(f Value, args ...Value) ([]Value, *Error) {
	results, err := s.Run(f, args...)
	if err != nil && err.IsFatal {
		panic(err)
	}
	return results, err
}

// Call calls a function from Go. That function cannot yield.
func (s *State) Call(f Value, args ...Value) []Value {
	if s.goCalls >= maxGoCalls {
		s.Raise("C stack overflow")
	}
	s.goCalls++
	results := s.call(s.callable(f, args, ""))
	s.goCalls--
	return results
}

// callable returns the function that runs when a value is called, and its arguments.
func (s *State) callable(v Value, args []Value, name string) (*Function, []Value) {
	if f, ok := v.(*Function); ok {
		return f, args
	}

	f, ok := s.Metatable(v).Get("__call").(*Function)
	if !ok {
		s.raiseType("call", v, name)
	}
	return f, append([]Value{v}, args...)
}

// call runs a function in the next frame. Unlike Call, it allows the function to yield.
func (s *State) call(function *Function, args []Value) []Value {
	if s.depth == len(s.frames) {
		if s.depth == maxCalls {
			s.Raise("stack overflow")
		}
		s.frames = append(s.frames, &frame{State: s})
	}

	f := s.frames[s.depth]
	s.depth++
	f.function = function
	f.tailCalls = 0

	var results []Value
	if function.IsNative() {
		results = function.native(Call{s, args})
	} else {
		results = f.run(args)
	}
	s.depth--
	return results
}

// run runs the frame's Lua function, and then each of its tail calls in the same frame.
func (f *frame) run(args []Value) []Value {
	for {
		f.bind(args)
		ending := f.function.code.body(f)
		outgoing := f.outgoing
		f.outgoing = nil
		clear(f.slots)
		if ending != flowTailCall {
			return outgoing
		}

		f.function = f.tail
		f.tailCalls++
		args = outgoing
	}
}

// bind assigns the arguments of a call to the function's parameters.
func (f *frame) bind(args []Value) {
	c := f.function.code
	f.slots = slices.Grow(f.slots[:0], c.slots)[:c.slots]
	f.declare(c.parameters, args)

	f.dots = args[min(len(args), len(c.parameters)):]
	if c.arg == nil { // the function takes no extra arguments
		return
	}
	if c.usesDots {
		c.arg.declare(f, nil)
		return
	}

	const otherKeys = 1 // the key "n"
	extra := &Table{array: slices.Clone(f.dots)}
	extra.resize(len(f.dots), otherKeys)
	extra.Set("n", float64(len(f.dots)))
	c.arg.declare(f, extra)
}

func (f *frame) declare(variables []*variable, values []Value) {
	for i, v := range variables {
		v.declare(f, At(values, i))
	}
}

// Position returns a prefix for an error, such as "user_script:1: ". Level 0 is the running function, and 1 is its
// caller. Go functions and the callers in tail calls have no position.
func (s *State) Position(level int) string {
	for _, f := range slices.Backward(s.frames[:s.depth]) {
		if level == 0 && !f.function.IsNative() {
			return fmt.Sprintf("%s:%d: ", f.function.code.chunk, f.line)
		}
		level -= 1 + f.tailCalls
	}
	return ""
}

// innermostLine returns the current line of the innermost Lua function, or 1 if none is running.
func (s *State) innermostLine() int {
	for _, f := range slices.Backward(s.frames[:s.depth]) {
		if !f.function.IsNative() {
			return f.line
		}
	}
	return 1
}

// Throw raises an error with any value.
func (s *State) Throw(v Value) { panic(&Error{Value: v, Line: s.innermostLine()}) }

// Raise raises an error with the position of the running function.
func (s *State) Raise(format string, args ...any) {
	s.Throw(s.Position(0) + fmt.Sprintf(format, args...))
}

// raiseType raises an error about an operand of the wrong type. name is a description such as "local 'a'", or empty.
func (s *State) raiseType(operation string, v Value, name string) {
	if name == "" {
		s.Raise("attempt to %s a %s value", operation, TypeName(v))
	}
	s.Raise("attempt to %s %s (a %s value)", operation, name, TypeName(v))
}
