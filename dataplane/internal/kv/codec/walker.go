package codec

import (
	"encoding/binary"
	"iter"
	"math"
	"time"
)

// Walker either encodes or decodes, which lets a single function define a format by visiting a value's fields in order.
//
// An encoder never writes to the value, so other goroutines may read it concurrently. A decoder fills a zero value, and
// keeps the first error as its Reader does. A Walker is not safe for concurrent use.
type Walker struct {
	Reader            // a decoder reads from here
	Out        []byte // what an encoder has written
	IsDecoding bool
}

// Decode makes w a decoder of b. The arguments are those of NewReader. The zero Walker is an encoder.
func (w *Walker) Decode(format string, malformed error, b []byte) {
	w.Reset(format, malformed, b)
	w.IsDecoding = true
}

// Check stops a decoder unless the field that it has just read is valid. An encoder trusts its caller.
func (w *Walker) Check(isValid bool, field string) {
	if !isValid && w.IsDecoding {
		w.Fail(field)
	}
}

// Uint visits a number, as a varint. A decoder rejects a number that T cannot hold.
func Uint[T ~uint8 | ~uint32 | ~uint64](w *Walker, v *T, field string) {
	if !w.IsDecoding {
		w.Out = binary.AppendUvarint(w.Out, uint64(*v))
		return
	}
	*v = T(w.uvarintUpTo(uint64(^T(0)), field))
}

// Int visits a number that may be negative, as a zigzag varint.
func Int[T ~int | ~int64](w *Walker, v *T, field string) {
	// Zigzag encoding maps 0, -1, 1, -2, ... to 0, 1, 2, 3, ..., so that small negative numbers stay short.
	zigzag := uint64(*v)<<1 ^ uint64(int64(*v)>>63)
	Uint(w, &zigzag, field)
	if w.IsDecoding {
		signed := int64(zigzag>>1) ^ -int64(zigzag&1)
		*v = T(signed)
		w.Check(int64(*v) == signed, field) // an int may have only 32 bits
	}
}

// Size visits a length or a count from 0 to 2^31-1, as a varint. An encoder writes a negative one as 0.
func Size(w *Walker, v *int, field string) {
	if !w.IsDecoding {
		w.Out = binary.AppendUvarint(w.Out, uint64(max(*v, 0)))
		return
	}
	*v = int(w.uvarintUpTo(math.MaxInt32, field))
}

// Duration visits a duration, as a varint of nanoseconds. An encoder writes a negative one as 0.
func Duration(w *Walker, v *time.Duration, field string) {
	if !w.IsDecoding {
		w.Out = binary.AppendUvarint(w.Out, uint64(max(*v, 0)))
		return
	}
	*v = time.Duration(w.uvarintUpTo(math.MaxInt64, field))
}

func (w *Walker) uvarintUpTo(limit uint64, field string) uint64 {
	n := w.Uvarint(field)
	if n > limit {
		w.Fail(field)
		return 0
	}
	return n
}

// Fixed32 visits a number as 4 bytes. For a random number, that is shorter than a varint.
func Fixed32[T ~uint32](w *Walker, v *T, field string) {
	if w.IsDecoding {
		*v = T(w.Uint32(field))
	} else {
		w.Out = binary.LittleEndian.AppendUint32(w.Out, uint32(*v))
	}
}

// Fixed64 visits a number as 8 bytes.
func Fixed64[T ~uint64](w *Walker, v *T, field string) {
	if w.IsDecoding {
		*v = T(w.Uint64(field))
	} else {
		w.Out = binary.LittleEndian.AppendUint64(w.Out, uint64(*v))
	}
}

// Bool visits a boolean, as the byte 0 or 1, and returns it.
func Bool(w *Walker, v *bool, field string) bool {
	switch {
	case w.IsDecoding:
		b := w.Byte(field)
		w.Check(b <= 1, field)
		*v = b == 1
	case *v:
		w.Out = append(w.Out, 1)
	default:
		w.Out = append(w.Out, 0)
	}
	return *v
}

// String visits a string: its length, and then its bytes.
func String[T ~string](w *Walker, v *T, field string) {
	if w.IsDecoding {
		*v = T(w.Bytes(w.Uvarint(field), field))
	} else {
		w.Out = AppendString(w.Out, *v)
	}
}

// Bytes is like String, but for a slice. A decoded slice shares memory with the input, and is not nil.
func Bytes(w *Walker, v *[]byte, field string) {
	if w.IsDecoding {
		*v = w.Bytes(w.Uvarint(field), field)
	} else {
		w.Out = AppendString(w.Out, *v)
	}
}

// OptionalBytes is like Bytes, but distinguishes nil from empty.
func OptionalBytes(w *Walker, v *[]byte, field string) {
	isPresent := *v != nil
	Bool(w, &isPresent, field)
	if isPresent {
		Bytes(w, v, field)
	}
}

// Array visits a fixed number of bytes.
func Array(w *Walker, v []byte, field string) {
	if w.IsDecoding {
		copy(v, w.Bytes(uint64(len(v)), field))
	} else {
		w.Out = append(w.Out, v...)
	}
}

// Optional visits a flag that states whether a pointer is set, and returns the flag. If it is true, the caller must
// visit the value next, which a decoder has allocated by then.
func Optional[T any](w *Walker, v **T, field string) bool {
	isPresent := *v != nil
	Bool(w, &isPresent, field)
	if isPresent && w.IsDecoding {
		*v = new(T)
	}
	return isPresent
}

// maxPreallocated is the maximum number of elements that a decoder allocates before it has read them.
const maxPreallocated = 1024

// List visits the length of a list, and yields its elements for the caller to visit. Each element must take
// at least one byte. A decoded list grows as its elements are read, so a bogus length costs little memory. An empty
// list decodes as nil.
func List[T any](w *Walker, list *[]T, field string) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		n := len(*list)
		if w.IsDecoding {
			const minElementBytes = 1
			n = w.Count(minElementBytes, field)
			if n > 0 {
				*list = make([]T, 0, min(n, maxPreallocated))
			}
		} else {
			w.Out = binary.AppendUvarint(w.Out, uint64(n))
		}

		for i := 0; i < n && w.err == nil; i++ {
			if w.IsDecoding {
				var zero T
				*list = append(*list, zero)
			}
			if !yield(&(*list)[i]) {
				return
			}
		}
	}
}
