package lua

import "math"

// Package math is often wrong in the last bits where C's library is right, and scripts can tell: math.floor of
// math.log10(1000) would be 2. The functions in this file therefore compute with twice the precision, and round once.

// wide is the unevaluated sum of two numbers, known as a double-double.
type wide struct{ high, low float64 }

// Go computes constants exactly, so each low part is the rounding error of the high part.
var (
	ln2    = wide{0x1.62e42fefa39efp-1, math.Ln2 - 0x1.62e42fefa39efp-1}
	log10E = wide{0x1.bcb7b1526e50ep-2, math.Log10E - 0x1.bcb7b1526e50ep-2}
)

const (
	// maxExponent exceeds the magnitude of the natural logarithm of every positive float64.
	maxExponent = 750
	// taylorTerms is the number of terms that expMinusOne sums.
	taylorTerms = 18.0
	// maxExactInteger is the magnitude up to which a float64 can represent every integer.
	maxExactInteger = 1 << 53
)

// exactSum returns a+b together with its rounding error (Knuth's TwoSum).
func exactSum(a, b float64) wide {
	sum := a + b
	fromB := sum - a
	return wide{sum, (a - (sum - fromB)) + (b - fromB)}
}

func (a wide) plus(b wide) wide {
	sum := exactSum(a.high, b.high)
	return exactSum(sum.high, sum.low+a.low+b.low)
}

func (a wide) times(b wide) wide {
	product := float64(a.high * b.high) // the conversion keeps the compiler from fusing this with a sum
	roundingError := math.FMA(a.high, b.high, -product)
	return exactSum(product, roundingError+a.high*b.low+a.low*b.high)
}

// expMinusOne returns exp(a)-1 by its Taylor series, for a between -0.35 and 0.35.
func (a wide) expMinusOne() (sum wide) {
	// Horner's method evaluates a/1 * (1 + a/2 * (1 + a/3 * ...)) from the inside.
	for n := taylorTerms; n > 0; n-- {
		inverse := wide{1 / n, math.FMA(-1/n, n, 1) / n} // 1/n and its rounding error
		sum = sum.plus(wide{high: 1}).times(a.times(inverse))
	}
	return sum
}

// exp splits off a multiple of ln 2, which brings the rest into the range of expMinusOne.
func (a wide) exp() float64 {
	doublings := math.Round(a.high / math.Ln2)
	rest := a.plus(ln2.times(wide{high: -doublings}))
	return math.Ldexp(rest.expMinusOne().plus(wide{high: 1}).high, int(doublings))
}

// wideLog improves the result of package math by one step of Newton's method.
func wideLog(x float64) wide {
	// Scale x to between √2/2 and √2, so that its logarithm is in the range of expMinusOne.
	fraction, doublings := math.Frexp(x)
	if fraction < math.Sqrt2/2 {
		fraction *= 2
		doublings--
	}

	guess := math.Log(fraction)
	excess := wide{high: guess}.expMinusOne().plus(wide{high: 1 - fraction}) // exp(guess) - fraction
	logOfFraction := exactSum(guess, -excess.high/fraction)
	return logOfFraction.plus(ln2.times(wide{high: float64(doublings)}))
}

// Exp is C's exp.
func Exp(x float64) float64 {
	if math.Abs(x) < maxExponent {
		return wide{high: x}.exp()
	}
	return math.Exp(max(-maxExponent, min(x, maxExponent)))
}

// Log is C's log.
func Log(x float64) float64 {
	if x > 0 && IsFinite(x) {
		return wideLog(x).high
	}
	return math.Log(x)
}

// Log10 is C's log10.
func Log10(x float64) float64 {
	if x > 0 && IsFinite(x) {
		return wideLog(x).times(log10E).high
	}
	return math.Log10(x)
}

// Pow is C's pow.
func Pow(x, y float64) float64 {
	rough := math.Pow(x, y)
	isIntegerPower := x == math.Trunc(x) && y == math.Trunc(y) && y >= 0
	isExact := isIntegerPower && math.Abs(rough) < maxExactInteger
	isOutOfRange := rough == 0 || !IsFinite(rough) || !IsFinite(x) || !IsFinite(y)
	isSquare := y == 2 // a square is one multiplication, which rounds only once
	switch {
	case math.IsNaN(rough):
		return negativeNaN
	case isExact || isOutOfRange || isSquare:
		return rough
	}
	magnitude := wideLog(math.Abs(x)).times(wide{high: y}).exp()
	return math.Copysign(magnitude, rough)
}
