package lualib

import (
	"fmt"
	"math"
	"math/bits"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

// bitLibrary returns the operations on 32 bits of https://bitop.luajit.org/api.html.
func bitLibrary() *lua.Table {
	functions := Functions{"tohex": toHex}
	unary := map[string]func(uint32) uint32{
		"tobit": func(a uint32) uint32 { return a },
		"bnot":  func(a uint32) uint32 { return ^a },
		"bswap": bits.ReverseBytes32,
	}
	for name, f := range unary {
		functions[name] = func(c lua.Call) []lua.Value { return returnBits(f(checkBits(c, 1))) }
	}

	shifts := map[string]func(a uint32, n int) uint32{
		"lshift":  func(a uint32, n int) uint32 { return a << n },
		"rshift":  func(a uint32, n int) uint32 { return a >> n },
		"arshift": func(a uint32, n int) uint32 { return uint32(int32(a) >> n) },
		"ror":     func(a uint32, n int) uint32 { return bits.RotateLeft32(a, -n) },
		"rol":     bits.RotateLeft32,
	}
	for name, f := range shifts {
		functions[name] = func(c lua.Call) []lua.Value {
			return returnBits(f(checkBits(c, 1), int(checkBits(c, 2)%32)))
		}
	}

	variadic := map[string]func(a, b uint32) uint32{
		"band": func(a, b uint32) uint32 { return a & b },
		"bor":  func(a, b uint32) uint32 { return a | b },
		"bxor": func(a, b uint32) uint32 { return a ^ b },
	}
	for name, f := range variadic {
		functions[name] = func(c lua.Call) []lua.Value {
			result := checkBits(c, 1)
			for i := 2; i <= len(c.Args); i++ {
				result = f(result, checkBits(c, i))
			}
			return returnBits(result)
		}
	}

	return functions.Table()
}

// checkBits rounds an argument to an integer, and returns its low 32 bits.
func checkBits(c lua.Call, i int) uint32 {
	n := c.Number(i)
	if math.IsNaN(n) {
		return 0
	}

	// Adding this number leaves the rounded integer in the low bits of the mantissa.
	const shifter = 1<<52 + 1<<51
	return uint32(math.Float64bits(n + shifter))
}

func returnBits(n uint32) []lua.Value { return Return(float64(int32(n))) }

func toHex(c lua.Call) []lua.Value {
	text := fmt.Sprintf("%08x", checkBits(c, 1))
	digits := len(text)
	if len(c.Args) > 1 {
		digits = int(int32(checkBits(c, 2)))
	}

	if digits < 0 { // a negative count asks for upper case
		text = strings.ToUpper(text)
		digits = -digits
	}
	return Return(text[max(0, len(text)-digits):])
}
