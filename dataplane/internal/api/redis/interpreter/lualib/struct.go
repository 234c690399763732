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

// formatParser reads a format. The options for alignment and byte order apply to all fields that follow them.
type formatParser struct {
	call        lua.Call
	unknown     unknownOptions
	rest        string
	alignment   int
	isBigEndian bool
}

// parseFields returns the fields of the format in the first argument.
func parseFields(c lua.Call, unknown unknownOptions) (fields []field) {
	p := formatParser{call: c, unknown: unknown, rest: lua.BeforeZero(c.Text(1)), alignment: 1}
	for p.rest != "" {
		option := p.rest[0]
		p.rest = p.rest[1:]
		if size, isField := fieldSizes[option]; isField {
			fields = append(fields, p.readField(option, size))
		} else {
			p.readSetting(option)
		}
	}
	return fields
}

// readField returns the field of an option, and consumes the number that may override its default size.
func (p *formatParser) readField(option byte, size int) field {
	switch option {
	case 'c':
		size = p.readNumberOr(size)
	case 'i', 'I':
		size = p.readNumberOr(size)
		if size > maxIntegerBytes {
			p.call.Fail("integral size %d is larger than limit of %d", size, maxIntegerBytes)
		}
	}
	return field{option: option, size: size, alignment: p.alignment, isBigEndian: p.isBigEndian}
}

// readSetting applies an option that is not a field.
func (p *formatParser) readSetting(option byte) {
	switch option {
	case ' ': // spaces only separate options
	case '<', '>':
		p.isBigEndian = option == '>'
	case '!':
		p.alignment = p.readNumberOr(nativeAlignment)
		if p.alignment == 0 || p.alignment&(p.alignment-1) != 0 {
			p.call.Fail("alignment %d is not a power of 2", p.alignment)
		}
	default:
		isSkipped := p.unknown == skipUnknown && isInSet(option, "[%w]")
		p.call.Require(isSkipped, 1, "invalid format option '"+string(option)+"'")
	}
}

// readNumberOr consumes a decimal number. If none follows, it returns otherwise.
func (p *formatParser) readNumberOr(otherwise int) int {
	after := strings.TrimLeft(p.rest, "0123456789")
	if after == p.rest {
		return otherwise
	}

	n, err := strconv.ParseInt(p.rest[:len(p.rest)-len(after)], 10, 32)
	if err != nil {
		p.call.Fail("integral size overflow")
	}
	p.rest = after
	return int(n)
}

func packStruct(c lua.Call) []lua.Value {
	var out []byte
	nextArg := 2
	for _, f := range parseFields(c, rejectUnknown) {
		out = append(out, make([]byte, f.padding(len(out)))...)
		if f.option == 'x' { // a padding byte takes no argument
			out = append(out, 0)
			continue
		}
		out = f.appendArgument(c, out, nextArg)
		nextArg++
	}
	return Return(string(out))
}

// appendArgument packs argument i of a call as this field.
func (f field) appendArgument(c lua.Call, out []byte, i int) []byte {
	switch {
	case f.option == 's':
		return append(out, c.Text(i)+"\x00"...)
	case f.option == 'c' && f.size == 0:
		return append(out, c.Text(i)...)
	case f.option == 'c':
		c.Require(len(c.Text(i)) >= f.size, i+1, "string too short")
		return append(out, c.Text(i)[:f.size]...)
	}
	return append(out, f.encode(c.Number(i))...)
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

	r := structReader{call: c, text: text, offset: offset}
	for _, f := range parseFields(c, rejectUnknown) {
		r.readField(f)
	}
	return append(r.values, float64(r.offset+1))
}

// structReader collects the values of a packed struct.
type structReader struct {
	call   lua.Call
	text   string
	offset int
	values []lua.Value
}

func (r *structReader) readField(f field) {
	r.offset += f.padding(r.offset)
	data := r.take(f.size)
	switch {
	case f.option == 'x': // a padding byte has no value
	case f.option == 's':
		r.readTerminatedString()
	case f.option == 'c' && f.size == 0:
		r.readCountedString()
	case f.option == 'c':
		r.values = append(r.values, data)
	default:
		r.values = append(r.values, f.decode(data))
	}
}

// take consumes and returns the next size bytes.
func (r *structReader) take(size int) string {
	r.call.Require(size >= 0 && size <= len(r.text)-r.offset, 2, "data string too short")
	r.offset += size
	return r.text[r.offset-size : r.offset]
}

// readTerminatedString reads a string that ends with a zero byte.
func (r *structReader) readTerminatedString() {
	data := lua.BeforeZero(r.text[r.offset:])
	if r.offset+len(data) == len(r.text) {
		r.call.Fail("unfinished string in data")
	}
	r.offset += len(data) + 1
	r.values = append(r.values, data)
}

// readCountedString reads a string whose size is the previous value. The string replaces that value.
func (r *structReader) readCountedString() {
	last := max(0, len(r.values)-1)
	size, ok := lua.ToNumber(lua.At(r.values, last))
	if !ok {
		r.call.Fail("format 'c0' needs a previous size")
	}
	r.values[last] = r.take(int(toUnsigned(size)))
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
