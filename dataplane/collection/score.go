package collection

import (
	"bytes"
	"errors"
	"math"
	"strconv"
)

// ParseScore parses a score as Valkey does: a decimal number, or an infinity. It rejects NaN, and a number that is too
// large or too small for a float64.
func ParseScore(text []byte) (score float64, ok bool) {
	if n, ok := parseDigits(text); ok {
		return float64(n), true
	}

	// ParseBound rounds an overflow to infinity and an underflow to zero, so accept these only if they are spelled out.
	score, ok = ParseBound(text)
	switch {
	case math.IsInf(score, 0):
		return score, ok && bytes.ContainsAny(text, "iI")
	case score == 0:
		rest := bytes.TrimLeft(text, "+-.0")
		return score, ok && (len(rest) == 0 || rest[0] == 'e' || rest[0] == 'E')
	}
	return score, ok
}

// ParseBound is like ParseScore, for the bound of a range. It rounds a number that is too large or too small.
func ParseBound(text []byte) (bound float64, ok bool) {
	for _, c := range text {
		if c == '_' || c == 'x' || c == 'X' { // strconv would accept hexadecimal numbers, with digit separators
			return 0, false
		}
	}
	bound, err := strconv.ParseFloat(string(text), 64)
	return bound, (err == nil || errors.Is(err, strconv.ErrRange)) && !math.IsNaN(bound)
}

// parseDigits parses the most common scores, such as timestamps, faster than strconv.
func parseDigits(text []byte) (n int64, ok bool) {
	const maxDigits = 18 // more could overflow an int64
	if len(text) == 0 || len(text) > maxDigits {
		return 0, false
	}
	for _, c := range text {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = 10*n + int64(c-'0')
	}
	return n, true
}

// AppendScore appends the fewest digits that give the same score again. It uses an exponent where Valkey does.
func AppendScore(out []byte, score float64) []byte {
	const maxPlainInteger = 1 << 62
	switch {
	case math.IsNaN(score):
		return append(out, "nan"...)
	case math.IsInf(score, 1):
		return append(out, "inf"...)
	case math.IsInf(score, -1):
		return append(out, "-inf"...)
	case score != 0 && score == math.Trunc(score) && math.Abs(score) <= maxPlainInteger: // -0 would lose its sign here
		return strconv.AppendInt(out, int64(score), 10)
	}

	scientific := strconv.AppendFloat(make([]byte, 0, 32), score, 'e', -1, 64)
	mantissa, exponentText, _ := bytes.Cut(scientific, []byte{'e'})
	exponent, _ := strconv.Atoi(string(exponentText)) // AppendFloat has just written a valid exponent
	_, fraction, _ := bytes.Cut(mantissa, []byte{'.'})
	zeros := exponent - len(fraction) // without an exponent, this many zeros follow the digits; negative for decimals

	hasLittlePadding := -7 < zeros && zeros < 8
	isModerateFraction := zeros < 0 && -4 < exponent && exponent < 4
	if hasLittlePadding || isModerateFraction {
		return strconv.AppendFloat(out, score, 'f', -1, 64)
	}

	// Go pads the exponent to two digits, and Valkey does not.
	sign := exponentText[0]
	out = append(out, mantissa...)
	out = append(out, 'e', sign)
	return append(out, bytes.TrimLeft(exponentText[1:], "0")...)
}
