// Package codec reads and writes the fields of binary formats: messages between nodes,
// and files. Fixed-size integers are little-endian. Other integers are varints in their
// shortest form, so each value has exactly one encoding. The callers define the formats.
package codec

import (
	"encoding/binary"
	"fmt"
)

// Reader reads fields from the front of a buffer, which it does not copy. It keeps the
// first error: after a malformed field, every later field is zero. A Reader is not safe
// for concurrent use.
type Reader struct {
	b         []byte
	offset    int    // the offset of the next field; the length of b after an error
	format    string // names the format in errors
	malformed error  // the sentinel that all errors wrap
	err       error  // the first error
}

// NewReader returns a reader of b. Its errors name the format and wrap malformed.
func NewReader(format string, malformed error, b []byte) Reader {
	return Reader{b: b, format: format, malformed: malformed}
}

// Reset makes r a new reader of b. Its arguments are those of NewReader. In a hot path,
// Reset on a local variable saves the copy of the Reader that NewReader returns.
func (r *Reader) Reset(format string, malformed error, b []byte) {
	r.b = b
	r.offset = 0
	r.format = format
	r.malformed = malformed
	r.err = nil
}

// Fail stops the reader with an error that names the malformed field.
func (r *Reader) Fail(field string) {
	if r.err == nil {
		r.err = fmt.Errorf("%s: %w: bad %s at byte %d of %d", r.format, r.malformed, field, r.offset, len(r.b))
	}
	r.offset = len(r.b)
}

// FailBecause is like Fail, but the error also wraps the cause.
func (r *Reader) FailBecause(field string, cause error) {
	if r.err == nil {
		r.Fail(field)
		r.err = fmt.Errorf("%w: %w", r.err, cause)
	}
}

// Err returns the error of the first malformed field.
func (r *Reader) Err() error { return r.err }

// End returns the error of the first malformed field, or an error if bytes are left over.
func (r *Reader) End() error {
	if r.offset < len(r.b) {
		r.Fail("end")
	}
	return r.err
}

// Offset returns the number of bytes that were read. After an error it is the length of
// the buffer.
func (r *Reader) Offset() int { return r.offset }

// Rest returns the bytes that are not read yet. After an error there are none.
func (r *Reader) Rest() []byte { return r.b[r.offset:] }

// Byte reads one byte.
func (r *Reader) Byte(field string) byte {
	if r.offset >= len(r.b) {
		r.Fail(field)
		return 0
	}
	r.offset++
	return r.b[r.offset-1]
}

// Uint32 reads four bytes.
func (r *Reader) Uint32(field string) uint32 {
	if len(r.b)-r.offset < 4 {
		r.Fail(field)
		return 0
	}
	r.offset += 4
	return binary.LittleEndian.Uint32(r.b[r.offset-4:])
}

// Uint64 reads eight bytes.
func (r *Reader) Uint64(field string) uint64 {
	if len(r.b)-r.offset < 8 {
		r.Fail(field)
		return 0
	}
	r.offset += 8
	return binary.LittleEndian.Uint64(r.b[r.offset-8:])
}

// Uvarint reads a varint. It rejects encodings that are longer than necessary.
func (r *Reader) Uvarint(field string) uint64 {
	if r.offset < len(r.b) && r.b[r.offset] < 0x80 { // most numbers fit into one byte
		r.offset++
		return uint64(r.b[r.offset-1])
	}

	v, n := binary.Uvarint(r.b[r.offset:])
	isPadded := n > 1 && r.b[r.offset+n-1] == 0
	if n <= 0 || isPadded {
		r.Fail(field)
		return 0
	}
	r.offset += n
	return v
}

// Bytes reads n bytes. The result shares memory with the buffer, but has no spare capacity, so appending to the result
// cannot overwrite the buffer.
func (r *Reader) Bytes(n uint64, field string) []byte {
	if n > uint64(len(r.b)-r.offset) {
		r.Fail(field)
		return nil
	}
	start := r.offset
	r.offset += int(n)
	return r.b[start:r.offset:r.offset]
}

// String reads a string that AppendString wrote.
func (r *Reader) String(field string) string { return string(r.Bytes(r.Uvarint(field), field)) }

// Count reads the number of elements that follow. minSize is the smallest encoding of one
// element, in bytes. Count rejects more elements than the remaining bytes can hold, so the
// caller may allocate memory for all of them.
func (r *Reader) Count(minSize int, field string) int {
	n := r.Uvarint(field)
	if n > uint64((len(r.b)-r.offset)/minSize) {
		r.Fail(field)
		return 0
	}
	return int(n)
}

// AppendString appends the length of s as a varint, and then s.
func AppendString[T ~string | ~[]byte](b []byte, s T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}
