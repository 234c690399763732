package lualib

import (
	"math"
	"math/rand/v2"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

func mathLibrary(random *generator) *lua.Table {
	const degree = math.Pi / 180
	functions := Functions{
		"random":     random.draw,
		"randomseed": random.seed,
		"modf":       splitFraction,
		"max":        extreme(func(a, b float64) bool { return a > b }),
		"min":        extreme(func(a, b float64) bool { return a < b }),
		"ldexp":      func(c lua.Call) []lua.Value { return Return(math.Ldexp(c.Number(1), c.Int(2))) },
		"frexp": func(c lua.Call) []lua.Value {
			fraction, exponent := math.Frexp(c.Number(1))
			return Return(fraction, float64(exponent))
		},
	}

	unary := map[string]func(float64) float64{
		"abs":   math.Abs,
		"ceil":  math.Ceil,
		"floor": math.Floor,
		"sqrt":  math.Sqrt,
		"exp":   lua.Exp,
		"log":   lua.Log,
		"log10": lua.Log10,
		"sin":   math.Sin,
		"cos":   math.Cos,
		"tan":   math.Tan,
		"atan":  math.Atan,
		"sinh":  hyperbolic(math.Sinh),
		"cosh":  hyperbolic(math.Cosh),
		"tanh":  math.Tanh,
		"asin":  func(x float64) float64 { return math.Atan2(x, otherLeg(x)) },
		"acos":  func(x float64) float64 { return math.Atan2(otherLeg(x), x) },
		"deg":   func(x float64) float64 { return x / degree },
		"rad":   func(x float64) float64 { return x * degree },
	}
	for name, f := range unary {
		functions[name] = func(c lua.Call) []lua.Value { return Return(f(c.Number(1))) }
	}

	binary := map[string]func(x, y float64) float64{
		"atan2": math.Atan2,
		"fmod":  math.Mod,
		"mod":   math.Mod,
		"pow":   lua.Pow,
	}
	for name, f := range binary {
		functions[name] = func(c lua.Call) []lua.Value { return Return(f(c.Number(1), c.Number(2))) }
	}

	t := functions.Table()
	t.Set("pi", math.Pi)
	t.Set("huge", math.Inf(1))
	return t
}

// otherLeg returns the square root of 1-x*x. math.Asin and math.Acos compute it in a way that loses digits near 1.
func otherLeg(x float64) float64 { return math.Sqrt((1 - x) * (1 + x)) }

// hyperbolic corrects math.Sinh or math.Cosh, which overflow as soon as math.Exp does.
func hyperbolic(f func(float64) float64) func(float64) float64 {
	return func(x float64) float64 {
		y := f(x)
		if !math.IsInf(y, 0) {
			return y
		}
		root := lua.Exp(math.Abs(x) / 2)
		return math.Copysign(root/2*root, y)
	}
}

func splitFraction(c lua.Call) []lua.Value {
	whole, fraction := math.Modf(c.Number(1))
	if math.IsInf(whole, 0) { // Go returns NaN as the fraction, and C returns zero
		fraction = math.Copysign(0, whole)
	}
	return Return(whole, fraction)
}

// extreme builds math.max or math.min from a comparison.
func extreme(isBetter func(a, b float64) bool) func(lua.Call) []lua.Value {
	return func(c lua.Call) []lua.Value {
		best := c.Number(1)
		for i := 2; i <= len(c.Args); i++ {
			if n := c.Number(i); isBetter(n, best) {
				best = n
			}
		}
		return Return(best)
	}
}

// generator is lrand48 of POSIX, so a seed gives the same numbers as in Redis.
type generator uint64

// POSIX specifies these parameters of the generator.
const (
	randomMultiplier = 0x5deece66d
	randomIncrement  = 0xb
	randomStateBits  = 48
	randomOutputBits = 31
	randomSeedSuffix = 0x330e // the low 16 bits of a seeded state
)

func newGenerator() generator { return generator(rand.Uint64()) }

func (g *generator) seed(c lua.Call) []lua.Value {
	*g = generator(uint32(c.Int(1)))<<16 | randomSeedSuffix
	return nil
}

// draw implements math.random. It returns a fraction below 1 or, if the call has bounds, an integer within them.
func (g *generator) draw(c lua.Call) []lua.Value {
	*g = (*g*randomMultiplier + randomIncrement) % (1 << randomStateBits)
	output := *g >> (randomStateBits - randomOutputBits)
	fraction := float64(output%math.MaxInt32) / math.MaxInt32

	if len(c.Args) == 0 {
		return Return(fraction)
	}
	if len(c.Args) > 2 {
		c.Fail("wrong number of arguments")
	}

	low, high := 1, c.Int(1)
	if len(c.Args) == 2 {
		low, high = high, c.Int(2)
	}
	c.Require(low <= high, len(c.Args), "interval is empty")
	choices := int32(high - low + 1) // this overflows like C's int
	return Return(math.Floor(fraction*float64(choices)) + float64(low))
}
