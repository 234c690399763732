// Package interpreter runs Lua 5.1 scripts as Redis does. It adds the table redis to packages lua and lualib, and
// converts replies. A script can access neither files nor the network, and leaves no state behind.
//
// The package limits neither time nor memory, so only the worker processes of package sandbox may use it.
package interpreter

import (
	"fmt"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lualib"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

const (
	// chunkName is the name of a script in errors.
	chunkName = "user_script"
	// maxCompiledBytes limits the total size of the texts whose compiled forms are cached. Each is charged
	// compiledOverhead extra.
	maxCompiledBytes = 128 << 10
	compiledOverhead = 256
	// maxErrorBytes limits the text of an error.
	maxErrorBytes = 4 << 10
)

// Interpreter runs one script at a time.
type Interpreter struct {
	call          func(args []resp.Reply) resp.Reply
	environment   *lualib.Environment
	compiled      map[string]*lua.Function
	compiledBytes int
	version       resp.Version // redis.setresp sets the version for one script
}

// New returns an interpreter whose scripts run their commands with call.
func New(call func(args []resp.Reply) resp.Reply) *Interpreter {
	in := &Interpreter{call: call, environment: lualib.NewEnvironment(), compiled: map[string]*lua.Function{}}
	redis := in.redisLibrary()
	in.environment.Globals.Set("redis", redis)
	in.environment.Globals.Set("server", redis)
	return in
}

// Check compiles a script, and returns OK or an error.
func (in *Interpreter) Check(text string) resp.Reply {
	if in.compiled[text] != nil {
		return resp.OK
	}

	if in.compiledBytes+len(text) > maxCompiledBytes { // a large script must not keep its memory while others run
		clear(in.compiled)
		in.compiledBytes = 0
	}

	source := text
	if strings.HasPrefix(text, "#!") { // the node has parsed this line already, so make it a comment
		source = "--" + text
	}
	compiled, err := lua.Compile(source, chunkName)
	if err != nil {
		return resp.Error("ERR Error compiling script (new function): " + shorten(err.Error()))
	}

	in.compiled[text] = compiled
	in.compiledBytes += len(text) + compiledOverhead
	return resp.OK
}

// Run runs a script in a new Lua state. keys and args are arrays.
func (in *Interpreter) Run(text string, keys, args *resp.Reply) (reply resp.Reply) {
	if reply = in.Check(text); reply.IsError() {
		return reply
	}

	state := in.environment.NewState()
	defer state.Close()
	in.version = 2 // each script begins with RESP2, whatever the previous one has selected

	// The globals outlive the script, so its arguments must be removed afterwards.
	state.Globals.Set("KEYS", in.toLua(keys))
	defer state.Globals.Set("KEYS", false)
	state.Globals.Set("ARGV", in.toLua(args))
	defer state.Globals.Set("ARGV", false)

	results, err := state.Run(in.compiled[text])
	if err != nil {
		return uncaughtReply(err, text)
	}
	return in.resultReply(lua.At(results, 0))
}

// uncaughtReply returns the reply for an error that a script has not caught.
func uncaughtReply(err *lua.Error, script string) resp.Reply {
	message := fmt.Sprintf("%s script: %s, on @%s:%d.",
		shorten(errorText(err)), Digest([]byte(script)), chunkName, err.Line)
	if err.IsFatal || err.IsUnsupported {
		return resp.Unsupported(message)
	}
	return resp.Error(message)
}

// resultReply returns the reply for the value that a script has returned.
func (in *Interpreter) resultReply(result lua.Value) resp.Reply {
	const depth = 0
	c := converter{version: in.version}
	reply := c.toReply(result, depth)
	if c.isTooLarge {
		return resp.Unsupported("the reply of the script is too large, or nested too deeply; nothing was applied")
	}
	return reply
}

// errorText returns the message for an uncaught error. It adds no "ERR" to the errors that are specific to Holdfast,
// because resp.Unsupported adds their code.
func errorText(err *lua.Error) string {
	t, isTable := err.Value.(*lua.Table)
	if err.IsFatal || (err.IsUnsupported && !isTable) {
		return lualib.Describe(err.Value)
	}
	if text, ok := t.Get("err").(string); ok { // a nil table counts as empty
		return text
	}
	if isTable {
		return "ERR unknown error"
	}
	return "ERR " + lualib.Describe(err.Value)
}

func shorten(text string) string { return text[:min(len(text), maxErrorBytes)] }
