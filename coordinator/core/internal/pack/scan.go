package pack

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/partition"
)

// An empty element of a list is encoded in 1 byte, but may take a few hundred in memory, so a message of 16 MiB could
// exhaust a coordinator's memory. These limits let the decoder reject it before allocating anything.
const (
	// maxExpansion is how many bytes of memory each encoded byte may take. A field that is present takes
	// at most 24. Nodes with no content but two tiny maps take the most, about 46.
	maxExpansion = 48
	// minMemory is the memory that a value may take however short its encoding is, in bytes.
	minMemory = 256 << 10
	// mapMemory and mapEntryMemory estimate the memory of a map, in bytes.
	mapMemory      = 256
	mapEntryMemory = 64
	// maxDepth limits the nesting of arrays, including those in unknown fields. A snapshot is 10 levels deep.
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

// families maps each shape to its family. A pointer uses the family of its element.
var families = [...]family{
	scalarShape: scalarFamily,
	textShape:   rawFamily,
	binaryShape: rawFamily,
	bytesShape:  rawFamily,
	arrayShape:  rawFamily,
	structShape: arrayFamily,
	sliceShape:  arrayFamily,
	mapShape:    mapFamily,
}

// scanner walks an encoded value alongside the layout of its Go type. The MessagePack library cannot limit memory,
// and it accepts more than the encoder writes, so the scanner reads all input first.
type scanner struct {
	b      []byte
	at     int   // the offset of the next byte
	memory int64 // the bytes that the decoded slices, maps and pointers take

	// normalizes means that b is the library's output. The scanner then copies b to out, and replaces
	// what it would reject in an input.
	normalizes     bool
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
	s := scanner{b: encoded, normalizes: true, out: slices.Grow(out, len(encoded))}
	if len(out) > 0 {
		s.clusterVersion = partition.ClusterVersion(out[0]) // see Begin
	}
	if err := s.scan(l, maxDepth); err != nil {
		panic(fmt.Sprintf("pack: byte %d of the library's encoding: %v", s.at, err))
	}
	return append(s.out, encoded[s.copied:]...)
}

// scan reads one value. The layout is nil in a field that this binary does not know.
func (s *scanner) scan(l *layout, depthLeft int) error {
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
		// An unknown field may be of any type.
	case f == nilFamily && l.isList():
		return nil
	case f != families[l.shape]:
		return errWrongType
	case l.shape == arrayShape && int64(n) != l.size:
		return errWrongType
	case n == 0 && l.isList():
		if !s.normalizes {
			return errEmptyNotNil
		}
		s.replace(start, nilByte)
		return nil
	}

	// l is never nil while the scanner normalizes, because the library's output contains no unknown field.
	isEncodingStruct := s.normalizes && f == arrayFamily && len(l.fields) > 0
	if isEncodingStruct && l.fields[n-1].since > s.clusterVersion { // the last field is the newest
		return s.dropLaterFields(start, l, depthLeft)
	}
	if f == arrayFamily || f == mapFamily {
		return s.scanElements(l, n, depthLeft)
	}
	return s.scanBytes(start, l, n)
}

// scanBytes reads the n bytes of the scalar or string whose header begins at start.
func (s *scanner) scanBytes(start int, l *layout, n int) error {
	body := s.b[s.at : s.at+n]
	s.at += n
	if l != nil && l.shape == textShape && !utf8.Valid(body) {
		if !s.normalizes {
			return errInvalidText
		}
		valid := strings.ToValidUTF8(string(body), "\uFFFD")
		s.replace(start, Append(nil, valid)...)
	}
	return nil
}

// scanElements reads the n values of an array, or the n keys and values of a map.
func (s *scanner) scanElements(l *layout, n, depthLeft int) error {
	if depthLeft == 0 {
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
		if err := s.scan(next, depthLeft-1); err != nil {
			return err
		}
	}
	return nil
}

// dropLaterFields copies the struct whose header begins at start, without the fields of later cluster versions.
func (s *scanner) dropLaterFields(start int, l *layout, depthLeft int) error {
	kept := slices.IndexFunc(l.fields, func(f field) bool { return f.since > s.clusterVersion })
	if kept <= maxFixArray {
		s.replace(start, fixArray|byte(kept))
	} else {
		s.replace(start, array16, byte(kept>>8), byte(kept))
	}
	if err := s.scanElements(l, kept, depthLeft); err != nil {
		return err
	}

	// Skip the remaining fields with a scanner that copies nothing, and cut them from the output.
	firstDropped := s.at
	rest := scanner{b: s.b, at: s.at}
	if err := rest.scanElements(nil, len(l.fields)-kept, depthLeft); err != nil {
		return err
	}
	s.at = rest.at
	s.replace(firstDropped)
	return nil
}

// replace puts other bytes in the place of the value that begins at start and was just read.
func (s *scanner) replace(start int, replacement ...byte) {
	s.out = append(s.out, s.b[s.copied:start]...)
	s.out = append(s.out, replacement...)
	s.copied = s.at
}

// readHeader reads the beginning of a value. For an array or a map it returns the number of values that follow, and
// otherwise the number of bytes. It guarantees that at least n bytes remain, and accepts only the formats that the
// encoder writes.
func (s *scanner) readHeader() (f family, n int, err error) {
	if s.at == len(s.b) {
		return 0, 0, errTruncated
	}
	first := s.b[s.at]
	s.at++

	if isOneByteScalar(first) {
		return scalarFamily, 0, nil
	}
	if first == nilByte {
		return nilFamily, 0, nil
	}
	header, ok := formatOf(first)
	if !ok {
		return 0, 0, errWrongType
	}

	if header.lengthBytes > len(s.b)-s.at {
		return 0, 0, errTruncated
	}
	length := header.length
	for range header.lengthBytes {
		length = length<<8 | uint64(s.b[s.at])
		s.at++
	}

	if header.family == mapFamily {
		length *= 2 // each entry consists of a key and a value
	}
	if length > uint64(len(s.b)-s.at) {
		return 0, 0, errTruncated
	}
	return header.family, int(length), nil
}
