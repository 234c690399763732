// Package interpreter runs Lua 5.1 scripts as Redis does. It gives gopher-lua the libraries of Redis, and corrects it
// where it differs from Lua. A script has no files and no network, and leaves no state.
//
// The package limits neither time nor memory, so only the worker processes of package sandbox may use it.
package interpreter

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"

	lua "github.com/yuin/gopher-lua"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

const (
	// chunkName is the name of a script in errors.
	chunkName = "user_script"
	// maxCompiledBytes limits the texts whose compiled forms are kept. Each counts compiledOverhead more.
	maxCompiledBytes = 512 << 10
	compiledOverhead = 4 << 10
	// maxErrorBytes limits the text of an error.
	maxErrorBytes = 4 << 10
)

var stateOptions = lua.Options{
	SkipOpenLibs: true, MinimizeStackMemory: true, CallStackSize: 1000, RegistrySize: 128, RegistryGrowStep: 1024, RegistryMaxSize: 1 << 16,
}

// Interpreter runs one script at a time.
type Interpreter struct {
	call          func(args []resp.Reply) resp.Reply
	base          library            // the global functions
	libraries     map[string]library // the global tables
	stringMeta    library            // the metatable of strings
	compiled      map[string]*lua.FunctionProto
	compiledBytes int
	run
}

// run is all the state that a script can change.
type run struct {
	globals   map[string]lua.LValue // KEYS, ARGV and the libraries that the script has used
	version   resp.Version          // redis.setresp sets the version
	random    *rand.Rand
	protected int // counts the nested calls of pcall
}

// New returns an interpreter whose scripts run their commands with call.
func New(call func(args []resp.Reply) resp.Reply) *Interpreter {
	in := &Interpreter{call: call, compiled: map[string]*lua.FunctionProto{}}
	in.openLibraries()
	return in
}

// Check compiles a script, and returns OK or an error.
func (in *Interpreter) Check(text string) resp.Reply {
	if in.compiled[text] != nil {
		return resp.OK
	}
	proto, err := compile(text, chunkName)
	if err != nil {
		return resp.Error("ERR Error compiling script (new function): " + shorten(strings.TrimSpace(err.Error())))
	}
	if in.compiledBytes > maxCompiledBytes {
		clear(in.compiled)
		in.compiledBytes = 0
	}
	in.compiled[text] = proto
	in.compiledBytes += len(text) + compiledOverhead
	return resp.OK
}

// Run runs a script in a new Lua state. keys and args are arrays.
func (in *Interpreter) Run(text string, keys, args *resp.Reply) (reply resp.Reply) {
	if reply = in.Check(text); reply.IsError() {
		return reply
	}
	l := lua.NewState(stateOptions)
	defer l.Close()
	in.run = run{version: 2}
	defer func() { in.run = run{} }()
	in.globals = map[string]lua.LValue{"_G": l.G.Global, "KEYS": in.toLua(l, keys), "ARGV": in.toLua(l, args)}
	l.SetMetatable(l.G.Global, library{"__index": function(in.global), "__newindex": function(rejectGlobal), "__metatable": lua.LFalse}.table(l))
	l.SetMetatable(lua.LString(""), in.stringMeta.table(l))
	line := 1
	l.Push(l.NewFunctionFromProto(in.compiled[text]))
	err := l.PCall(0, 1, function(func(l *lua.LState) int {
		line = currentLine(l)
		return 1
	}))
	if err != nil {
		return resp.Error(fmt.Sprintf("%s script: %s, on @%s:%d.", shorten(errorText(thrown(err))), Digest([]byte(text)), chunkName, line))
	}
	c := converter{version: in.version}
	reply = c.toReply(l.Get(-1), 0)
	if c.isTooLarge {
		return resp.Error("ERR the reply of the script is too large, or nested too deeply; nothing was applied")
	}
	return reply
}

// global returns a global variable. A library is copied at its first use, because most scripts use few.
func (in *Interpreter) global(l *lua.LState) int { return push(l, in.lookUp(l, l.CheckString(2))) }

func (in *Interpreter) lookUp(l *lua.LState, name string) lua.LValue {
	if v := in.base[name]; v != nil {
		return v
	}
	if in.globals[name] == nil {
		if in.libraries[name] == nil {
			l.RaiseError("Script attempted to access nonexistent global variable '%s'", name)
		}
		in.globals[name] = in.libraries[name].table(l)
	}
	return in.globals[name]
}

func rejectGlobal(l *lua.LState) int {
	l.RaiseError("Attempt to modify a readonly table")
	return 0
}

// currentLine returns the line of the innermost Lua function.
func currentLine(l *lua.LState) int {
	for level := range stateOptions.CallStackSize {
		frame, ok := l.GetStack(level)
		if !ok {
			break
		}
		if _, err := l.GetInfo("l", frame, lua.LNil); err == nil && frame.CurrentLine > 0 {
			return frame.CurrentLine
		}
	}
	return 1
}

// thrown returns the Lua value of an error.
func thrown(err error) lua.LValue {
	if e, ok := errors.AsType[*lua.ApiError](err); ok {
		return e.Object
	}
	return lua.LString(err.Error())
}

func errorText(v lua.LValue) string {
	if text, ok := field(v, "err").(lua.LString); ok {
		return string(text)
	}
	if v.Type() == lua.LTTable {
		return "ERR unknown error"
	}
	return "ERR " + asText(v).String()
}

func shorten(text string) string { return text[:min(len(text), maxErrorBytes)] }

// field returns a field of a table without calling a metamethod. Other values have no fields.
func field(v lua.LValue, name string) lua.LValue {
	if t, ok := v.(*lua.LTable); ok {
		return t.RawGetString(name)
	}
	return lua.LNil
}

// push returns values from a Go function to Lua.
func push(l *lua.LState, values ...lua.LValue) int {
	for _, v := range values {
		l.Push(v)
	}
	return len(values)
}
