// Package lualib provides the libraries that Redis gives a script, except for the table redis: the base functions,
// string, table, math, coroutine, bit, cjson, cmsgpack and struct. Package interpreter uses it. It does no I/O.
//
// Scripts share the libraries, so each table is read-only. A function that changes a table must call State.Writable.
package lualib

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

const (
	// maxValues is Lua's limit for the arguments and results of a library function together.
	maxValues = 8000
	// maxHandlerErrors limits how often xpcall passes the error of its handler to that handler.
	maxHandlerErrors = 200
	// maxChunkName is how much of a text Lua quotes when it names that text in an error.
	maxChunkName = 43
	// callerLevel selects the position of the function that has called a library function.
	callerLevel = 1
)

// missingGlobals exist in some version of Redis, so portable scripts probe for them.
var missingGlobals = strings.Fields("os load getfenv setfenv collectgarbage gcinfo newproxy")

// Functions are the functions of a library, by name.
type Functions map[string]func(lua.Call) []lua.Value

// Table returns a read-only table.
func (functions Functions) Table() *lua.Table {
	t := &lua.Table{IsReadOnly: true}
	for name, f := range functions {
		t.Set(name, lua.NewFunction(name, f))
	}
	return t
}

// unsupported adds stand-ins for functions that exist only in Redis. Calling one aborts the script.
func (functions Functions) unsupported(names string) Functions {
	for name := range strings.FieldsSeq(names) {
		functions[name] = func(c lua.Call) []lua.Value {
			c.Abort("Holdfast does not support the function '%s'", name)
			return nil
		}
	}
	return functions
}

// Return returns its arguments as the results of a function. A number must be a float64.
func Return(values ...lua.Value) []lua.Value { return values }

// Environment contains the libraries, which it provides to one script at a time.
type Environment struct {
	Globals    *lua.Table
	stringMeta *lua.Table
	random     generator
}

// NewEnvironment returns all libraries.
func NewEnvironment() *Environment {
	e := &Environment{Globals: baseLibrary(), stringMeta: &lua.Table{IsReadOnly: true}}
	globals := map[string]lua.Value{
		"_G":        e.Globals,
		"_VERSION":  "Lua 5.1",
		"string":    stringLibrary(),
		"table":     tableLibrary(),
		"math":      mathLibrary(&e.random),
		"coroutine": coroutineLibrary(),
		"bit":       bitLibrary(),
		"cjson":     jsonLibrary(),
		"cmsgpack":  msgpackLibrary(),
		"struct":    structLibrary(),
	}
	for name, v := range globals {
		e.Globals.Set(name, v)
	}

	e.Globals.Meta = Functions{"__index": rejectGlobal}.Table()
	e.stringMeta.Set("__index", e.Globals.Get("string"))
	return e
}

// NewState returns the state for the next script, which gets a new random seed.
func (e *Environment) NewState() *lua.State {
	e.random = newGenerator()
	return &lua.State{Globals: e.Globals, StringMeta: e.stringMeta}
}

// rejectGlobal is the __index metamethod of the globals, which makes it an error to read an undefined one.
func rejectGlobal(c lua.Call) []lua.Value {
	const message = "Script attempted to access nonexistent global variable '%s'"
	name := c.Text(2)
	if slices.Contains(missingGlobals, name) {
		c.Decline(c.Position(callerLevel) + fmt.Sprintf(message+", which Holdfast does not support", name))
	}
	c.Fail(message, name)
	return nil
}

func baseLibrary() *lua.Table {
	pairsStep := lua.NewFunction("next", next)
	ipairsStep := lua.NewFunction("ipairs", nextElement)
	return Functions{
		"assert":       assert,
		"error":        throw,
		"pcall":        pcall,
		"xpcall":       xpcall,
		"loadstring":   loadString,
		"next":         next,
		"select":       selectValues,
		"getmetatable": getMetatable,
		"setmetatable": setMetatable,
		"tonumber":     toNumber,
		"tostring":     toString,
		"unpack":       unpack,

		"pairs":    func(c lua.Call) []lua.Value { return Return(pairsStep, c.Table(1), nil) },
		"ipairs":   func(c lua.Call) []lua.Value { return Return(ipairsStep, c.Table(1), 0.0) },
		"type":     func(c lua.Call) []lua.Value { return Return(lua.TypeName(c.Any(1))) },
		"rawequal": func(c lua.Call) []lua.Value { return Return(c.Any(1) == c.Any(2)) },
		"rawget":   func(c lua.Call) []lua.Value { return Return(c.Table(1).Get(c.Any(2))) },
		"rawset": func(c lua.Call) []lua.Value {
			c.RawSet(c.Table(1), c.Any(2), c.Any(3))
			return c.Args[:1]
		},
	}.Table()
}

func assert(c lua.Call) []lua.Value {
	if !lua.IsTrue(c.Any(1)) {
		c.Fail("%s", c.TextOr(2, "assertion failed!"))
	}
	return c.Args
}

// throw implements Lua's function "error".
func throw(c lua.Call) []lua.Value {
	level := c.IntOr(2, callerLevel)
	c.Throw(withPosition(c, c.Arg(1), level))
	return nil
}

// withPosition prefixes an error message with the source position at a level of the call stack. Level 0 adds nothing.
func withPosition(c lua.Call, v lua.Value, level int) lua.Value {
	if text, ok := lua.ToText(v); ok && level > 0 {
		return c.Position(level) + text
	}
	return v
}

// withStatus returns the outcome of a call as pcall does.
func withStatus(results []lua.Value, err *lua.Error) []lua.Value {
	if err != nil {
		return Return(false, err.Value)
	}
	return slices.Concat(Return(true), results)
}

// pcall implements Lua's function "pcall". As in Redis, it unwraps a command's error table into its message.
func pcall(c lua.Call) []lua.Value {
	f := c.Any(1)
	results, err := c.Try(f, c.Args[1:]...)
	if err != nil {
		t, _ := err.Value.(*lua.Table) // a nil table counts as empty
		if _, ok := lua.ToText(t.Get("err")); ok {
			return Return(false, t.Get("err"))
		}
	}
	return withStatus(results, err)
}

func xpcall(c lua.Call) []lua.Value {
	handler, isFunction := c.Any(2).(*lua.Function)
	results, err := c.Try(c.Arg(1))
	if err == nil {
		return withStatus(results, nil)
	}

	cause := err.Value
	for i := 0; isFunction && i < maxHandlerErrors; i++ {
		handled, handlerErr := c.Try(handler, cause)
		if handlerErr == nil {
			return Return(false, lua.At(handled, 0))
		}
		cause = handlerErr.Value
	}
	return Return(false, "error in error handling")
}

func loadString(c lua.Call) []lua.Value {
	f, err := lua.Compile(c.Text(1), chunkName(c.TextOr(2, c.Text(1))))
	if err != nil {
		return Return(nil, err.Error())
	}
	return Return(f)
}

// chunkName returns how errors name the text of loadstring.
func chunkName(name string) string {
	if strings.HasPrefix(name, "=") || strings.HasPrefix(name, "@") {
		return name[1:]
	}
	if start, _, _ := strings.Cut(name[:min(len(name), maxChunkName)], "\n"); start != name {
		name = start + "..."
	}
	return `[string "` + name + `"]`
}

func next(c lua.Call) []lua.Value {
	key, value, ok := c.Table(1).Next(c.Arg(2))
	if !ok {
		c.Raise("invalid key to 'next'")
	}
	if key == nil {
		return Return(nil)
	}
	return Return(key, value)
}

// nextElement is the iterator that "ipairs" returns.
func nextElement(c lua.Call) []lua.Value {
	i := c.Int(2) + 1
	if v := c.Table(1).At(i); v != nil {
		return Return(float64(i), v)
	}
	return nil
}

func selectValues(c lua.Call) []lua.Value {
	if text, ok := c.Arg(1).(string); ok && strings.HasPrefix(text, "#") {
		return Return(float64(len(c.Args) - 1))
	}

	from := min(c.Int(1), len(c.Args))
	if from < 0 {
		from += len(c.Args)
	}
	c.Require(from >= 1, 1, "index out of range")
	return c.Args[from:]
}

func unpack(c lua.Call) []lua.Value {
	t := c.Table(1)
	first, last := c.IntOr(2, 1), c.IntOr(3, t.Len())
	if last-first+1+len(c.Args) > maxValues {
		c.Fail("too many results to unpack")
	}

	values := make([]lua.Value, max(0, last-first+1))
	for i := range values {
		values[i] = t.At(first + i)
	}
	return values
}

func getMetatable(c lua.Call) []lua.Value {
	meta := c.Metatable(c.Any(1))
	if meta == nil {
		return Return(nil)
	}
	if shown := meta.Get("__metatable"); shown != nil {
		return Return(shown)
	}
	return Return(meta)
}

func setMetatable(c lua.Call) []lua.Value {
	t := c.Table(1)
	meta, isTable := c.Any(2).(*lua.Table)
	c.Require(isTable || c.Arg(2) == nil, 2, "nil or table expected")
	if t.Meta.Get("__metatable") != nil {
		c.Fail("cannot change a protected metatable")
	}

	c.Writable(t).Meta = meta
	return c.Args[:1]
}

func toNumber(c lua.Call) []lua.Value {
	n, ok := lua.ToNumber(c.Any(1))
	if base := c.IntOr(2, 10); base != 10 {
		c.Require(2 <= base && base <= 36, 2, "base out of range")
		n, ok = parseUnsigned(c.Text(1), base)
	}
	if !ok {
		return Return(nil)
	}
	return Return(n)
}

// parseUnsigned is C's strtoul, for a whole string.
func parseUnsigned(text string, base int) (float64, bool) {
	text, isNegative := lua.CutSign(strings.Trim(lua.BeforeZero(text), lua.Spaces))
	text = changeCase(text, 'A', 'a')
	if base == 16 {
		text = strings.TrimPrefix(text, "0x")
	}

	n, err := strconv.ParseUint(text, base, 64)
	if errors.Is(err, strconv.ErrRange) { // ParseUint stops at an overflow, so check the remaining digits here
		const digits = "0123456789abcdefghijklmnopqrstuvwxyz"
		return float64(n), strings.Trim(text, digits[:base]) == ""
	}
	if isNegative {
		n = -n // the result wraps around, as in C
	}
	return float64(n), err == nil
}

func toString(c lua.Call) []lua.Value {
	v := c.Any(1)
	if handler := c.Metatable(v).Get("__tostring"); handler != nil {
		return Return(lua.At(c.Call(handler, v), 0))
	}
	return Return(Describe(v))
}

// Describe is tostring without metamethods.
func Describe(v lua.Value) string {
	if text, ok := lua.ToText(v); ok {
		return text
	}

	switch v := v.(type) {
	case nil:
		return "nil"
	case bool:
		return strconv.FormatBool(v)
	case lua.Null:
		return "userdata: (nil)"
	}
	return fmt.Sprintf("%s: %p", lua.TypeName(v), v)
}
