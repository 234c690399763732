package lualib

import (
	"errors"
	"math"

	"github.com/tinylib/msgp/msgp"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

const (
	// maxPackedDepth is the depth at which cmsgpack packs a table as nil, which ends the recursion in a cyclic table.
	maxPackedDepth = 16
	// maxUnpackedDepth is below the depth at which Redis runs out of stack.
	maxUnpackedDepth = 2000
)

// msgpackLibrary returns cmsgpack, for https://msgpack.org. As in Redis, it supports neither binary nor extension
// types.
func msgpackLibrary() *lua.Table {
	return Functions{
		"pack":         packMessages,
		"unpack":       unpackAll,
		"unpack_one":   unpackOne,
		"unpack_limit": unpackLimit,
	}.Table()
}

func unpackAll(c lua.Call) []lua.Value {
	const noLimit, offset = 0, 0
	return unpackMessages(c, noLimit, offset)
}

func unpackOne(c lua.Call) []lua.Value {
	const limit = 1
	offset := c.IntOr(2, 0)
	return unpackMessages(c, limit, offset)
}

func unpackLimit(c lua.Call) []lua.Value {
	limit := c.Int(2)
	offset := c.IntOr(3, 0)
	return unpackMessages(c, limit, offset)
}

func packMessages(c lua.Call) []lua.Value {
	c.Require(len(c.Args) > 0, 0, "MessagePack pack needs input.")
	var out []byte
	for _, v := range c.Args {
		out = appendMessage(out, v, 0)
	}
	return Return(string(out))
}

func appendMessage(out []byte, v lua.Value, depth int) []byte {
	switch v := v.(type) {
	case bool:
		return msgp.AppendBool(out, v)
	case string:
		return msgp.AppendString(out, v)
	case float64:
		return appendPackedNumber(out, v)
	case *lua.Table:
		if depth < maxPackedDepth {
			return appendPackedTable(out, v, depth)
		}
	}
	return msgp.AppendNil(out)
}

// appendPackedNumber uses the shortest type that is exact.
func appendPackedNumber(out []byte, n float64) []byte {
	integer := lua.Truncate(n)
	switch isInteger := float64(integer) == n; {
	case isInteger && integer >= 0:
		return msgp.AppendUint64(out, uint64(integer))
	case isInteger:
		return msgp.AppendInt64(out, integer)
	case float64(float32(n)) == n:
		return msgp.AppendFloat32(out, float32(n))
	}
	return msgp.AppendFloat64(out, n)
}

// appendPackedTable packs a table with the keys 1 to n as an array, and any other as a map.
func appendPackedTable(out []byte, t *lua.Table, depth int) []byte {
	count := 0
	for range t.All() {
		count++
	}
	length := 0
	for t.At(length+1) != nil {
		length++
	}

	if length == count {
		out = msgp.AppendArrayHeader(out, uint32(length))
		for i := range length {
			out = appendMessage(out, t.At(i+1), depth+1)
		}
		return out
	}

	out = msgp.AppendMapHeader(out, uint32(count))
	for key, v := range t.All() {
		out = appendMessage(out, key, depth+1)
		out = appendMessage(out, v, depth+1)
	}
	return out
}

// unpackMessages decodes up to limit messages, starting at offset. The results begin with the offset of the next
// message, or -1 at the end. If limit and offset are both 0, it returns all messages and no offset.
func unpackMessages(c lua.Call, limit, offset int) []lua.Value {
	text := c.Text(1)
	if offset < 0 || limit < 0 {
		c.Fail("Invalid request to unpack with offset of %d and limit of %d.", offset, limit)
	}
	if offset > len(text) {
		c.Fail("Start offset %d greater than input length %d.", offset, len(text))
	}

	wantsAll := limit == 0 && offset == 0
	u := unpacker{call: c, rest: []byte(text[offset:])}
	var values []lua.Value
	for len(u.rest) > 0 && (wantsAll || len(values) < limit) {
		if len(c.Args)+len(values) >= maxValues {
			c.Fail("stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)")
		}
		values = append(values, u.value(0))
	}
	if wantsAll {
		return values
	}

	const endOfInput = -1.0
	next := endOfInput
	if len(u.rest) > 0 {
		next = float64(len(text) - len(u.rest))
	}
	return append(Return(next), values...)
}

// unpacker reads messages.
type unpacker struct {
	call lua.Call
	rest []byte
}

// take reads a value with a function of package msgp.
func take[T any](u *unpacker, read func([]byte) (T, []byte, error)) T {
	v, rest, err := read(u.rest)
	if errors.Is(err, msgp.ErrShortBytes) {
		u.call.Fail("Missing bytes in input.")
	}
	if err != nil {
		u.call.Fail("Bad data format in input.")
	}
	u.rest = rest
	return v
}

func (u *unpacker) value(depth int) lua.Value {
	if depth > maxUnpackedDepth {
		u.call.Abort("Holdfast unpacks at most %d nested tables", maxUnpackedDepth)
	}

	switch msgp.NextType(u.rest) {
	case msgp.NilType:
		u.rest = u.rest[1:]
		return nil
	case msgp.BoolType:
		return take(u, msgp.ReadBoolBytes)
	case msgp.IntType:
		return float64(take(u, msgp.ReadInt64Bytes))
	case msgp.UintType:
		return float64(int64(take(u, msgp.ReadUint64Bytes))) // as in Redis, a number from 2^63 on becomes negative
	case msgp.Float32Type, msgp.Float64Type:
		return take(u, msgp.ReadFloat64Bytes)
	case msgp.ArrayType:
		return u.array(depth)
	case msgp.MapType:
		return u.mapping(depth)
	default: // the read fails for anything but a string
		return take(u, msgp.ReadStringBytes)
	}
}

func (u *unpacker) array(depth int) *lua.Table {
	t := &lua.Table{}
	length := take(u, msgp.ReadArrayHeaderBytes)
	for i := range int(min(length, math.MaxInt32)) {
		t.SetAt(i+1, u.value(depth+1))
	}
	return t
}

func (u *unpacker) mapping(depth int) *lua.Table {
	t := &lua.Table{}
	for range take(u, msgp.ReadMapHeaderBytes) {
		key := u.value(depth + 1)
		u.call.RawSet(t, key, u.value(depth+1))
	}
	return t
}
