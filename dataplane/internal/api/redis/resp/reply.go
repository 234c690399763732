package resp

import "bytes"

// Version is a version of the protocol: 2 or 3.
type Version int

// Reply is a reply in either version of the protocol. The zero value is Null.
type Reply struct {
	kind    kind
	integer int64  // the value of an integer or a boolean, or the number of packed items
	text    string // the content of a string or an error, unless it was given as bytes
	bytes   []byte // the content of a result of Bytes, or the packed items
	// Items are the elements of an array or a set, or the alternating names and values of a map. A Packer leaves
	// Items empty, and sets bytes and integer instead.
	Items []Reply
}

type kind uint8

// Encode writes these values. IsAggregate requires the kinds from kindArray to kindMap to be consecutive.
const (
	kindNull kind = iota
	kindNullArray
	kindStatus
	kindError
	kindInteger
	kindBulk
	kindVerbatim
	kindArray
	kindPairs
	kindSet
	kindMap
	kindBoolean
	kindDouble
	kindBigNumber
	kindUnsupported
)

// typeBytes lists the first byte of each kind's encoding in both versions of the protocol.
var typeBytes = [...]struct{ v2, v3 byte }{
	kindNull:        {'_', '_'},
	kindNullArray:   {'_', '_'},
	kindStatus:      {'+', '+'},
	kindError:       {'-', '-'},
	kindInteger:     {':', ':'},
	kindBulk:        {'$', '$'},
	kindVerbatim:    {'$', '='},
	kindArray:       {'*', '*'},
	kindPairs:       {'*', '*'},
	kindSet:         {'*', '~'},
	kindMap:         {'*', '%'},
	kindBoolean:     {':', '#'},
	kindDouble:      {'$', ','},
	kindBigNumber:   {'$', '('},
	kindUnsupported: {'-', '-'},
}

// These replies are constant. Null stands for a missing value, and NullArray for a transaction that has not run.
var (
	OK        = Status("OK")
	Null      = Reply{}
	NullArray = Reply{kind: kindNullArray}
)

// Status returns a simple string.
func Status(text string) Reply { return Reply{kind: kindStatus, text: text} }

// Error returns an error. Clients treat the first word of the text as its code.
func Error(text string) Reply { return Reply{kind: kindError, text: text} }

// UnsupportedCode begins the errors that are specific to Holdfast. With the usual ERR, phpredis would silently return
// false instead of throwing an exception.
const UnsupportedCode = "UNSUPPORTED "

// Unsupported returns an error with UnsupportedCode. It is a separate kind, so that a script cannot forge one.
func Unsupported(text string) Reply {
	return Reply{kind: kindUnsupported, text: UnsupportedCode + text}
}

// Int returns an integer.
func Int[T int | int64](n T) Reply { return Reply{kind: kindInteger, integer: int64(n)} }

// Bool returns the integer 1 or 0 in both versions, as most commands do. For the type of version 3, see Boolean.
func Bool(b bool) Reply {
	if b {
		return Int(1)
	}
	return Int(0)
}

// Bytes returns a bulk string. The reply keeps b.
func Bytes(b []byte) Reply { return Reply{kind: kindBulk, bytes: b} }

// Text returns a bulk string.
func Text(text string) Reply { return Reply{kind: kindBulk, text: text} }

// Verbatim returns a text that redis-cli prints without quotes.
func Verbatim(text string) Reply { return Reply{kind: kindVerbatim, text: text} }

// Array returns an array.
func Array(items ...Reply) Reply { return Reply{kind: kindArray, Items: items} }

// Set returns a set. Version 2 sends it as an array.
func Set(items ...Reply) Reply { return Reply{kind: kindSet, Items: items} }

// Map returns a map of alternating names and values. Version 2 sends it as an array.
func Map(items ...Reply) Reply { return Reply{kind: kindMap, Items: items} }

// Pairs returns an array of pairs, made from alternating items. Version 2 sends it as a flat array.
func Pairs(items ...Reply) Reply { return Reply{kind: kindPairs, Items: items} }

// Boolean returns a boolean. Version 2 sends it as an integer.
func Boolean(b bool) Reply { return Reply{kind: kindBoolean, integer: Bool(b).integer} }

// Double returns a floating-point number. Version 2 sends it as a bulk string.
func Double(text string) Reply { return Reply{kind: kindDouble, text: text} }

// BigNumber returns an integer of any size. Version 2 sends it as a bulk string.
func BigNumber(text string) Reply { return Reply{kind: kindBigNumber, text: text} }

// Type returns the first byte of the reply's encoding. For null it is '_' in both versions.
func (r *Reply) Type(v Version) byte {
	if v == 3 {
		return typeBytes[r.kind].v3
	}
	return typeBytes[r.kind].v2
}

// Integer returns the value of an integer.
func (r *Reply) Integer() int64 { return r.integer }

// Content returns the text of a string or an error.
func (r *Reply) Content() string { return r.text + string(r.bytes) }

// In returns the reply as a client of version v sees it. This affects only Pairs, which version 3 nests.
func (r *Reply) In(v Version) Reply {
	if r.kind != kindPairs || v != 3 {
		return *r
	}

	nested := Array()
	for i := 0; i < len(r.Items); i += 2 {
		nested.Items = append(nested.Items, Array(r.Items[i:i+2]...))
	}
	return nested
}

// Detach replaces the bytes that were passed to Bytes with copies, so that their buffers can be freed.
func (r *Reply) Detach() {
	if !r.IsAggregate() { // packed items are copies already
		r.bytes = bytes.Clone(r.bytes)
	}
	for i := range r.Items {
		r.Items[i].Detach()
	}
}

// IsError reports whether the reply is an error.
func (r *Reply) IsError() bool { return r.kind == kindError || r.IsUnsupported() }

// IsUnsupported reports whether the reply is a result of Unsupported.
func (r *Reply) IsUnsupported() bool { return r.kind == kindUnsupported }

// Size returns an upper bound for the length of the reply's encoding, in bytes.
func (r *Reply) Size() int {
	const maxFraming = 32 // the type, a length or a number, and the line endings
	size := maxFraming + len(r.text) + len(r.bytes)
	if r.IsAggregate() {
		size += packedOverhead * int(r.integer)
	}
	for i := range r.Items {
		size += r.Items[i].Size()
	}
	return size
}

// ItemBytes is the size of a Reply itself, and so of each element of Items.
const ItemBytes = 80

// Weight returns the bytes that a running command must account for to cover both the reply's encoding and its memory.
// Because the server reserves twice the weight, half of Footprint suffices.
func (r *Reply) Weight() int { return max(r.Size(), r.Footprint()/2) }

// Footprint returns the memory that the reply refers to, in bytes. Shared bytes count each time.
func (r *Reply) Footprint() int {
	size := ItemBytes*cap(r.Items) + len(r.text) + len(r.bytes)
	for i := range r.Items {
		size += r.Items[i].Footprint()
	}
	return size
}
