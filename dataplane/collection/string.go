package collection

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"math/bits"
	"strings"
	"unicode/utf8"
)

// binaryPrefix begins the JSON string for bytes that are not text.
const binaryPrefix = "base64:"

// In JSON, a backslash and one of escapeLetters stand for the byte at the same index of escapedBytes.
const escapeLetters, escapedBytes = `"\nrt/bf`, "\"\\\n\r\t/\b\f"

func hasBinaryPrefix(text []byte) bool {
	return len(text) >= len(binaryPrefix) && string(text[:len(binaryPrefix)]) == binaryPrefix
}

// isText reports whether data is valid UTF-8 without control characters, apart from tabs and line breaks.
func isText(data []byte) bool {
	isControl := func(r rune) bool { return r < ' ' && !isSpace(byte(r)) }
	return utf8.Valid(data) && !bytes.ContainsFunc(data, isControl)
}

// needsBase64 reports whether data must be stored as Base64. Besides binary data, that applies to text that begins
// with binaryPrefix, which would otherwise be mistaken for Base64.
func needsBase64(data []byte) bool { return !isText(data) || hasBinaryPrefix(data) }

// appendQuoted appends the JSON string for any bytes.
func appendQuoted(out, data []byte) []byte {
	out = append(out, '"')
	if needsBase64(data) {
		out = append(out, binaryPrefix...)
		out = base64.StdEncoding.AppendEncode(out, data)
		return append(out, '"')
	}

	for {
		i := nextSpecial(data, 0)
		out = append(out, data[:i]...)
		if i == len(data) {
			return append(out, '"')
		}
		out = append(out, '\\', escapeLetters[strings.IndexByte(escapedBytes, data[i])])
		data = data[i+1:]
	}
}

// quotedSize returns how many bytes appendQuoted appends.
func quotedSize(data []byte) int {
	const quotes = 2
	if needsBase64(data) {
		return quotes + len(binaryPrefix) + base64.StdEncoding.EncodedLen(len(data))
	}
	size := quotes + len(data)
	for i := nextSpecial(data, 0); i < len(data); i = nextSpecial(data, i+1) {
		size++ // the byte is escaped with a backslash
	}
	return size
}

// appendUnquoted is the inverse of appendQuoted for a valid JSON string. If invalid Base64 follows binaryPrefix, the
// whole string is treated as text.
func appendUnquoted(out, quoted []byte) []byte {
	start := len(out)
	out = appendUnescaped(out, quoted)
	if !hasBinaryPrefix(out[start:]) {
		return out
	}

	// Decode behind the Base64 text, and then move the result over it.
	extended, err := base64.StdEncoding.AppendDecode(out, out[start+len(binaryPrefix):])
	if err != nil {
		return out
	}
	return append(out[:start], extended[len(out):]...)
}

// appendUnescaped appends the text of a valid JSON string.
func appendUnescaped(out, quoted []byte) []byte {
	start := len(out)
	rest := quoted[1 : len(quoted)-1]
	for {
		before, after, found := bytes.Cut(rest, []byte{'\\'})
		out = append(out, before...)
		if !found {
			return out
		}

		if after[0] == 'u' { // appendQuoted never writes \u escapes, so leave this rare case to encoding/json
			var text string
			_ = json.Unmarshal(quoted, &text) // the string is valid
			return append(out[:start], text...)
		}
		out = append(out, escapedBytes[strings.IndexByte(escapeLetters, after[0])])
		rest = after[1:]
	}
}

// invalidString is the end that scanString returns if it finds no valid string.
const invalidString = 0

// scanString returns the offset after the JSON string that begins at offset i, or invalidString. It does not check
// the UTF-8.
func scanString(data []byte, i int) (end int, hasEscapes bool) {
	if i >= len(data) || data[i] != '"' {
		return invalidString, false
	}

	// Each round skips the backslash and the letter of an escape. The digits after \u are ordinary bytes.
	for i = nextSpecial(data, i+1); i < len(data); i = nextSpecial(data, i+2) {
		if data[i] == '"' {
			return i + 1, hasEscapes
		}
		if !isEscape(data[i:]) {
			break
		}
		hasEscapes = true
	}
	return invalidString, false
}

// isEscape reports whether data begins with a valid escape.
func isEscape(data []byte) bool {
	if len(data) < 2 || data[0] != '\\' {
		return false
	}
	if data[1] == 'u' {
		const size = len(`\u0000`)
		return len(data) >= size && len(bytes.TrimLeft(data[2:size], "0123456789abcdefABCDEF")) == 0
	}
	return strings.IndexByte(escapeLetters, data[1]) >= 0
}

// nextSpecial returns the offset of the next quote, backslash or control character, or len(data).
//
// It tests eight bytes at a time. A subtraction sets the high bit of each byte that is below the subtrahend, and XOR
// turns a test for equality into a test for being below 1. A borrow may also set the high bits of later bytes, which
// is harmless because only the first match is used.
func nextSpecial(data []byte, i int) int {
	const ones, highBits = 0x0101010101010101, 0x8080808080808080
	for ; i+8 <= len(data); i += 8 {
		w := binary.LittleEndian.Uint64(data[i:])
		controls := w - ones*' '
		quotes := (w ^ ones*'"') - ones
		backslashes := (w ^ ones*'\\') - ones
		asciiHighBits := highBits &^ w // a byte above 0x7f may keep its own high bit, which is not a match
		if found := (controls | quotes | backslashes) & asciiHighBits; found != 0 {
			return i + bits.TrailingZeros64(found)/8
		}
	}

	for ; i < len(data); i++ {
		if c := data[i]; c < ' ' || c == '"' || c == '\\' {
			break
		}
	}
	return i
}
