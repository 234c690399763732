package lua

import "fmt"

// Call is a call of a Go function. Its methods number the arguments from 1, and raise an error for a wrong one.
type Call struct {
	*State
	Args []Value
}

// Fail raises an error with the position of the caller.
func (c Call) Fail(format string, args ...any) { c.Throw(c.Position(1) + fmt.Sprintf(format, args...)) }

// Abort raises an error that the script cannot catch. Use it where Redis has no error: a script that caught the
// error would continue with a wrong result.
func (c Call) Abort(format string, args ...any) {
	panic(&Error{Value: c.Position(1) + fmt.Sprintf(format, args...), Line: c.innermostLine(), IsFatal: true})
}

// Decline raises an error for a missing feature that scripts probe for. If the script does not catch the error, it ends
// as after Abort.
func (c Call) Decline(v Value) {
	panic(&Error{Value: v, Line: c.innermostLine(), IsUnsupported: true})
}

// Require rejects an argument unless a condition holds.
func (c Call) Require(ok bool, i int, reason string) {
	if !ok {
		c.Fail("bad argument #%d to '%s' (%s)", i, c.frames[c.depth-1].function.name, reason)
	}
}

func (c Call) requireType(ok bool, i int, want string) {
	if !ok {
		c.Require(i <= len(c.Args), i, want+" expected, got no value")
		c.Require(false, i, want+" expected, got "+TypeName(c.Arg(i)))
	}
}

// Arg returns an argument that may be missing.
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

// Int returns an argument as an int of C, which has 32 bits.
func (c Call) Int(i int) int { return int(int32(Truncate(c.Number(i)))) }

// TextOr is Text for an optional argument.
func (c Call) TextOr(i int, otherwise string) string {
	if c.Arg(i) == nil {
		return otherwise
	}
	return c.Text(i)
}

// IntOr is Int for an optional argument.
func (c Call) IntOr(i, otherwise int) int {
	if c.Arg(i) == nil {
		return otherwise
	}
	return c.Int(i)
}
