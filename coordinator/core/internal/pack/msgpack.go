package pack

// family is a group of MessagePack formats. formatOf relies on the order of the last three constants, which is the
// order of their formats in the specification.
type family uint8

const (
	nilFamily family = iota
	scalarFamily
	rawFamily
	arrayFamily
	mapFamily
)

// These are the first bytes of the formats, from the MessagePack specification. The "fix" formats store a small
// value or length in their low bits.
const (
	maxFixInt      = 0x7f
	fixMap         = 0x80
	fixArray       = 0x90
	fixRaw         = 0xa0
	nilByte        = 0xc0
	falseByte      = 0xc2
	trueByte       = 0xc3
	float64Byte    = 0xcb
	uint8Byte      = 0xcc
	int64Byte      = 0xd3
	raw16          = 0xda
	array16        = 0xdc
	negativeFixInt = 0xe0
)

// maxFixArray is the largest length that the fixArray format can store.
const maxFixArray = 0x0f

// isOneByteScalar reports whether the first byte of a value is the whole value: a small integer or a bool.
func isOneByteScalar(first byte) bool {
	isFixInt := first <= maxFixInt || first >= negativeFixInt
	return isFixInt || first == falseByte || first == trueByte
}

// A format is what the first byte of a value reveals about it.
type format struct {
	family      family
	length      uint64 // the length, if the first byte contains or implies it
	lengthBytes int    // otherwise, the size of the big-endian length that follows
}

// formatOf decodes the first byte of a value that is neither nil nor a one-byte scalar. It returns false for a format
// that the encoder does not write.
func formatOf(first byte) (format, bool) {
	switch { // each range of first bytes begins where the previous case ends, so the order matters
	case first < fixArray:
		return format{family: mapFamily, length: uint64(first - fixMap)}, true
	case first < fixRaw:
		return format{family: arrayFamily, length: uint64(first - fixArray)}, true
	case first < nilByte:
		return format{family: rawFamily, length: uint64(first - fixRaw)}, true
	case first == float64Byte:
		return format{family: scalarFamily, length: 8}, true
	case first >= uint8Byte && first <= int64Byte:
		// The two low bits select an integer of 1, 2, 4 or 8 bytes.
		return format{family: scalarFamily, length: 1 << (first & 3)}, true
	case first >= raw16:
		// Raw, array and map follow in pairs, whose low bit selects a length of 2 or 4 bytes.
		return format{family: rawFamily + family(first-raw16)/2, lengthBytes: 2 << (first & 1)}, true
	}
	return format{}, false
}
