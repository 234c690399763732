package entry

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/codec"
)

// ETag identifies one value of a key for ever. All values that one transaction sets have the same ETag.
// String returns its text form.
type ETag struct {
	Lineage  uint32 // the partition's lineage
	Sequence uint64 // the entry that set the value
}

// Walk encodes or decodes the ETag, as a field of a message.
func (t *ETag) Walk(w *codec.Walker) {
	codec.Fixed32(w, &t.Lineage, "lineage")
	codec.Uint(w, &t.Sequence, "sequence")
}

// ErrBadETag is wrapped by the errors of ParseETag.
var ErrBadETag = errors.New(`not a Holdfast ETag such as "0badcafe-17"`)

// String returns the ETag as it stands in HTTP headers, with quotes: "0badcafe-17". The
// lineage has 8 hexadecimal digits, the sequence is decimal.
func (t ETag) String() string { return string(t.AppendTo(make([]byte, 0, 32))) }

// AppendTo appends the result of String.
func (t ETag) AppendTo(b []byte) []byte {
	b = append(b, '"')
	for shift := 28; shift >= 0; shift -= 4 {
		b = append(b, "0123456789abcdef"[t.Lineage>>shift&0xf])
	}
	b = append(b, '-')
	b = strconv.AppendUint(b, t.Sequence, 10)
	return append(b, '"')
}

// ParseETag parses the result of String. Weak ETags and those of other servers are errors
// that wrap ErrBadETag.
func ParseETag(s string) (ETag, error) {
	bad := func() (ETag, error) { return ETag{}, fmt.Errorf("%w: %q", ErrBadETag, s) }
	if len(s) < len(`"00000000-0"`) || s[0] != '"' || s[9] != '-' || s[len(s)-1] != '"' {
		return bad()
	}
	lineage, err := strconv.ParseUint(s[1:9], 16, 32)
	if err != nil {
		return bad()
	}
	sequence, err := strconv.ParseUint(s[10:len(s)-1], 10, 64)
	if err != nil {
		return bad()
	}
	t := ETag{Lineage: uint32(lineage), Sequence: sequence}
	if t.String() != s { // s has upper case letters, or leading zeros
		return bad()
	}
	return t, nil
}

// Format says how clients read a value: its Content-Type, and after a line feed its
// Content-Encoding. The format is empty if the writer sent neither header. Holdfast does not interpret
// the format.
type Format string

const (
	// MaxFormatField is the greatest length of a Content-Type or a Content-Encoding, in bytes.
	MaxFormatField = 255
	maxFormatSize  = 2*MaxFormatField + 1
)

// NewFormat returns the format of a value. An empty argument means that there is no such field.
func NewFormat(contentType, contentEncoding string) Format {
	if contentEncoding == "" {
		return Format(contentType)
	}
	return Format(contentType + "\n" + contentEncoding)
}

// ContentType returns the Content-Type; "" if there is none.
func (f Format) ContentType() string {
	contentType, _, _ := strings.Cut(string(f), "\n")
	return contentType
}

// ContentEncoding returns the Content-Encoding; "" if there is none.
func (f Format) ContentEncoding() string {
	_, contentEncoding, _ := strings.Cut(string(f), "\n")
	return contentEncoding
}

// IsValidFormatSize reports whether an encoded format may have this length.
func IsValidFormatSize(size uint64) bool { return size > 0 && size <= maxFormatSize }

// Walk encodes or decodes the format, as a field of a message.
func (f *Format) Walk(w *codec.Walker) {
	codec.String(w, f, "format")
	w.Check(len(*f) <= maxFormatSize, "format")
}
