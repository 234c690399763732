package entry

import (
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
)

// Format tells clients how to read a value. It is the Content-Type, optionally followed by a line feed and the
// Content-Encoding. The format is empty if the writer sent neither header. Holdfast interprets only
// the formats of collections.
type Format string

// These are the formats of the collections of Redis clients.
const (
	HashFormat      Format = "application/vnd.holdfast.hash+json"
	ListFormat      Format = "application/vnd.holdfast.list+json"
	SetFormat       Format = "application/vnd.holdfast.set+json"
	SortedSetFormat Format = "application/vnd.holdfast.zset+json"
)

const (
	// MaxCollectionBytes limits a collection that Redis commands can use.
	MaxCollectionBytes = 1 << 20
	// LargeCollectionBytes is the size above which a collection is reported to operators.
	LargeCollectionBytes = MaxCollectionBytes / 2
)

// IsLargeCollection reports whether a value of this format and size is a collection above LargeCollectionBytes.
func (f Format) IsLargeCollection(size int) bool {
	return size > LargeCollectionBytes && f.IsCollection()
}

// IsCollection reports whether the value is a hash, a list, a set or a sorted set.
func (f Format) IsCollection() bool {
	switch f {
	case HashFormat, ListFormat, SetFormat, SortedSetFormat:
		return true
	default:
		return false
	}
}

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

// ContentType returns the Content-Type, or "" if there is none.
func (f Format) ContentType() string {
	contentType, _, _ := strings.Cut(string(f), "\n")
	return contentType
}

// ContentEncoding returns the Content-Encoding, or "" if there is none.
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
