package lualib

import (
	"math"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

const (
	// verbatimLength is the length from which %s copies a string unchanged, including its zero bytes.
	verbatimLength = 100
	// formatFlags are the flags that may follow a %.
	formatFlags = "-+ #0"
	// maxWidthDigits limits the digits of a width or a precision.
	maxWidthDigits = 2
	// defaultPrecision applies to floating-point directives, as in C.
	defaultPrecision = 6
	// noPrecision is directive.precision if the directive specifies none.
	noPrecision = -1
)

// quoting escapes a string for %q.
var quoting = strings.NewReplacer(`"`, `\"`, `\`, `\\`, "\n", "\\\n", "\r", `\r`, "\x00", `\000`)

// format implements string.format. It follows C's directives, which differ from those of package fmt in many details.
func format(c lua.Call) []lua.Value {
	var out strings.Builder
	nextArg := 2
	for rest := c.Text(1); rest != ""; {
		before, after, hasPercent := strings.Cut(rest, "%")
		out.WriteString(before)
		switch {
		case !hasPercent:
			rest = ""
		case strings.HasPrefix(after, "%"):
			out.WriteByte('%')
			rest = after[1:]
		default:
			var d directive
			d, rest = cutDirective(c, after)
			out.WriteString(d.format(c, nextArg))
			nextArg++
		}
	}
	return Return(out.String())
}

// directive is a part of a format, such as %-8.3f.
type directive struct {
	flags     string
	width     int
	precision int
	verb      byte
}

// cutDirective parses the directive at the start of text, which follows a %.
func cutDirective(c lua.Call, text string) (d directive, rest string) {
	rest = strings.TrimLeft(text, formatFlags)
	d = directive{flags: text[:len(text)-len(rest)], precision: noPrecision}
	if len(d.flags) > len(formatFlags) {
		c.Fail("invalid format (repeated flags)")
	}

	d.width, rest = cutDigits(c, rest)
	if strings.HasPrefix(rest, ".") {
		d.precision, rest = cutDigits(c, rest[1:])
	}

	if rest == "" {
		c.Fail("invalid option '%%' to 'format'")
	}
	d.verb = rest[0]
	return d, rest[1:]
}

func cutDigits(c lua.Call, text string) (n int, rest string) {
	length := 0
	for ; isDigit(byteAt(text, length)); length++ {
		n = 10*n + int(text[length]-'0')
	}
	if length > maxWidthDigits {
		c.Fail("invalid format (width or precision too long)")
	}
	return n, text[length:]
}

func (d directive) has(flag string) bool { return strings.Contains(d.flags, flag) }

func (d directive) hasPrecision() bool { return d.precision != noPrecision }

// format formats argument i of a call.
func (d directive) format(c lua.Call, i int) string {
	switch d.verb {
	case 'X', 'E', 'G':
		d.verb |= lowerBit
		return strings.ToUpper(d.format(c, i))
	case 'd', 'i':
		digits, isNegative := lua.CutSign(strconv.FormatInt(lua.Truncate(c.Number(i)), 10))
		return d.padInteger(d.sign(isNegative), d.withPrecision(digits))
	case 'o', 'u', 'x':
		return d.unsigned(c.Number(i))
	case 'e', 'f', 'g':
		n := c.Number(i)
		return d.pad(d.sign(math.Signbit(n)), d.float(math.Abs(n)), lua.IsFinite(n))
	case 'c':
		// A number beyond C's int becomes a zero byte, which is the low byte of both bounds.
		n := max(math.MinInt32, min(lua.Truncate(c.Number(i)), math.MaxInt32+1))
		return lua.BeforeZero(d.padText(string([]byte{byte(n)})))
	case 'q':
		return `"` + quoting.Replace(c.Text(i)) + `"`
	case 's':
		return d.text(c.Text(i))
	}
	c.Fail("invalid option '%%%c' to 'format'", d.verb)
	return ""
}

// text formats the argument of %s.
func (d directive) text(s string) string {
	if d.hasPrecision() {
		s = s[:min(len(s), d.precision)]
	}
	if len(s) >= verbatimLength {
		return s
	}
	return d.padText(lua.BeforeZero(s))
}

func (d directive) sign(isNegative bool) string {
	switch {
	case isNegative:
		return "-"
	case d.has("+"):
		return "+"
	case d.has(" "):
		return " "
	}
	return ""
}

// withPrecision extends an integer to the directive's minimum number of digits. As in C, "%.0d" prints nothing for 0.
func (d directive) withPrecision(digits string) string {
	if d.precision == 0 && digits == "0" {
		return ""
	}
	return strings.Repeat("0", max(0, d.precision-len(digits))) + digits
}

var bases = map[byte]int{'o': 8, 'u': 10, 'x': 16}

func (d directive) unsigned(number float64) string {
	n := toUnsigned(number)
	digits := d.withPrecision(strconv.FormatUint(n, bases[d.verb]))
	prefix := ""
	switch {
	case d.has("#") && d.verb == 'x' && n != 0:
		prefix = "0x"
	case d.has("#") && d.verb == 'o' && !strings.HasPrefix(digits, "0"):
		prefix = "0"
	}
	return d.padInteger(prefix, digits)
}

// float formats a number that is not negative.
func (d directive) float(n float64) string {
	if !lua.IsFinite(n) {
		return Describe(n)
	}

	if !d.hasPrecision() {
		d.precision = defaultPrecision
	}
	text := strconv.FormatFloat(n, d.verb, d.precision, 64)
	if !d.has("#") {
		return text
	}

	// The flag # keeps the point, and the trailing zeros of %g.
	mantissa, _, _ := strings.Cut(text, "e")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	isRoundedToExponent := strings.Contains(text, "e+") && n < math.Pow10(d.precision) // glibc then writes no zeros
	if d.verb == 'g' && !isRoundedToExponent {
		significant := max(1, len(strings.TrimLeft(whole+fraction, "0")))
		fraction += strings.Repeat("0", max(0, d.precision-significant))
	}
	return whole + "." + fraction + text[len(mantissa):]
}

func (d directive) padInteger(prefix, digits string) string {
	allowsZeros := !d.hasPrecision() // as in C, a precision overrides the flag 0
	return d.pad(prefix, digits, allowsZeros)
}

func (d directive) padText(text string) string {
	const allowsZeros = false
	return d.pad("", text, allowsZeros)
}

// pad joins a prefix, such as a sign, to a text, and pads the result to the directive's width.
func (d directive) pad(prefix, text string, allowsZeros bool) string {
	missing := max(0, d.width-len(prefix)-len(text))
	switch {
	case d.has("-"):
		return prefix + text + strings.Repeat(" ", missing)
	case d.has("0") && allowsZeros:
		return prefix + strings.Repeat("0", missing) + text
	}
	return strings.Repeat(" ", missing) + prefix + text
}

// toUnsigned converts a number to an unsigned integer as C does on amd64.
func toUnsigned(n float64) uint64 {
	const highBit = 1 << 63
	if n >= highBit {
		return uint64(lua.Truncate(n-highBit)) ^ highBit
	}
	return uint64(lua.Truncate(n))
}
