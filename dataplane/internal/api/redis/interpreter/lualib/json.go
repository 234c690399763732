package lualib

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

const (
	// topJSONDepth is the depth of the outermost value.
	topJSONDepth = 1
	// maxJSONDepth is cjson's limit for nesting.
	maxJSONDepth = 1000
	// cjson rejects an array that is longer than both sparseSafeLength, and sparseRatio times its elements.
	sparseSafeLength = 10
	sparseRatio      = 2
	// JSON writes each of escapedBytes as a backslash and its counterpart in escapeNames.
	escapedBytes = "\"\\/\b\f\n\r\t"
	escapeNames  = `"\/bfnrt`
)

// jsonLibrary returns cjson with its default settings. Strings pass through it as bytes, even if they are not UTF-8.
func jsonLibrary() *lua.Table {
	const settings = "new encode_sparse_array encode_max_depth decode_max_depth " +
		"encode_number_precision encode_keep_buffer encode_invalid_numbers decode_invalid_numbers"
	t := Functions{"encode": encodeJSON, "decode": decodeJSON}.unsupported(settings).Table()
	t.Set("null", lua.Null{})
	return t
}

func encodeJSON(c lua.Call) []lua.Value {
	c.Require(len(c.Args) == 1, 1, "expected 1 argument")
	return Return(string(appendValue(c, nil, c.Arg(1), topJSONDepth)))
}

func appendValue(c lua.Call, out []byte, v lua.Value, depth int) []byte {
	switch v := v.(type) {
	case nil, lua.Null:
		return append(out, "null"...)
	case bool:
		return strconv.AppendBool(out, v)
	case string:
		return appendQuoted(out, v)
	case float64:
		if !lua.IsFinite(v) {
			c.Fail("Cannot serialise number: must not be NaN or Inf")
		}
		return append(out, Describe(v)...)
	case *lua.Table:
		return appendTable(c, out, v, depth)
	}
	c.Fail("Cannot serialise %s: type not supported", lua.TypeName(v))
	return nil
}

// appendTable encodes a table as an array if all its keys are positive integers. Any other table, including an empty
// one, becomes an object.
func appendTable(c lua.Call, out []byte, t *lua.Table, depth int) []byte {
	if depth > maxJSONDepth {
		c.Fail("Cannot serialise, excessive nesting (%d)", depth)
	}

	if length := arrayLength(c, t); length > 0 {
		return appendArray(c, out, t, length, depth)
	}
	return appendObject(c, out, t, depth)
}

// appendArray encodes the values of the keys 1 to length. A missing one becomes null.
func appendArray(c lua.Call, out []byte, t *lua.Table, length, depth int) []byte {
	separator := ""
	out = append(out, '[')
	for i := range length {
		out = append(out, separator...)
		out = appendValue(c, out, t.At(i+1), depth+1)
		separator = ","
	}
	return append(out, ']')
}

// appendObject encodes all entries of a table. A numeric key becomes a string.
func appendObject(c lua.Call, out []byte, t *lua.Table, depth int) []byte {
	separator := ""
	out = append(out, '{')
	for key, v := range t.All() {
		var name string
		switch text := key.(type) {
		case string:
			name = text
		case float64:
			name = string(appendValue(c, nil, key, depth))
		default:
			c.Fail("Cannot serialise %s: table key must be a number or string", lua.TypeName(key))
		}

		out = append(out, separator...)
		out = appendQuoted(out, name)
		out = append(out, ':')
		out = appendValue(c, out, v, depth+1)
		separator = ","
	}
	return append(out, '}')
}

// arrayLength returns the highest key of a table whose keys are positive integers, and otherwise 0. It raises an error
// if the array would be too sparse.
func arrayLength(c lua.Call, t *lua.Table) int {
	var count, highest int
	for key := range t.All() {
		switch n, _ := key.(float64); { // a key of any other type yields 0
		case n < 1 || n != math.Floor(n):
			return 0
		case n > math.MaxInt32: // cjson overflows, so a table with timestamps as keys becomes an object
			return 0
		default:
			count++
			highest = max(highest, int(n))
		}
	}

	if highest > max(sparseSafeLength, sparseRatio*count) {
		c.Fail("Cannot serialise table: excessively sparse array")
	}
	return highest
}

func appendQuoted(out []byte, text string) []byte {
	out = append(out, '"')
	for _, b := range []byte(text) {
		switch i := strings.IndexByte(escapedBytes, b); {
		case i >= 0:
			out = append(out, '\\', escapeNames[i])
		case b < ' ' || b == 0x7f:
			out = fmt.Appendf(out, `\u%04x`, b)
		default:
			out = append(out, b)
		}
	}
	return append(out, '"')
}
