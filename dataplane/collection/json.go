package collection

import (
	"bytes"
	"fmt"
	"slices"
	"unicode/utf8"
)

// TooLargeError means that the JSON of a collection exceeds a limit.
type TooLargeError struct {
	Type  Type
	Limit int // in bytes
}

// Error implements error.
func (e *TooLargeError) Error() string {
	return fmt.Sprintf("a %s may have %d bytes as JSON; split it over several keys", e.Type.Noun(), e.Limit)
}

// MalformedError means that a value has the content type of a collection, but not its JSON.
type MalformedError struct{ Type Type }

// Error implements error.
func (e *MalformedError) Error() string {
	return fmt.Sprintf("the value has the content type of a %s, but is not a JSON %s; replace or delete it",
		e.Type.Noun(), e.Type.Shape())
}

// Decode parses a value, which may consist of arbitrary bytes, as a collection. The collection retains data but never
// changes it. The error is a *TooLargeError or a *MalformedError.
func Decode(t Type, data []byte) (*Collection, error) {
	if len(data) > MaxBytes {
		return nil, &TooLargeError{t, MaxBytes}
	}

	const spareElements = 4 // most commands add fewer elements than this
	c := &Collection{typ: t, decoded: data, elements: make([]element, 0, maxElementCount(t, data)+spareElements)}
	if !utf8.Valid(data) || !c.parse() {
		return nil, &MalformedError{t}
	}

	if t == SortedSet && !slices.IsSortedFunc(c.elements, c.compare) { // JSON libraries reorder an object
		slices.SortFunc(c.elements, c.compare)
	}
	if t == List { // a list has no names to index
		return c, nil
	}
	if !c.buildIndex() { // a name occurs twice
		return nil, &MalformedError{t}
	}
	return c, nil
}

// elementBytes and slotBytes are the sizes of an element, and of a slot of the index.
const elementBytes, slotBytes = 24, 4

// Footprint returns the memory that the collection takes, including an index. The JSON passed to Decode counts only
// after a change, because the caller then drops it as outdated, while the collection still retains all of it.
func (c *Collection) Footprint() int {
	size := cap(c.elements)*elementBytes + cap(c.added)
	if c.IsChanged() {
		size += len(c.decoded)
	}
	if c.typ != List {
		size += indexSlots(len(c.elements)) * slotBytes
	}
	return size
}

// DecodedSize returns how many bytes Decode allocates for the elements of a value, without copies of their strings.
// That can be eight times the size of the JSON, in which an empty element of a list takes only three bytes.
func DecodedSize(t Type, data []byte) int {
	if len(data) > MaxBytes {
		return 0 // Decode rejects the value before it allocates
	}
	n := maxElementCount(t, data)
	if t == List {
		return n * elementBytes
	}
	return n*elementBytes + indexSlots(n)*slotBytes
}

// maxElementCount returns an upper bound for the number of elements. Quotes and commas in strings inflate it.
func maxElementCount(t Type, data []byte) int {
	byQuotes := bytes.Count(data, []byte{'"'}) / 2
	if t.isObject() {
		byQuotes /= 2 // each element has two strings: a name, and a value or a score
	}
	byCommas := bytes.Count(data, []byte{','}) + 1
	return min(byQuotes, byCommas)
}

// parse validates and splits the JSON in one pass. It reports whether the JSON is valid.
func (c *Collection) parse() bool {
	data := c.decoded
	i, ok := skipDelimiter(data, 0, types[c.typ].open)
	if !ok {
		return false
	}

	for hasMore := i < len(data) && data[i] == '"'; hasMore; {
		if i, ok = c.parseElement(i); !ok {
			return false
		}
		i, hasMore = skipDelimiter(data, i, ',')
	}
	i, ok = skipDelimiter(data, i, types[c.typ].close)
	return ok && i == len(data)
}

// parseElement appends the element that begins at an offset, and returns its end.
func (c *Collection) parseElement(start int) (end int, ok bool) {
	data := c.decoded
	end, hasEscapes := scanString(data, start)
	if end == invalidString {
		return 0, false
	}

	// The name is the text between the quotes, unless that text must be unescaped or decoded from Base64.
	e := element{name: span{uint32(start + 1), uint32(end - 1)}}
	if c.typ != List && (hasEscapes || hasBinaryPrefix(data[start+1:end])) {
		e.name = c.extend(appendUnquoted(c.added, data[start:end]))
	}

	if c.typ.isObject() {
		valueStart, ok := skipDelimiter(data, end, ':')
		if !ok {
			return 0, false
		}
		end, hasEscapes = scanString(data, valueStart)
		if end == invalidString {
			return 0, false
		}
		if c.typ == SortedSet {
			if e.score, ok = parseQuotedScore(data[valueStart:end], hasEscapes); !ok {
				return 0, false
			}
		}
	}

	e.json = span{uint32(start), uint32(end)}
	c.elements = append(c.elements, e)
	c.jsonBytes += e.json.size()
	return end, true
}

// parseQuotedScore parses the score in a valid JSON string.
func parseQuotedScore(quoted []byte, hasEscapes bool) (score float64, ok bool) {
	if hasEscapes {
		return ParseScore(appendUnescaped(nil, quoted))
	}
	return ParseScore(quoted[1 : len(quoted)-1])
}

// skipDelimiter returns the offset after a delimiter and the whitespace around it, and whether the delimiter is there.
func skipDelimiter(data []byte, i int, delimiter byte) (next int, ok bool) {
	for ; i < len(data); i++ {
		switch c := data[i]; {
		case c == delimiter && !ok:
			ok = true
		case c > ' ' || !isSpace(c): // the first test is a shortcut for most bytes
			return i, ok
		}
	}
	return i, ok
}

// isSpace reports whether a byte is whitespace in JSON.
func isSpace(c byte) bool {
	switch c {
	case ' ', '\n', '\r', '\t':
		return true
	}
	return false
}

// MaxSize returns an upper bound for the size of the JSON, in constant time. Only new scores make it inexact.
func (c *Collection) MaxSize() int {
	commas := max(0, len(c.elements)-1)
	return len("[]") + c.jsonBytes + commas
}

// maxSize returns an upper bound for what appendElement appends.
func (c *Collection) maxSize(e element) int {
	const longestScore = len(`:"-123456789012345670000000"`)
	switch {
	case e.hasJSON():
		return e.json.size()
	case c.typ == SortedSet:
		return quotedSize(c.bytes(e.name)) + longestScore
	}
	return quotedSize(c.bytes(e.name))
}

// Encode returns the JSON, or a *TooLargeError if it exceeds limit bytes. It copies the JSON of unchanged
// elements.
func (c *Collection) Encode(limit int) ([]byte, error) {
	limit = min(limit, MaxBytes)

	// Reject a collection that cannot fit before sorting or allocating anything. An element that is not encoded yet
	// takes at least the size of its name, and the last comma stands for the closing bracket.
	minSize := len("[")
	for _, e := range c.elements {
		minSize += max(e.json.size(), e.name.size()) + len(",")
	}
	if minSize > limit {
		return nil, &TooLargeError{c.typ, limit}
	}

	c.Sort()
	out := append(make([]byte, 0, min(c.MaxSize(), limit)), types[c.typ].open)
	for i, e := range c.elements {
		if i > 0 {
			out = append(out, ',')
		}
		out = c.appendElement(out, e)
	}
	out = append(out, types[c.typ].close)

	if len(out) > limit {
		return nil, &TooLargeError{c.typ, limit}
	}
	return out, nil
}

// appendElement appends the JSON of an element. Only members of sets and sorted sets may still need to be encoded.
func (c *Collection) appendElement(out []byte, e element) []byte {
	if e.hasJSON() {
		return append(out, c.bytes(e.json)...)
	}

	out = appendQuoted(out, c.bytes(e.name))
	switch {
	case c.typ == Set:
		return out
	case e.score == 0: // Redis stores -0 as 0
		return append(out, `:"0"`...)
	}
	out = append(out, `:"`...)
	out = AppendScore(out, e.score)
	return append(out, '"')
}
