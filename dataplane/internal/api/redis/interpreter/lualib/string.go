package lualib

import (
	"math"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

// maxRepeated limits the result of string.rep, in bytes.
const maxRepeated = 32 << 20

// patternSpecials are the characters without which a pattern is plain text.
const patternSpecials = "^$*+?.([%-"

func stringLibrary() *lua.Table {
	return Functions{
		"byte":    toBytes,
		"char":    fromBytes,
		"format":  format,
		"rep":     repeat,
		"reverse": reverse,
		"sub":     substring,
		"find":    find,
		"match":   match,
		"gmatch":  matchAll,
		"gfind":   matchAll,
		"gsub":    substitute,
		"len":     func(c lua.Call) []lua.Value { return Return(float64(len(c.Text(1)))) },
		"lower":   func(c lua.Call) []lua.Value { return Return(changeCase(c.Text(1), 'A', 'a')) },
		"upper":   func(c lua.Call) []lua.Value { return Return(changeCase(c.Text(1), 'a', 'A')) },
	}.unsupported("dump").Table()
}

// position returns argument i as a position in text, counting from 1. A negative argument counts backward from the end,
// and a missing one yields otherwise.
func position(c lua.Call, i int, text string, otherwise int) int {
	if c.Arg(i) == nil {
		return otherwise
	}
	n := int(lua.Truncate(c.Number(i)))
	if n < 0 {
		n += len(text) + 1
	}
	return max(n, 0)
}

// between returns the part of a text from first to last inclusive. Both count from 1, and may be out of range.
func between(text string, first, last int) string {
	end := min(last, len(text))
	return text[min(max(first-1, 0), end):end]
}

func substring(c lua.Call) []lua.Value {
	text := c.Text(1)
	c.Number(2) // this raises an error if the start is missing, which position would accept
	first := position(c, 2, text, 1)
	last := position(c, 3, text, len(text))
	return Return(between(text, first, last))
}

func toBytes(c lua.Call) (values []lua.Value) {
	text := c.Text(1)
	first := position(c, 2, text, 1)
	text = between(text, first, position(c, 3, text, first))
	if len(text)+len(c.Args) > maxValues {
		c.Fail("stack overflow (string slice too long)")
	}

	for _, b := range []byte(text) {
		values = append(values, float64(b))
	}
	return values
}

func fromBytes(c lua.Call) []lua.Value {
	text := make([]byte, len(c.Args))
	for i := range text {
		n := c.Int(i + 1)
		c.Require(0 <= n && n <= math.MaxUint8, i+1, "invalid value")
		text[i] = byte(n)
	}
	return Return(string(text))
}

func repeat(c lua.Call) []lua.Value {
	text := c.Text(1)
	if float64(len(text))*c.Number(2) > maxRepeated {
		c.Abort("resulting string too large; Holdfast allows %d MiB", maxRepeated>>20)
	}
	return Return(strings.Repeat(text, max(0, c.Int(2))))
}

func reverse(c lua.Call) []lua.Value {
	text := []byte(c.Text(1))
	slices.Reverse(text)
	return Return(string(text))
}

// changeCase maps the ASCII alphabet that begins at from to the one that begins at to. It leaves all other bytes alone,
// because a string need not be UTF-8.
func changeCase(text string, from, to byte) string {
	changed := []byte(text)
	for i, b := range changed {
		if from <= b && b <= from+('z'-'a') {
			changed[i] = b - from + to
		}
	}
	return string(changed)
}

// searchStart returns the offset at which find and match begin.
func searchStart(c lua.Call, text string) int {
	offset := position(c, 3, text, 1) - 1
	return min(max(offset, 0), len(text))
}

func find(c lua.Call) []lua.Value {
	m := newMatcher(c)
	from := searchStart(c, m.subject)
	wanted := c.Text(2)

	wantsPlainSearch := lua.IsTrue(c.Arg(4))
	if wantsPlainSearch || !strings.ContainsAny(lua.BeforeZero(wanted), patternSpecials) {
		i := strings.Index(m.subject[from:], wanted)
		if i < 0 {
			return Return(nil)
		}
		return Return(float64(from+i+1), float64(from+i+len(wanted)))
	}

	if !m.search(from) {
		return Return(nil)
	}
	captures := m.results()[:len(m.captures)] // unlike match, find does not substitute the whole match
	return append(Return(float64(m.start+1), float64(m.end)), captures...)
}

func match(c lua.Call) []lua.Value {
	if m := newMatcher(c); m.search(searchStart(c, m.subject)) {
		return m.results()
	}
	return Return(nil)
}

// matchAll implements string.gmatch, which returns an iterator over the matches.
func matchAll(c lua.Call) []lua.Value {
	m := newUnanchoredMatcher(c)
	from := 0
	return Return(lua.NewFunction("gmatch", func(lua.Call) []lua.Value {
		if !m.search(from) {
			return nil
		}
		from = m.nextStart()
		return m.results()
	}))
}

// substitute implements string.gsub, which returns the new text and the number of matches.
func substitute(c lua.Call) []lua.Value {
	m := newMatcher(c)
	limit := c.IntOr(4, len(m.subject)+1)
	if m.isAnchored {
		limit = min(limit, 1)
	}
	isValid := slices.Contains([]string{"string", "number", "function", "table"}, lua.TypeName(c.Arg(3)))
	c.Require(isValid, 3, "string/function/table expected")

	var out strings.Builder
	var count, copied int
	for from := 0; count < limit && m.search(from); from = m.nextStart() {
		out.WriteString(m.subject[copied:m.start])
		out.WriteString(replacement(c, m))
		copied = m.end
		count++
	}
	out.WriteString(m.subject[copied:])
	return Return(out.String(), float64(count))
}

// replacement returns the text with which gsub replaces the current match.
func replacement(c lua.Call, m *matcher) string {
	var v lua.Value
	switch source := c.Arg(3).(type) {
	case *lua.Function:
		v = lua.At(c.Call(source, m.results()...), 0)
	case *lua.Table:
		v = c.Index(source, m.result(0), "")
	default:
		return expand(c.Text(3), m)
	}

	if !lua.IsTrue(v) { // nil and false leave the match unchanged
		return m.whole()
	}
	text, ok := lua.ToText(v)
	if !ok {
		c.Fail("invalid replacement value (a %s)", lua.TypeName(v))
	}
	return text
}

// expand inserts the captures for %0 to %9.
func expand(template string, m *matcher) string {
	var out []byte
	for i := 0; i < len(template); i++ {
		if template[i] != '%' {
			out = append(out, template[i])
			continue
		}

		i++
		switch b := byteAt(template, i); {
		case b == '0':
			out = append(out, m.whole()...)
		case isDigit(b):
			out = append(out, Describe(m.result(int(b-'1')))...)
		default:
			out = append(out, b)
		}
	}
	return string(out)
}
