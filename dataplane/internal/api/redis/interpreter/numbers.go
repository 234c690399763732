package interpreter

import (
	"errors"
	"fmt"
	"math"
	"math/bits"
	"math/rand/v2"
	"strconv"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

const (
	// Lua writes a number with luaDigits, and Redis passes one to a command with commandDigits.
	luaDigits     = 14
	commandDigits = 17
	spaces        = " \t\n\v\f\r"
)

// formatNumber is C's %g.
func formatNumber(n float64, digits int) string {
	text := strconv.FormatFloat(n, 'g', digits, 64)
	if !isFinite(n) {
		return strings.ToLower(strings.TrimPrefix(text, "+"))
	}
	return text
}

func isFinite(n float64) bool { return !math.IsInf(n, 0) && !math.IsNaN(n) }

// parseNumber is C's strtod.
func parseNumber(text string) (float64, bool) {
	text = strings.Trim(text, spaces)
	if strings.ContainsAny(text, "xX") && !strings.ContainsAny(text, "pP") {
		text += "p0"
	}
	n, err := strconv.ParseFloat(text, 64)
	return n, (err == nil || errors.Is(err, strconv.ErrRange)) && !strings.Contains(text, "_")
}

// truncate converts as Redis does on amd64, whatever the node's architecture is.
func truncate(n float64) int64 {
	if math.Abs(n) < 1<<63 {
		return int64(n)
	}
	return math.MinInt64
}

// asText converts a number to a string, and returns other values as they are.
func asText(v lua.LValue) lua.LValue {
	if n, ok := v.(lua.LNumber); ok {
		return lua.LString(formatNumber(float64(n), luaDigits))
	}
	return v
}

func asNumber(v lua.LValue) (float64, bool) {
	if text, ok := v.(lua.LString); ok {
		return parseNumber(string(text))
	}
	n, ok := v.(lua.LNumber)
	return float64(n), ok
}

func checkNumber(l *lua.LState, i int) float64 {
	n, ok := asNumber(l.Get(i))
	if !ok {
		l.TypeError(i, lua.LTNumber)
	}
	return n
}

// checkInt returns an integer that is small enough for sums.
func checkInt(l *lua.LState, i int) int {
	return int(max(-1<<53, min(truncate(checkNumber(l, i)), 1<<53)))
}

func optInt(l *lua.LState, i, otherwise int) int {
	if l.Get(i) == lua.LNil {
		return otherwise
	}
	return checkInt(l, i)
}

func toNumber(l *lua.LState) int {
	n, ok := asNumber(l.CheckAny(1))
	if base := optInt(l, 2, 10); base != 10 {
		if base < 2 || base > 36 {
			l.ArgError(2, "base out of range")
		}
		text := strings.ToLower(strings.Trim(checkText(l, 1), spaces))
		if base == 16 {
			text = strings.TrimPrefix(text, "0x")
		}
		whole, err := strconv.ParseUint(text, base, 64)
		n = float64(whole)
		ok = err == nil || errors.Is(err, strconv.ErrRange)
	}
	if !ok {
		return push(l, lua.LNil)
	}
	return push(l, lua.LNumber(n))
}

// stringArithmetic returns the metamethods for strings that are used as numbers. gopher-lua reads "010" as 8.
func stringArithmetic() library {
	lib := library{"__unm": function(func(l *lua.LState) int { return push(l, lua.LNumber(-operand(l, 1))) })}
	for name, f := range map[string]func(a, b float64) float64{
		"__add": func(a, b float64) float64 { return a + b },
		"__sub": func(a, b float64) float64 { return a - b },
		"__mul": func(a, b float64) float64 { return a * b },
		"__div": func(a, b float64) float64 { return a / b },
		"__mod": func(a, b float64) float64 { return a - math.Floor(a/b)*b },
		"__pow": math.Pow,
	} {
		lib[name] = function(func(l *lua.LState) int {
			if own := l.GetMetaField(l.Get(2), name); own != lua.LNil && l.Get(2).Type() == lua.LTTable {
				return push(l, invoke(l, own, l.Get(1), l.Get(2)))
			}
			return push(l, lua.LNumber(f(operand(l, 1), operand(l, 2))))
		})
	}
	return lib
}

func operand(l *lua.LState, i int) float64 {
	n, ok := asNumber(l.Get(i))
	if !ok {
		l.RaiseError("attempt to perform arithmetic on a %s value", l.Get(i).Type())
	}
	return n
}

func (in *Interpreter) mathLibrary() library {
	lib := adopt(lua.OpenMath, "abs:n acos:n asin:n atan:n atan2:n ceil:n cos:n cosh:n deg:n exp:n floor:n fmod:n frexp:n ldexp:n log:n log10:n "+
		"max:n min:n modf:n pow:n rad:n sin:n sinh:n sqrt:n tan:n tanh:n")
	lib["mod"] = lib["fmod"]
	lib["pi"] = lua.LNumber(math.Pi)
	lib["huge"] = lua.LNumber(math.Inf(1))
	return lib.with(map[string]lua.LGFunction{"random": in.nextRandom, "randomseed": func(l *lua.LState) int {
		in.random = rand.New(rand.NewPCG(uint64(checkInt(l, 1)), 0))
		return 0
	}})
}

func (in *Interpreter) nextRandom(l *lua.LState) int {
	if in.random == nil {
		in.random = rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
	}
	if l.GetTop() == 0 {
		return push(l, lua.LNumber(in.random.Float64()))
	}
	low, high := 1, checkInt(l, 1)
	if l.GetTop() > 1 {
		low, high = high, checkInt(l, 2)
	}
	if low > high {
		l.ArgError(l.GetTop(), "interval is empty")
	}
	return push(l, lua.LNumber(low+in.random.IntN(high-low+1)))
}

// bitLibrary returns the operations on 32 bits of https://bitop.luajit.org/api.html.
func bitLibrary() library {
	lib := library{"tohex": function(toHex)}
	for name, f := range map[string]func(uint32) uint32{
		"tobit": func(a uint32) uint32 { return a },
		"bnot":  func(a uint32) uint32 { return ^a },
		"bswap": bits.ReverseBytes32,
	} {
		lib[name] = function(func(l *lua.LState) int { return push(l, lua.LNumber(int32(f(checkBits(l, 1))))) })
	}
	for name, f := range map[string]func(a, b uint32) uint32{
		"band":    func(a, b uint32) uint32 { return a & b },
		"bor":     func(a, b uint32) uint32 { return a | b },
		"bxor":    func(a, b uint32) uint32 { return a ^ b },
		"lshift":  func(a, b uint32) uint32 { return a << (b % 32) },
		"rshift":  func(a, b uint32) uint32 { return a >> (b % 32) },
		"arshift": func(a, b uint32) uint32 { return uint32(int32(a) >> (b % 32)) },
		"rol":     func(a, b uint32) uint32 { return bits.RotateLeft32(a, int(b)) },
		"ror":     func(a, b uint32) uint32 { return bits.RotateLeft32(a, -int(b)) },
	} {
		lib[name] = function(func(l *lua.LState) int {
			result := checkBits(l, 1)
			for i := 2; i <= l.GetTop(); i++ {
				result = f(result, checkBits(l, i))
			}
			return push(l, lua.LNumber(int32(result)))
		})
	}
	return lib
}

func checkBits(l *lua.LState, i int) uint32 {
	return uint32(truncate(math.RoundToEven(checkNumber(l, i))))
}

func toHex(l *lua.LState) int {
	text := fmt.Sprintf("%08x", checkBits(l, 1))
	digits := optInt(l, 2, len(text))
	if digits < 0 {
		text = strings.ToUpper(text)
		digits = -digits
	}
	return push(l, lua.LString(text[max(0, len(text)-digits):]))
}
