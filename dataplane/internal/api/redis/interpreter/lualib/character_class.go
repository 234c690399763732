package lualib

import (
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

// isInSet reports whether b belongs to a set, which is given with its brackets.
func isInSet(b byte, set string) bool {
	rest, isNegated := strings.CutPrefix(set[1:], "^")
	isFound := false
	for !isFound && len(rest) > 1 {
		switch {
		case rest[0] == '%':
			isFound = isInClass(b, rest[1])
			rest = rest[2:]
		case len(rest) >= len("a-z]") && rest[1] == '-':
			isFound = rest[0] <= b && b <= rest[2]
			rest = rest[3:]
		default:
			isFound = b == rest[0]
			rest = rest[1:]
		}
	}
	return isFound != isNegated
}

// lowerBit turns an ASCII letter into lower case.
const lowerBit = 'a' - 'A'

// isInClass reports whether b belongs to the class %name. A capital letter names the complement of a class.
func isInClass(b, name byte) bool {
	var ok bool
	switch name | lowerBit {
	case 'a':
		ok = isLetter(b)
	case 'c':
		ok = b < ' ' || b == 0x7f
	case 'd':
		ok = isDigit(b)
	case 'l':
		ok = 'a' <= b && b <= 'z'
	case 'p':
		isGraphic := '!' <= b && b <= '~'
		ok = isGraphic && !isLetter(b) && !isDigit(b)
	case 's':
		ok = strings.IndexByte(lua.Spaces, b) >= 0
	case 'u':
		ok = 'A' <= b && b <= 'Z'
	case 'w':
		ok = isLetter(b) || isDigit(b)
	case 'x':
		ok = isDigit(b) || ('a' <= b|lowerBit && b|lowerBit <= 'f')
	case 'z':
		ok = b == 0
	default: // % escapes any other character
		return b == name
	}

	isComplement := name&lowerBit == 0
	return ok != isComplement
}

func isDigit(b byte) bool { return '0' <= b && b <= '9' }

func isLetter(b byte) bool { return 'a' <= b|lowerBit && b|lowerBit <= 'z' }

// byteAt returns text[i], or 0 if i is out of range.
func byteAt(text string, i int) byte {
	if i < 0 || i >= len(text) {
		return 0
	}
	return text[i]
}
