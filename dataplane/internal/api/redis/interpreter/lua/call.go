package lua

import "fmt"

// Call gives a Go function access to its arguments. Its methods number them from 1, and raise a Lua error for one that
// is missing or of the wrong type.
type Call struct {
	*State
	Args []Value
}

// callerLevel is the argument of State.Position for the function that has called the running one.
const callerLevel = 1

// Fail raises an error with the position of the caller.
func (c Call) Fail(format string, args ...any) {
	c.Throw(c.Position(callerLevel) + fmt.Sprintf(format, args...))
}

// Abort raises an error that the script cannot catch. Use it where Redis would succeed, because a script that caught
// the error would continue with a wrong result.
func (c Call) Abort(format string, args ...any) {
	panic(&Error{Value: c.Position(callerLevel) + fmt.Sprintf(format, args...), Line: c.innermostLine(), IsFatal: true})
}

// Decline raises an error for a missing feature. Unlike that of Abort, the error can be caught, because scripts probe
// for such features. If the error is not caught, the client sees it as it would see that of Abort.
func (c Call) Decline(v Value) {
	panic(&Error{Value: v, Line: c.innermostLine(), IsUnsupported: true})
}

// Require rejects argument i with the given reason unless ok is true.
func (c Call) Require(ok bool, i int, reason string) {
	if !ok {
		c.rejectArgument(i, reason)
	}
}

func (c Call) rejectArgument(i int, reason string) {
	c.Fail("bad argument #%d to '%s' (%s)", i, c.frames[c.depth-1].function.name, reason)
}

func (c Call) requireType(ok bool, i int, want string) {
	if ok {
		return
	}
	got := "no value"
	if i <= len(c.Args) {
		got = TypeName(c.Arg(i))
	}
	c.rejectArgument(i, want+" expected, got "+got)
}

// Arg returns an argument, or nil if it is missing.
func (c Call) Arg(i int) Value { return At(c.Args, i-1) }

// Any returns an argument of any type.
func (c Call) Any(i int) Value {
	c.Require(i <= len(c.Args), i, "value expected")
	return c.Arg(i)
}

// Table returns an argument that is a table.
func (c Call) Table(i int) *Table {
	t, ok := c.Arg(i).(*Table)
	c.requireType(ok, i, "table")
	return t
}

// Function returns an argument that is a function.
func (c Call) Function(i int) *Function {
	f, ok := c.Arg(i).(*Function)
	c.requireType(ok, i, "function")
	return f
}

// Text returns an argument as a string.
func (c Call) Text(i int) string {
	text, ok := ToText(c.Arg(i))
	c.requireType(ok, i, "string")
	return text
}

// Number returns an argument as a number.
func (c Call) Number(i int) float64 {
	n, ok := ToNumber(c.Arg(i))
	c.requireType(ok, i, "number")
	return n
}

// Int returns an argument as a 32-bit C int.
func (c Call) Int(i int) int { return int(int32(Truncate(c.Number(i)))) }

// TextOr is like Text, but returns otherwise for a missing or nil argument.
func (c Call) TextOr(i int, otherwise string) string {
	if c.Arg(i) == nil {
		return otherwise
	}
	return c.Text(i)
}

// IntOr is like Int, but returns otherwise for a missing or nil argument.
func (c Call) IntOr(i, otherwise int) int {
	if c.Arg(i) == nil {
		return otherwise
	}
	return c.Int(i)
}
