package gateway

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json/jsontext"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/transport/httpguard"
)

const (
	// minJSONBuffer is how many bytes of JSON a response may collect without reserved memory.
	minJSONBuffer = 8 << 10
	// valuePieceSize is how many bytes of a value are encoded at a time. It is a multiple of 3, so that pieces in
	// base64 need no padding.
	valuePieceSize = 3 << 10
)

// byteEncoding is the way in which a JSON string represents bytes.
type byteEncoding uint8

const (
	encodeAsText byteEncoding = iota // the bytes must be UTF-8
	encodeAsBase64
)

// jsonWriter encodes and sends a response piece by piece. Escaping can make a key six times as long, and a value more
// than twice as long, so a whole response would need far more memory than was reserved for its data.
type jsonWriter struct {
	buffer  []byte // the text that has not been sent
	flushAt int    // the length at which the buffer is sent
	send    func([]byte) error
	err     error // the first error of send
}

// newJSONWriter returns a writer for about size bytes of data. It buffers an eighth of that size, but at least
// minJSONBuffer and at most one chunk of the responseWriter.
func newJSONWriter(size int, send func([]byte) error) *jsonWriter {
	const slack = 2 * valuePieceSize // room for the piece that takes the buffer beyond flushAt
	flushAt := max(size/8, minJSONBuffer)
	flushAt = min(flushAt, writeChunkSize-slack)
	return &jsonWriter{buffer: make([]byte, 0, min(size, flushAt+slack)), flushAt: flushAt, send: send}
}

// text writes JSON syntax as it is.
func (w *jsonWriter) text(s string) {
	w.buffer = append(w.buffer, s...)
	w.flushIfFull()
}

// separate writes a comma, unless index is that of the first element of a list.
func (w *jsonWriter) separate(index int) {
	if index > 0 {
		w.text(",")
	}
}

// marshal writes a small value with encoding/json.
func (w *jsonWriter) marshal(value any) {
	w.buffer = append(w.buffer, bytes.TrimSpace(httpguard.MarshalJSON(value))...)
	w.flushIfFull()
}

// members writes the members of a small struct, each after a comma.
func (w *jsonWriter) members(value any) {
	object := bytes.TrimSpace(httpguard.MarshalJSON(value))
	if members := object[1 : len(object)-1]; len(members) > 0 {
		w.buffer = append(append(w.buffer, ','), members...)
	}
}

// value writes the member "value" if the bytes are text, and "value_base64" otherwise.
func (w *jsonWriter) value(value []byte) {
	encoding := encodeAsBase64
	if isPlain(value) || isText(value) { // the first check is much faster
		encoding = encodeAsText
		w.text(`"value":"`)
	} else {
		w.text(`"value_base64":"`)
	}

	for len(value) > 0 && w.err == nil {
		size := min(len(value), valuePieceSize)
		// A piece of text must not end within a character.
		for encoding == encodeAsText && size < len(value) && !utf8.RuneStart(value[size]) {
			size--
		}
		w.buffer = appendEncoded(w.buffer, value[:size], encoding)
		w.flushIfFull()
		value = value[size:]
	}
	w.text(`"`)
}

func (w *jsonWriter) flushIfFull() {
	if len(w.buffer) >= w.flushAt {
		w.flush()
	}
}

// flush sends the buffer. After an error, it discards the buffer instead.
func (w *jsonWriter) flush() {
	if w.err == nil {
		w.err = w.send(w.buffer)
	}
	w.buffer = w.buffer[:0]
}

// appendString appends a short member of an object: as text, which must be UTF-8, or in base64.
func appendString(to []byte, name string, s []byte, encoding byteEncoding) []byte {
	to = append(append(to, '"'), name...)
	if encoding == encodeAsBase64 {
		to = append(to, "_base64"...)
	}
	to = appendEncoded(append(to, `":"`...), s, encoding)
	return append(to, '"')
}

// appendOptional appends a comma and a member with a short text, unless the text is empty.
func appendOptional(to []byte, name, text string) []byte {
	if text == "" {
		return to
	}
	return appendString(append(to, ','), name, []byte(text), encodeAsText)
}

// appendEncoded appends s as the contents of a JSON string, without the quotes.
func appendEncoded(to, s []byte, encoding byteEncoding) []byte {
	start := len(to)
	switch {
	case encoding == encodeAsBase64:
		return base64.StdEncoding.AppendEncode(to, s)
	case isPlain(s):
		return append(to, s...)
	case bytes.Contains(s, []byte("\xe2\x80")):
		// These bytes begin U+2028 and U+2029, which some clients take for line ends. This encoder escapes them.
		to = append(to, bytes.TrimSpace(httpguard.MarshalJSON(string(s)))...)
	default:
		to, _ = jsontext.AppendQuote(to, s) // AppendQuote fails only if s is not UTF-8
	}

	// Remove the quotes that both encoders add.
	return append(to[:start], to[start+1:len(to)-1]...)
}

// isText reports whether a value should be sent as a JSON string rather than in base64. The value must be UTF-8, and
// escaping its control characters must not add more bytes than base64 would.
func isText(value []byte) bool {
	controls := 0
	for _, c := range value {
		hasShortEscape := c == '\n' || c == '\t' || c == '\r'
		if c < ' ' && !hasShortEscape {
			controls++
		}
	}

	escapeOverhead := 5 * controls // one byte becomes six, as in \u0001
	base64Overhead := len(value) / 3
	return escapeOverhead <= base64Overhead && utf8.Valid(value)
}

// isPlain reports whether s is ASCII that needs no escaping in JSON. It examines 8 bytes at a time.
func isPlain(s []byte) bool {
	const (
		ones = 0x0101010101010101
		high = 0x80 * ones // the highest bit of each byte
	)

	for ; len(s) >= 8; s = s[8:] {
		// Subtracting c from every byte sets the highest bit of the first byte below c. To find a particular
		// character, XOR turns it into zero, the only byte below 1. Bytes outside ASCII have that bit set already.
		word := binary.LittleEndian.Uint64(s)
		controls := word - ' '*ones
		quotes := (word ^ '"'*ones) - ones
		backslashes := (word ^ '\\'*ones) - ones
		if (word|controls|quotes|backslashes)&high != 0 {
			return false
		}
	}

	for _, c := range s {
		needsEscape := c < ' ' || c == '"' || c == '\\'
		if needsEscape || c >= utf8.RuneSelf {
			return false
		}
	}
	return true
}
