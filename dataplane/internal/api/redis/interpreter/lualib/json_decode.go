package lualib

import (
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

// decoder accepts what cjson accepts. That is more than JSON: 007, +1, 0x10, nan, and control characters in strings.
type decoder struct {
	call       lua.Call
	text, rest string
}

func decodeJSON(c lua.Call) []lua.Value {
	c.Require(len(c.Args) == 1, 1, "expected 1 argument")
	text := lua.BeforeZero(c.Text(1))
	if len(text) < 2 && len(c.Text(1)) >= 2 { // one of the first two bytes is zero
		c.Fail("JSON parser does not support UTF-16 or UTF-32")
	}

	d := decoder{call: c, text: text, rest: text}
	v := d.value(topJSONDepth)
	d.skipSpaces()
	d.require(d.rest == "", "the end")
	return Return(v)
}

func (d *decoder) require(ok bool, want string) {
	if !ok {
		d.call.Fail("Expected %s but found invalid token at character %d", want, len(d.text)-len(d.rest)+1)
	}
}

func (d *decoder) skipSpaces() { d.rest = strings.TrimLeft(d.rest, " \t\n\r") }

// cut consumes a prefix, and reports whether it was there.
func (d *decoder) cut(prefix string) (ok bool) {
	d.rest, ok = strings.CutPrefix(d.rest, prefix)
	return ok
}

// accept is like cut, but skips spaces first.
func (d *decoder) accept(token string) bool {
	d.skipSpaces()
	return d.cut(token)
}

func (d *decoder) value(depth int) lua.Value {
	d.skipSpaces()
	switch {
	case d.cut(`"`):
		return d.quoted()
	case d.cut("["):
		return d.array(depth)
	case d.cut("{"):
		return d.object(depth)
	case d.cut("true"):
		return true
	case d.cut("false"):
		return false
	case d.cut("null"):
		return lua.Null{}
	}
	return d.number()
}

// number reads a number. Unlike in Lua, it must not begin with a decimal point.
func (d *decoder) number() float64 {
	length := 0
	for isInSet(byteAt(d.rest, length), "[%w.+-]") {
		length++
	}
	n, ok := lua.ToNumber(d.rest[:length])
	d.require(ok && d.rest[0] != '.', "value")
	d.rest = d.rest[length:]
	return n
}

func (d *decoder) checkDepth(depth int) {
	if depth > maxJSONDepth {
		d.call.Fail("Found too many nested data structures (%d) at character %d", depth, len(d.text)-len(d.rest))
	}
}

// array reads an array after its opening bracket.
func (d *decoder) array(depth int) *lua.Table {
	d.checkDepth(depth)
	t := &lua.Table{}
	for i := 1; !d.accept("]"); i++ {
		if i > 1 {
			d.require(d.accept(","), "comma or end")
		}
		t.SetAt(i, d.value(depth+1))
	}
	return t
}

// object reads an object after its opening brace.
func (d *decoder) object(depth int) *lua.Table {
	d.checkDepth(depth)
	t := &lua.Table{}
	for i := 1; !d.accept("}"); i++ {
		if i > 1 {
			d.require(d.accept(","), "comma or end")
		}
		d.require(d.accept(`"`), "object key string")
		key := d.quoted()
		d.require(d.accept(":"), "colon")
		t.Set(key, d.value(depth+1))
	}
	return t
}

// quoted reads a string after its first quote.
func (d *decoder) quoted() string {
	var text []byte
	for {
		length := strings.IndexAny(d.rest, `"\`)
		d.require(length >= 0, "the end of a string")
		text = append(text, d.rest[:length]...)
		d.rest = d.rest[length:]
		if d.cut(`"`) {
			return string(text)
		}
		text = utf8.AppendRune(text, d.escaped())
	}
}

// escaped reads an escape sequence, including its backslash.
func (d *decoder) escaped() rune {
	if i := strings.IndexByte(escapeNames, byteAt(d.rest, 1)); i >= 0 {
		d.rest = d.rest[2:]
		return rune(escapedBytes[i])
	}

	r := d.codeUnit()
	if utf16.IsSurrogate(r) {
		r = utf16.DecodeRune(r, d.codeUnit())
		d.require(r != utf8.RuneError, "surrogate pair")
	}
	return r
}

// codeUnit reads one UTF-16 code unit in the form \uXXXX.
func (d *decoder) codeUnit() rune {
	d.require(d.cut(`\u`) && len(d.rest) >= 4, "escape code")
	n, err := strconv.ParseUint(d.rest[:4], 16, 16)
	d.require(err == nil, "escape code")
	d.rest = d.rest[4:]
	return rune(n)
}
