package interpreter

import (
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	lua "github.com/yuin/gopher-lua"
)

// maxJSONDepth is the limit of cjson.
const maxJSONDepth = 1000

// cjson is the library with its default settings. Strings pass through it as bytes, even if they are not UTF-8.
type cjson struct {
	null    lua.LValue
	escapes *regexp.Regexp // matches adjacent escape sequences, so surrogate pairs stay together
}

func jsonLibrary() library {
	c := cjson{null: &lua.LUserData{Metatable: lua.LNil}, escapes: regexp.MustCompile(`(\\u....|\\[^u])+`)}
	return library{"null": c.null}.with(map[string]lua.LGFunction{
		"encode": func(l *lua.LState) int { return push(l, lua.LString(c.appendValue(l, nil, l.CheckAny(1), 1))) },
		"decode": c.decode,
	})
}

func (c cjson) appendValue(l *lua.LState, out []byte, v lua.LValue, depth int) []byte {
	switch v := v.(type) {
	case lua.LBool:
		return append(out, v.String()...)
	case lua.LString:
		return appendQuoted(out, string(v))
	case lua.LNumber:
		if !isFinite(float64(v)) {
			l.RaiseError("Cannot serialise number: must not be NaN or Inf")
		}
		return append(out, asText(v).String()...)
	case *lua.LTable:
		return c.appendTable(l, out, v, depth)
	}
	if v != lua.LNil && v != c.null {
		l.RaiseError("Cannot serialise %s: type not supported", v.Type())
	}
	return append(out, "null"...)
}

func (c cjson) appendTable(l *lua.LState, out []byte, t *lua.LTable, depth int) []byte {
	if depth > maxJSONDepth {
		l.RaiseError("Cannot serialise, excessive nesting (%d)", depth)
	}
	separator := ""
	if length := arrayLength(l, t); length > 0 {
		out = append(out, '[')
		for i := range length {
			out = c.appendValue(l, append(out, separator...), t.RawGetInt(i+1), depth+1)
			separator = ","
		}
		return append(out, ']')
	}
	out = append(out, '{')
	for key, v := t.Next(lua.LNil); key != lua.LNil; key, v = t.Next(key) {
		if !lua.LVCanConvToString(key) {
			l.RaiseError("Cannot serialise %s: table key must be a number or string", key.Type())
		}
		out = appendQuoted(append(out, separator...), asText(key).String())
		out = c.appendValue(l, append(out, ':'), v, depth+1)
		separator = ","
	}
	return append(out, '}')
}

// arrayLength returns the highest key of a table whose keys are positive integers, and otherwise 0.
func arrayLength(l *lua.LState, t *lua.LTable) int {
	var count, highest float64
	for key, _ := t.Next(lua.LNil); key != lua.LNil; key, _ = t.Next(key) {
		n, _ := key.(lua.LNumber)
		if n < 1 || float64(n) != math.Floor(float64(n)) {
			return 0
		}
		count++
		highest = max(highest, float64(n))
	}
	if highest > max(10, 2*count) {
		l.RaiseError("Cannot serialise table: excessively sparse array")
	}
	return int(highest)
}

func appendQuoted(out []byte, text string) []byte {
	out = append(out, '"')
	for _, c := range []byte(text) {
		switch i := strings.IndexByte("\"\\/\b\f\n\r\t", c); {
		case i >= 0:
			out = append(out, '\\', `"\/bfnrt`[i])
		case c < ' ' || c == 0x7f:
			out = fmt.Appendf(out, `\u%04x`, c)
		default:
			out = append(out, c)
		}
	}
	return append(out, '"')
}

func (c cjson) decode(l *lua.LState) int {
	d := jsontext.NewDecoder(strings.NewReader(checkText(l, 1)), jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	v := c.readValue(l, d)
	if _, err := d.ReadToken(); !errors.Is(err, io.EOF) {
		l.RaiseError("Expected the end but found more JSON")
	}
	return push(l, v)
}

func (c cjson) readValue(l *lua.LState, d *jsontext.Decoder) lua.LValue {
	kind := d.PeekKind()
	if kind == '[' || kind == '{' {
		return c.readTable(l, d, kind == '[')
	}
	raw, err := d.ReadValue()
	checkJSON(l, err)
	switch kind {
	case '"':
		return lua.LString(c.escapes.ReplaceAllFunc(raw[1:len(raw)-1], func(escapes []byte) []byte {
			text, err := jsontext.AppendUnquote(nil, []byte(`"`+string(escapes)+`"`))
			checkJSON(l, err)
			return text
		}))
	case '0':
		n, _ := parseNumber(string(raw)) // the decoder has checked the number
		return lua.LNumber(n)
	case 'n':
		return c.null
	default:
		return lua.LBool(kind == 't')
	}
}

func (c cjson) readTable(l *lua.LState, d *jsontext.Decoder, isArray bool) lua.LValue {
	_, err := d.ReadToken()
	checkJSON(l, err)
	if d.StackDepth() > maxJSONDepth {
		l.RaiseError("Found too many nested data structures (%d)", d.StackDepth())
	}
	t := l.CreateTable(1, 1) // the default has room for 32 elements
	for d.PeekKind() != ']' && d.PeekKind() != '}' {
		v := c.readValue(l, d)
		if isArray {
			t.Append(v)
		} else {
			t.RawSet(v, c.readValue(l, d))
		}
	}
	_, err = d.ReadToken()
	checkJSON(l, err)
	return t
}

func checkJSON(l *lua.LState, err error) {
	if err != nil {
		l.RaiseError("Expected value but found invalid JSON: %v", err)
	}
}
