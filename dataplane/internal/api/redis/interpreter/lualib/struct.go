package lualib

import (
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

const (
	// maxIntegerBytes limits the options i and I.
	maxIntegerBytes = 32
	// nativeAlignment is what the option ! selects without a number.
	nativeAlignment = 8
)

// fieldSizes lists the size of each option in bytes, as on amd64. A number after c, i or I overrides it. The options
// f and d are floating-point numbers, x is a padding byte, c is a string of fixed size, and s is a zero-terminated
// string. The others are integers, which are unsigned if the letter is a capital.
var fieldSizes = map[byte]int{
	'b': 1, 'B': 1,
	'h': 2, 'H': 2,
	'i': 4, 'I': 4,
	'l': 8, 'L': 8, 'T': 8,
	'f': 4, 'd': 8,
	'x': 1, 'c': 1, 's': 0,
}

// structLibrary returns struct: https://www.inf.puc-rio.br/~roberto/struct/.
func structLibrary() *lua.Table {
	return Functions{"pack": packStruct, "unpack": unpackStruct, "size": structSize}.Table()
}

// field is one item of a packed struct, with the alignment and byte order that apply to it.
type field struct {
	option      byte
	size        int // in bytes; 0 for the strings s and c0, whose size varies
	alignment   int
	isBigEndian bool
}

// padding returns the number of bytes before a field at an offset.
func (f field) padding(offset int) int {
	unit := min(f.size, f.alignment)
	if unit == 0 || f.option == 'c' {
		return 0
	}
	return (unit - offset&(unit-1)) & (unit - 1)
}

// unknownOptions decides how a format treats unknown letters and digits. In Redis, only struct.size skips them.
type unknownOptions bool

const rejectUnknown, skipUnknown unknownOptions = false, true

// parseFields returns the fields of the format in the first argument.
func parseFields(c lua.Call, unknown unknownOptions) (fields []field) {
	format := lua.BeforeZero(c.Text(1))
	cutNumberOr := func(otherwise int) int {
		rest := strings.TrimLeft(format, "0123456789")
		if rest == format {
			return otherwise
		}
		n, err := strconv.ParseInt(format[:len(format)-len(rest)], 10, 32)
		if err != nil {
			c.Fail("integral size overflow")
		}
		format = rest
		return int(n)
	}

	f := field{alignment: 1}
	for format != "" {
		f.option = format[0]
		format = format[1:]
		size, isField := fieldSizes[f.option]
		switch f.option {
		case ' ': // spaces only separate options
		case '<', '>':
			f.isBigEndian = f.option == '>'
		case '!':
			f.alignment = cutNumberOr(nativeAlignment)
			if f.alignment == 0 || f.alignment&(f.alignment-1) != 0 {
				c.Fail("alignment %d is not a power of 2", f.alignment)
			}
		case 'c':
			size = cutNumberOr(size)
		case 'i', 'I':
			size = cutNumberOr(size)
			if size > maxIntegerBytes {
				c.Fail("integral size %d is larger than limit of %d", size, maxIntegerBytes)
			}
		default:
			isSkipped := unknown == skipUnknown && isInSet(f.option, "[%w]")
			c.Require(isField || isSkipped, 1, "invalid format option '"+string(f.option)+"'")
		}

		if isField {
			f.size = size
			fields = append(fields, f)
		}
	}
	return fields
}

func packStruct(c lua.Call) []lua.Value {
	var out []byte
	arg := 1
	for _, f := range parseFields(c, rejectUnknown) {
		out = append(out, make([]byte, f.padding(len(out)))...)
		if f.option != 'x' {
			arg++
		}

		switch {
		case f.option == 'x':
			out = append(out, 0)
		case f.option == 's':
			out = append(out, c.Text(arg)+"\x00"...)
		case f.option == 'c' && f.size == 0:
			out = append(out, c.Text(arg)...)
		case f.option == 'c':
			c.Require(len(c.Text(arg)) >= f.size, arg+1, "string too short")
			out = append(out, c.Text(arg)[:f.size]...)
		default:
			out = append(out, f.encode(c.Number(arg))...)
		}
	}
	return Return(string(out))
}

// encode returns the bytes of a number. An integer that is too large loses its high bytes.
func (f field) encode(n float64) []byte {
	bits := toUnsigned(n)
	switch f.option {
	case 'f':
		bits = uint64(math.Float32bits(float32(n)))
	case 'd':
		bits = math.Float64bits(n)
	}

	data := make([]byte, maxIntegerBytes)
	binary.LittleEndian.PutUint64(data, bits)
	if f.isBigEndian {
		slices.Reverse(data[:f.size])
	}
	return data[:f.size]
}

// decode reverses encode.
func (f field) decode(text string) float64 {
	data := make([]byte, maxIntegerBytes)
	copy(data, text)
	if f.isBigEndian {
		slices.Reverse(data[:f.size])
	}
	bits := binary.LittleEndian.Uint64(data)

	switch f.option {
	case 'f':
		return float64(math.Float32frombits(uint32(bits)))
	case 'd':
		return math.Float64frombits(bits)
	case 'b', 'h', 'i', 'l':
		// Extend the sign. For an integer of more than 8 bytes, the shift count wraps around, as it does in Redis.
		sign := ^uint64(0) << ((8*f.size - 1) & 63)
		if bits&sign != 0 {
			bits |= sign
		}
		return float64(int64(bits))
	}
	return float64(bits)
}

// unpackStruct returns the values, and the position after them.
func unpackStruct(c lua.Call) []lua.Value {
	text := c.Text(2)
	offset := c.IntOr(3, 1) - 1
	c.Require(offset >= 0, 3, "offset must be 1 or greater")
	c.Require(offset <= len(text) || c.Text(1) == "", 2, "data string too short")

	cut := func(size int) string {
		c.Require(size >= 0 && size <= len(text)-offset, 2, "data string too short")
		offset += size
		return text[offset-size : offset]
	}

	var values []lua.Value
	for _, f := range parseFields(c, rejectUnknown) {
		offset += f.padding(offset)
		data := cut(f.size)
		switch {
		case f.option == 'x': // a padding byte has no value
		case f.option == 's':
			data = lua.BeforeZero(text[offset:])
			if offset+len(data) == len(text) {
				c.Fail("unfinished string in data")
			}
			offset += len(data) + 1
			values = append(values, data)
		case f.option == 'c' && f.size == 0: // the previous value is the size, and is replaced by the string
			last := max(0, len(values)-1)
			size, ok := lua.ToNumber(lua.At(values, last))
			if !ok {
				c.Fail("format 'c0' needs a previous size")
			}
			values[last] = cut(int(toUnsigned(size)))
		case f.option == 'c':
			values = append(values, data)
		default:
			values = append(values, f.decode(data))
		}
	}
	return append(values, float64(offset+1))
}

func structSize(c lua.Call) []lua.Value {
	size := 0
	for _, f := range parseFields(c, skipUnknown) {
		c.Require(f.option != 's', 1, "option 's' has no fixed size")
		c.Require(f.option != 'c' || f.size > 0, 1, "option 'c0' has no fixed size")
		size += f.padding(size) + f.size
	}
	return Return(float64(size))
}
