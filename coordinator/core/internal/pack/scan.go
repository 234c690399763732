package pack

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/partition"
)

// An empty element of a list takes 1 encoded byte, and up to a few hundred in memory. So a message of
// 16 MiB could fill the memory of a coordinator. The decoder rejects it before it allocates anything.
const (
	// maxExpansion is how many bytes of memory each encoded byte may take. A field that is present takes
	// at most 24. Nodes with no content but two tiny maps take the most, about 46.
	maxExpansion = 48
	// minMemory is the memory that a value may take however short its encoding is, in bytes.
	minMemory = 256 << 10
	// mapMemory and mapEntryMemory estimate the memory of a map, in bytes.
	mapMemory      = 256
	mapEntryMemory = 64
	// maxDepth limits the nesting of arrays, also in unknown fields. A snapshot has 10 levels.
	maxDepth = 16
)

var (
	errTruncated     = errors.New("the encoding is truncated")
	errTooMuchMemory = errors.New("the value has too many small elements")
	errTooDeep       = errors.New("the value is nested too deeply")
	errWrongType     = errors.New("a field has the wrong type or size")
	errEmptyNotNil   = errors.New("an empty list is not encoded as nil")
	errInvalidText   = errors.New("a string is not UTF-8")
)

// family is a group of MessagePack formats.
type family uint8

const (
	nilFamily family = iota
	scalarFamily
	rawFamily
	arrayFamily
	mapFamily
)

// First bytes of the formats, from the MessagePack specification.
const (
	maxFixInt   = 0x7f
	nilByte     = 0xc0
	fixArray    = 0x90 // the low bits have the length, up to maxFixArray
	maxFixArray = 0x0f
	array16     = 0xdc
)

// families has the family of each shape. A pointer has that of its element.
var families = [...]family{
	scalarShape: scalarFamily, textShape: rawFamily, binaryShape: rawFamily, bytesShape: rawFamily,
	arrayShape: rawFamily, structShape: arrayFamily, sliceShape: arrayFamily, mapShape: mapFamily,
}

// scanner walks an encoded value alongside the layout of its Go type. The library cannot limit memory, and
// it accepts more than the encoder writes, so the scanner reads all input first.
type scanner struct {
	b      []byte
	at     int   // the offset of the next byte
	memory int64 // the bytes that the decoded slices, maps and pointers take

	// repairs means that b is the library's output. The scanner then copies b to out, and replaces
	// what it would reject in an input.
	repairs        bool
	out            []byte
	copied         int                      // the offset in b up to which out is complete
	clusterVersion partition.ClusterVersion // the cluster version of out
}

// checkEncoding returns the size of the value at the start of b, if it is safe to decode.
func checkEncoding(b []byte, l *layout) (size int, err error) {
	s := scanner{b: b}
	if err := s.scan(l, maxDepth); err != nil {
		return 0, fmt.Errorf("byte %d: %w", s.at, err)
	}
	if s.memory > max(minMemory, maxExpansion*int64(s.at)) {
		return 0, errTooMuchMemory
	}
	return s.at, nil
}

// appendNormalized appends the library's encoding of a value to out. Empty slices and maps become nil,
// invalid UTF-8 is replaced, and the fields of later cluster versions than out's are dropped.
func appendNormalized(out, encoded []byte, l *layout) []byte {
	s := scanner{b: encoded, repairs: true, out: slices.Grow(out, len(encoded))}
	if len(out) > 0 {
		s.clusterVersion = partition.ClusterVersion(out[0])
	}
	if err := s.scan(l, maxDepth); err != nil {
		panic(fmt.Sprintf("pack: byte %d of the library's encoding: %v", s.at, err))
	}
	return append(s.out, encoded[s.copied:]...)
}

// scan reads one value. The layout is nil in a field that this binary does not know.
func (s *scanner) scan(l *layout, depth int) error {
	start := s.at
	f, n, err := s.readHeader()
	if err != nil {
		return err
	}
	if l != nil && l.shape == pointerShape {
		if f == nilFamily {
			return nil
		}
		l = l.elem
		s.memory += l.size
	}
	switch {
	case l == nil:
	case f == nilFamily && l.isList():
		return nil
	case f != families[l.shape], l.shape == arrayShape && int64(n) != l.size:
		return errWrongType
	case n == 0 && l.isList():
		if !s.repairs {
			return errEmptyNotNil
		}
		s.replace(start, nilByte)
		return nil
	}
	if s.repairs && f == arrayFamily && len(l.fields) > 0 && l.fields[n-1].since > s.clusterVersion {
		return s.dropLaterFields(start, l, depth)
	}
	if f == arrayFamily || f == mapFamily {
		return s.scanElements(l, n, depth)
	}
	body := s.b[s.at : s.at+n]
	s.at += n
	if l != nil && l.shape == textShape && !utf8.Valid(body) {
		if !s.repairs {
			return errInvalidText
		}
		s.replace(start, Append(nil, strings.ToValidUTF8(string(body), "\uFFFD"))...)
	}
	return nil
}

// scanElements reads the n values of an array, or the n keys and values of a map.
func (s *scanner) scanElements(l *layout, n, depth int) error {
	if depth == 0 {
		return errTooDeep
	}
	var fields []field
	var elem *layout
	if l != nil {
		fields = l.fields
		elem = l.elem
		if l.shape == sliceShape {
			s.memory += int64(n) * elem.size
		}
		if l.shape == mapShape {
			s.memory += mapMemory + int64(n/2)*mapEntryMemory
		}
	}
	for i := range n {
		next := elem
		if i < len(fields) {
			next = fields[i].layout
		}
		if err := s.scan(next, depth-1); err != nil {
			return err
		}
	}
	return nil
}

// dropLaterFields copies the struct whose header begins at start, without the fields of later cluster versions.
func (s *scanner) dropLaterFields(start int, l *layout, depth int) error {
	kept := slices.IndexFunc(l.fields, func(f field) bool { return f.since > s.clusterVersion })
	if kept <= maxFixArray {
		s.replace(start, fixArray|byte(kept))
	} else {
		s.replace(start, array16, byte(kept>>8), byte(kept))
	}
	if err := s.scanElements(l, kept, depth); err != nil {
		return err
	}
	end := s.at
	rest := scanner{b: s.b, at: s.at}
	err := rest.scanElements(nil, len(l.fields)-kept, depth)
	s.at = rest.at
	s.replace(end)
	return err
}

// replace puts other bytes in the place of the value that begins at start and was just read.
func (s *scanner) replace(start int, replacement ...byte) {
	s.out = append(append(s.out, s.b[s.copied:start]...), replacement...)
	s.copied = s.at
}

// readHeader reads the beginning of a value. It returns the number of values that follow for an array
// or a map, and otherwise the number of bytes. At least that many bytes are left. It knows only the formats
// that the encoder writes.
func (s *scanner) readHeader() (f family, n int, err error) {
	if s.at == len(s.b) {
		return 0, 0, errTruncated
	}
	first := s.b[s.at]
	s.at++
	var length uint64
	var lengthBytes int
	switch {
	case first <= maxFixInt, first >= 0xe0, first == 0xc2, first == 0xc3: // fixint, false, true
		return scalarFamily, 0, nil
	case first == nilByte:
		return nilFamily, 0, nil
	case first <= 0x8f:
		f = mapFamily
		length = uint64(first & 0x0f)
	case first <= 0x9f:
		f = arrayFamily
		length = uint64(first & 0x0f)
	case first <= 0xbf:
		f = rawFamily
		length = uint64(first & 0x1f)
	case first == 0xcb: // float of 64 bits
		f = scalarFamily
		length = 8
	case first >= 0xcc && first <= 0xd3: // uint and int of 8, 16, 32 and 64 bits
		f = scalarFamily
		length = 1 << (first & 3)
	case first >= 0xda: // raw, array and map, each with a length of 16 and of 32 bits
		f = rawFamily + family(first-0xda)/2
		lengthBytes = 2 << (first & 1)
	default:
		return 0, 0, errWrongType
	}
	if lengthBytes > len(s.b)-s.at {
		return 0, 0, errTruncated
	}
	for range lengthBytes {
		length = length<<8 | uint64(s.b[s.at])
		s.at++
	}
	if f == mapFamily {
		length *= 2
	}
	if length > uint64(len(s.b)-s.at) {
		return 0, 0, errTruncated
	}
	return f, int(length), nil
}
