package entry

import (
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/codec"
)

// Format says how clients read a value: its Content-Type, and after a line feed its
// Content-Encoding. It is empty if the writer sent neither. Holdfast does not interpret it.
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
