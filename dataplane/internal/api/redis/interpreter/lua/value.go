// Package lua implements Lua 5.1: values, tables, coroutines, and a compiler that turns a text into Go closures.
// Package lualib provides the libraries, and package interpreter uses both. ../DESIGN.md explains why we wrote our own.
//
// A Lua error is a panic with an *Error, which State.Try recovers. The package does no I/O, and limits neither time
// nor memory.
package lua

import (
	"errors"
	"math"
	"math/big"
	"strconv"
	"strings"
)

// Value is nil, a bool, a float64, a string, a *Table, a *Function, a *Coroutine or Null.
// Calls share slices of values, so a function must change neither its arguments nor the results of another function.
type Value = any

// Null is the value of cjson.null, and the only one whose Lua type is userdata.
type Null struct{}

const (
	// Spaces contains the characters that C's isspace accepts.
	Spaces = " \t\n\v\f\r"
	// textDigits is the precision of a number that Lua converts to a string.
	textDigits = 14
	// maxParsedDigits is the length beyond which strconv.ParseFloat can misplace the decimal point.
	maxParsedDigits = 800
)

// TypeName returns the result of Lua's function type.
func TypeName(v Value) string {
	switch v.(type) {
	case nil:
		return "nil"
	case bool:
		return "boolean"
	case float64:
		return "number"
	case string:
		return "string"
	case *Table:
		return "table"
	case *Function:
		return "function"
	case *Coroutine:
		return "thread"
	}
	return "userdata"
}

// IsTrue reports whether a value is neither nil nor false.
func IsTrue(v Value) bool {
	if b, ok := v.(bool); ok {
		return b
	}
	return v != nil
}

// At returns an element of a list, or nil beyond its end.
func At(values []Value, i int) Value {
	if i < len(values) {
		return values[i]
	}
	return nil
}

// ToText converts a number or a string to a string.
func ToText(v Value) (string, bool) {
	if n, ok := v.(float64); ok {
		return FormatNumber(n, textDigits), true
	}
	text, ok := v.(string)
	return text, ok
}

// ToNumber converts a number or a numeric string to a number.
func ToNumber(v Value) (float64, bool) {
	if text, ok := v.(string); ok {
		return parseNumber(strings.Trim(BeforeZero(text), Spaces))
	}
	n, ok := v.(float64)
	return n, ok
}

// BeforeZero returns the part of a string before its first zero byte, which is all that a C function sees.
func BeforeZero(text string) string {
	before, _, _ := strings.Cut(text, "\x00")
	return before
}

// CutSign removes a plus or a minus from the start of a string.
func CutSign(text string) (rest string, isNegative bool) {
	if rest, ok := strings.CutPrefix(text, "+"); ok {
		return rest, false
	}
	return strings.CutPrefix(text, "-")
}

// negativeNaN is the result of an invalid operation on amd64. Its bits differ from those of math.NaN, which a script
// could notice by packing them.
var negativeNaN = math.Float64frombits(0xfff8 << 48)

// parseNumber is C's strtod, for a whole string.
func parseNumber(text string) (float64, bool) {
	switch rest, isNegative := CutSign(text); {
	case strings.EqualFold(rest, "nan") && isNegative:
		return negativeNaN, true
	case strings.EqualFold(rest, "nan"):
		return math.Copysign(negativeNaN, 1), true
	case strings.ContainsAny(rest, "xX") && !strings.ContainsAny(rest, "pP"):
		text += "p0" // unlike C, Go requires an exponent after a hexadecimal number
	}

	n, err := strconv.ParseFloat(text, 64)
	isParsed := err == nil || errors.Is(err, strconv.ErrRange) // an overflow yields infinity, as in C
	isValid := isParsed && !strings.Contains(text, "_")        // only Go allows underscores
	if isValid && len(text) > maxParsedDigits {
		if exact, ok := new(big.Rat).SetString(text); ok && exact.Sign() != 0 {
			n, _ = exact.Float64()
		}
	}
	return n, isValid
}

// FormatNumber is C's %g.
func FormatNumber(n float64, digits int) string {
	if IsFinite(n) {
		return strconv.FormatFloat(n, 'g', digits, 64)
	}

	text := "inf"
	if math.IsNaN(n) {
		text = "nan"
	}
	if math.Signbit(n) {
		return "-" + text
	}
	return text
}

// IsFinite reports whether a number is neither infinite nor NaN.
func IsFinite(n float64) bool { return !math.IsInf(n, 0) && !math.IsNaN(n) }

// Truncate converts a number to an integer as C does on amd64, regardless of the node's architecture.
func Truncate(n float64) int64 {
	if math.Abs(n) < 1<<63 {
		return int64(n)
	}
	return math.MinInt64
}
