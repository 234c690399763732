package interpreter

import (
	"maps"
	"math"
	"sort"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

const (
	// maxProtected limits nested calls of pcall, and maxUnpacked the results of unpack. Both are Lua's limits.
	maxProtected = 200
	maxUnpacked  = 7999
)

// library has the fields of a table. Scripts share its values, so all must be immutable.
type library map[string]lua.LValue

// table returns a copy that a script may change.
func (lib library) table(l *lua.LState) *lua.LTable {
	t := l.CreateTable(0, len(lib))
	for name, v := range lib {
		t.RawSetString(name, v)
	}
	return t
}

func (lib library) with(functions map[string]lua.LGFunction) library {
	for name, f := range functions {
		lib[name] = function(f)
	}
	return lib
}

// function returns a function that belongs to no state.
func function(f lua.LGFunction) *lua.LFunction { return &lua.LFunction{IsG: true, GFunction: f} }

// adopt returns the named functions of one of gopher-lua's libraries. So a new version cannot add any. A name may be
// followed by a colon and the types of the arguments, for convertArguments.
func adopt(open lua.LGFunction, names string) library {
	l := lua.NewState(stateOptions)
	defer l.Close()
	open(l)
	lib := library{}
	for word := range strings.FieldsSeq(names) {
		name, types, _ := strings.Cut(word, ":")
		f := field(l.Get(-1), name).(*lua.LFunction)
		original := f.GFunction
		f.GFunction = func(l *lua.LState) int {
			convertArguments(l, types)
			return original(l)
		}
		lib[name] = f
	}
	return lib
}

// convertArguments converts to strings (s), patterns (p) and numbers (n) as Lua does. The last type repeats.
func convertArguments(l *lua.LState, types string) {
	for i := 1; types != "" && i <= l.GetTop(); i++ {
		switch types[min(i, len(types))-1] {
		case 's':
			l.Replace(i, asText(l.Get(i)))
		case 'p':
			pattern := checkText(l, i)
			isPlain := l.Get(4) == lua.LTrue
			if !isPlain && strings.Contains(strings.ReplaceAll(pattern, "%%", ""), "%f[") { // gopher-lua would match an f
				l.RaiseError("%s", "patterns with %f are not supported")
			}
			l.Replace(i, lua.LString(pattern))
		case 'n':
			if n, ok := asNumber(l.Get(i)); ok {
				l.Replace(i, lua.LNumber(n))
			}
		}
	}
}

func (in *Interpreter) openLibraries() {
	in.base = adopt(lua.OpenBase, "error ipairs next pairs rawequal rawget select:n. type getmetatable setmetatable").with(map[string]lua.LGFunction{
		"assert": assert, "loadstring": loadString, "pcall": in.pcall, "xpcall": in.xpcall, "rawset": rawSet, "tonumber": toNumber, "unpack": unpack,
		"tostring":     func(l *lua.LState) int { return push(l, l.ToStringMeta(asText(l.CheckAny(1)))) },
		textFunction:   func(l *lua.LState) int { return push(l, asText(l.Get(1))) },
		numberFunction: func(l *lua.LState) int { return push(l, lua.LNumber(operand(l, 1))) },
		valuesFunction: (*lua.LState).GetTop,
	})
	in.base["_VERSION"] = lua.LString(lua.LuaVersion)
	in.base.wrap("setmetatable", func(l *lua.LState, original lua.LGFunction) int {
		l.CheckTable(1) // all scripts share cjson.null
		return original(l)
	})
	redis := in.redisLibrary()
	in.libraries = map[string]library{
		"redis": redis, "server": redis, "cjson": jsonLibrary(), "bit": bitLibrary(), "string": stringLibrary(), "math": in.mathLibrary(),
		"coroutine": adopt(lua.OpenCoroutine, "create resume status wrap yield"),
		"table": adopt(lua.OpenTable, "getn").with(map[string]lua.LGFunction{
			"concat": concat, "insert": insert, "remove": remove, "sort": sortTable, "maxn": maxIndex,
		}),
	}
	in.stringMeta = library{"__index": function(func(l *lua.LState) int { return push(l, l.GetTable(in.lookUp(l, "string"), l.Get(2))) })}
	maps.Copy(in.stringMeta, stringArithmetic())
}

// wrap replaces a function that has no upvalues.
func (lib library) wrap(name string, f func(l *lua.LState, original lua.LGFunction) int) {
	original := lib[name].(*lua.LFunction).GFunction
	lib[name] = function(func(l *lua.LState) int { return f(l, original) })
}

// protect calls the first argument with the others, and returns as pcall does. The call gets a Lua thread of its own:
// after an error, gopher-lua detaches all closures of a thread from their variables, also those of the callers.
func (in *Interpreter) protect(l *lua.LState, onError func(lua.LValue) lua.LValue) int {
	l.CheckAny(1)
	if in.protected == maxProtected {
		l.RaiseError("stack overflow")
	}
	in.protected++
	defer func() { in.protected-- }()
	thread, _ := l.NewThread() // a state without a context has nothing to cancel
	defer thread.Close()
	l.XMoveTo(thread, l.GetTop())
	if err := thread.PCall(thread.GetTop()-1, lua.MultRet, nil); err != nil {
		return push(l, lua.LFalse, onError(thrown(err)))
	}
	l.Push(lua.LTrue)
	thread.XMoveTo(l, thread.GetTop())
	return l.GetTop()
}

// pcall returns the error of a command as a string, as in Redis.
func (in *Interpreter) pcall(l *lua.LState) int {
	return in.protect(l, func(v lua.LValue) lua.LValue {
		if text, ok := field(v, "err").(lua.LString); ok {
			return text
		}
		return v
	})
}

func (in *Interpreter) xpcall(l *lua.LState) int {
	handler := l.CheckFunction(2)
	l.SetTop(1)
	return in.protect(l, func(v lua.LValue) lua.LValue { return invoke(l, handler, v) })
}

// invoke calls a function, and returns its first result.
func invoke(l *lua.LState, f lua.LValue, args ...lua.LValue) lua.LValue {
	l.Push(f)
	l.Call(push(l, args...), 1)
	defer l.Pop(1)
	return l.Get(-1)
}

func assert(l *lua.LState) int {
	if !l.ToBool(1) {
		l.RaiseError("%s", optText(l, 2, "assertion failed!"))
	}
	return l.GetTop()
}

func loadString(l *lua.LState) int {
	proto, err := compile(checkText(l, 1), optText(l, 2, "string"))
	if err != nil {
		return push(l, lua.LNil, lua.LString(err.Error()))
	}
	f := l.NewFunctionFromProto(proto)
	f.Env = l.G.Global
	return push(l, f)
}

func rawSet(l *lua.LState) int {
	if l.CheckTable(1) == l.G.Global {
		return rejectGlobal(l)
	}
	l.RawSet(l.CheckTable(1), l.CheckAny(2), l.CheckAny(3))
	return push(l, l.Get(1))
}

func unpack(l *lua.LState) int {
	t := l.CheckTable(1)
	first, last := optInt(l, 2, 1), optInt(l, 3, t.Len())
	if last-first >= maxUnpacked {
		l.RaiseError("too many results to unpack")
	}
	for i := first; i <= last; i++ {
		l.Push(t.RawGet(lua.LNumber(i)))
	}
	return max(0, last-first+1)
}

func concat(l *lua.LState) int {
	t := l.CheckTable(1)
	var parts []string
	for i, last := optInt(l, 3, 1), optInt(l, 4, t.Len()); i <= last; i++ {
		v := asText(t.RawGet(lua.LNumber(i)))
		if v.Type() != lua.LTString {
			l.RaiseError("invalid value (%s) at index %d in table for 'concat'", v.Type(), i)
		}
		parts = append(parts, v.String())
	}
	return push(l, lua.LString(strings.Join(parts, optText(l, 2, ""))))
}

func insert(l *lua.LState) int {
	switch t := l.CheckTable(1); {
	case l.GetTop() == 2:
		t.RawSetInt(t.Len()+1, l.Get(2))
	case l.GetTop() == 3:
		t.Insert(checkInt(l, 2), l.Get(3))
	default:
		l.RaiseError("wrong number of arguments to 'insert'")
	}
	return 0
}

// remove and sortTable stop at the table's length. Those of gopher-lua include elements that were set to nil.
func remove(l *lua.LState) int {
	t := l.CheckTable(1)
	if i := optInt(l, 2, t.Len()); 1 <= i && i <= t.Len() {
		return push(l, t.Remove(i))
	}
	return 0
}

func sortTable(l *lua.LState) int {
	t := l.CheckTable(1)
	less := l.OptFunction(2, nil)
	values := make([]lua.LValue, t.Len())
	for i := range values {
		values[i] = t.RawGetInt(i + 1)
	}
	sort.Slice(values, func(i, j int) bool {
		if less == nil {
			return l.LessThan(values[i], values[j])
		}
		return lua.LVAsBool(invoke(l, less, values[i], values[j]))
	})
	for i, v := range values {
		t.RawSetInt(i+1, v)
	}
	return 0
}

func maxIndex(l *lua.LState) int {
	highest := 0.0
	l.CheckTable(1).ForEach(func(key, _ lua.LValue) {
		if n, ok := key.(lua.LNumber); ok {
			highest = math.Max(highest, float64(n))
		}
	})
	return push(l, lua.LNumber(highest))
}
