package interpreter

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// maxRepeated limits the result of string.rep, in bytes.
const maxRepeated = 32 << 20

func stringLibrary() library {
	lib := adopt(lua.OpenString, "byte:sn char:n find:spn. gmatch:sp gsub:spsn len:s match:spn reverse:s sub:sn").with(map[string]lua.LGFunction{
		"format": formatter(), "rep": repeat, "lower": changeCase('A', 'a'), "upper": changeCase('a', 'A'),
	})
	lib.wrap("byte", func(l *lua.LState, original lua.LGFunction) int { // the range has one byte by default
		first := optInt(l, 2, 1)
		last := optInt(l, 3, first)
		l.SetTop(1)
		push(l, lua.LNumber(cmp.Or(first, 1)), lua.LNumber(last))
		return original(l)
	})
	lib.wrap("find", func(l *lua.LState, original lua.LGFunction) int { // a search may begin behind the end
		end := len(checkText(l, 1)) + 1
		from := min(optInt(l, 3, 1), end)
		if from < 0 {
			from += end
		}
		from = max(from, 1)
		if checkText(l, 2) == "" {
			return push(l, lua.LNumber(from), lua.LNumber(from-1))
		}
		l.SetTop(4)
		l.Replace(3, lua.LNumber(from))
		return original(l)
	})
	lib.wrap("match", func(l *lua.LState, original lua.LGFunction) int {
		if results := original(l); results > 0 {
			return results
		}
		return push(l, lua.LNil)
	})
	escape := regexp.MustCompile(`(?s)(%[%\d])|%(.)`)
	lib.wrap("gsub", func(l *lua.LState, original lua.LGFunction) int {
		if optInt(l, 4, 1) <= 0 {
			return push(l, lua.LString(checkText(l, 1)), lua.LNumber(0))
		}
		if replacement, ok := l.Get(3).(lua.LString); ok { // % may escape any character
			l.Replace(3, lua.LString(escape.ReplaceAllString(string(replacement), "$1$2")))
		}
		return original(l)
	})
	lib["gmatch"] = function(withBoundIterator(lib["gmatch"]))
	return lib
}

// withBoundIterator returns a gmatch whose iterator needs no arguments, so that it works outside a for loop too.
func withBoundIterator(gmatch lua.LValue) lua.LGFunction {
	return func(l *lua.LState) int {
		push(l, gmatch, l.Get(1), l.Get(2))
		l.Call(2, 2)
		next := l.Get(-2)
		state := l.Get(-1)
		hasEnded := false
		return push(l, function(func(l *lua.LState) int {
			l.SetTop(0)
			if !hasEnded {
				push(l, next, state)
				l.Call(1, lua.MultRet)
			}
			hasEnded = l.GetTop() == 0
			return l.GetTop()
		}))
	}
}

func checkText(l *lua.LState, i int) string {
	text, ok := asText(l.Get(i)).(lua.LString)
	if !ok {
		l.TypeError(i, lua.LTString)
	}
	return string(text)
}

func optText(l *lua.LState, i int, otherwise string) string {
	if l.Get(i) == lua.LNil {
		return otherwise
	}
	return checkText(l, i)
}

func repeat(l *lua.LState) int {
	text := checkText(l, 1)
	count := max(0, checkInt(l, 2))
	if text != "" && count > maxRepeated/len(text) {
		l.RaiseError("resulting string too large")
	}
	return push(l, lua.LString(strings.Repeat(text, count)))
}

// changeCase returns a function that changes only ASCII letters, because a string need not be UTF-8.
func changeCase(from, to byte) lua.LGFunction {
	return func(l *lua.LState) int {
		text := []byte(checkText(l, 1))
		for i, c := range text {
			if c-from < 26 {
				text[i] = c - from + to
			}
		}
		return push(l, lua.LString(text))
	}
}

// formatter returns string.format with the directives of C. That of gopher-lua has those of Go.
func formatter() lua.LGFunction {
	pattern := regexp.MustCompile(`%([-+ #0]{0,5})(\d{0,2})(\.\d{0,2})?(.?)`)
	return func(l *lua.LState) int {
		i := 1
		return push(l, lua.LString(pattern.ReplaceAllStringFunc(checkText(l, 1), func(text string) string {
			if text == "%%" {
				return "%"
			}
			i++
			parts := pattern.FindStringSubmatch(text)
			return directive{flags: parts[1], width: parts[2], precision: parts[3], verb: parts[4]}.format(l, i)
		})))
	}
}

// directive is a part of a format, such as %-8.3f. The precision includes its dot.
type directive struct{ flags, width, precision, verb string }

var quoting = strings.NewReplacer(`"`, `\"`, `\`, `\\`, "\n", "\\\n", "\r", `\r`, "\x00", `\000`)

func (d directive) format(l *lua.LState, i int) string {
	prefix := "%" + d.flags + d.width
	switch d.verb {
	case "d", "i":
		return fmt.Sprintf(prefix+d.precision+"d", truncate(checkNumber(l, i)))
	case "o", "u", "x", "X":
		n := checkNumber(l, i)
		if n >= 1<<63 {
			n -= 1 << 64 // the signed number has the same bits
		}
		return fmt.Sprintf(prefix+d.precision+strings.ReplaceAll(d.verb, "u", "d"), uint64(truncate(n)))
	case "e", "E", "f", "g", "G":
		n := checkNumber(l, i)
		if !isFinite(n) {
			return d.pad(formatNumber(n, luaDigits))
		}
		return fmt.Sprintf(prefix+cmp.Or(d.precision, ".6")+d.verb, n)
	case "c":
		return d.pad(string([]byte{byte(checkInt(l, i))}))
	case "q":
		return `"` + quoting.Replace(checkText(l, i)) + `"`
	case "s":
		text := checkText(l, i)
		if d.precision != "" {
			length, _ := strconv.Atoi(d.precision[1:]) // no digits mean 0
			text = text[:min(len(text), length)]
		}
		return d.pad(text)
	}
	l.RaiseError("invalid option '%%%s' to 'format'", d.verb)
	return ""
}

// pad counts bytes, while package fmt counts characters.
func (d directive) pad(text string) string {
	width, _ := strconv.Atoi(d.width) // no digits mean 0
	padding := strings.Repeat(" ", max(0, width-len(text)))
	if strings.Contains(d.flags, "-") {
		return text + padding
	}
	return padding + text
}
