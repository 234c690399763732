package interpreter

import (
	"crypto/sha1" //nolint:gosec // the protocol names scripts by SHA-1
	"encoding/hex"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lualib"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

const (
	// MaxReplyBytes limits the reply of a script, and each of its commands. Each element is charged itemBytes extra.
	MaxReplyBytes = 16 << 20
	itemBytes     = 128
	// maxReplyDepth limits the nesting of a reply.
	maxReplyDepth = 32
	// commandDigits is the precision of a number in a command.
	commandDigits = 17
)

// These values of the table redis are also needed to check arguments.
const (
	highestLogLevel = 3   // LOG_WARNING
	replicateAll    = 3.0 // REPL_ALL, the only mode of redis.set_repl that Holdfast accepts
)

// Digest returns the SHA-1 by which clients refer to a script.
func Digest(text []byte) string {
	sum := sha1.Sum(text) //nolint:gosec // the protocol names scripts by SHA-1
	return hex.EncodeToString(sum[:])
}

// redisLibrary returns the table of https://redis.io/docs/latest/develop/programmability/lua-api/.
func (in *Interpreter) redisLibrary() *lua.Table {
	t := lualib.Functions{
		"call":               in.redisCall,
		"pcall":              in.redisPCall,
		"setresp":            in.setRESPVersion,
		"error_reply":        errorReply,
		"status_reply":       statusReply,
		"replicate_commands": func(lua.Call) []lua.Value { return lualib.Return(true) },
		"log":                discardLog,
		"debug":              func(lua.Call) []lua.Value { return nil }, // as in Redis outside its debugger
		"breakpoint":         func(lua.Call) []lua.Value { return lualib.Return(false) },
		"acl_check_cmd":      in.checkPermission,
		"sha1hex":            sha1Hex,
		"set_repl":           setReplication,
	}.Table()

	t.Set("REDIS_VERSION", "7.2.0")
	constants := map[string]float64{
		"REDIS_VERSION_NUM": 0x070200,
		"LOG_DEBUG":         0,
		"LOG_VERBOSE":       1,
		"LOG_NOTICE":        2,
		"LOG_WARNING":       highestLogLevel,
		"REPL_NONE":         0,
		"REPL_AOF":          1,
		"REPL_REPLICA":      2,
		"REPL_SLAVE":        2,
		"REPL_ALL":          replicateAll,
	}
	for name, n := range constants {
		t.Set(name, n)
	}
	return t
}

func sha1Hex(c lua.Call) []lua.Value {
	if len(c.Args) != 1 {
		raise(c, "ERR wrong number of arguments")
	}
	text, _ := lua.ToText(c.Arg(1)) // other values count as empty
	return lualib.Return(Digest([]byte(text)))
}

// setReplication implements redis.set_repl.
func setReplication(c lua.Call) []lua.Value {
	if c.Arg(1) != replicateAll {
		c.Decline("Invalid replication flags: Holdfast replicates every write, so use REPL_ALL")
	}
	return nil
}

// tagged returns a table with one field, which stands for a type that Lua lacks.
func tagged(name string, v lua.Value) *lua.Table {
	t := &lua.Table{}
	t.Set(name, v)
	return t
}

func raise(c lua.Call, text string) { c.Throw(tagged("err", text)) }

// discardLog implements redis.log. It only checks its arguments, because a client must not fill the node's log.
func discardLog(c lua.Call) []lua.Value {
	switch _, isNumber := lua.ToNumber(c.Arg(1)); {
	case len(c.Args) < 2:
		raise(c, "ERR redis.log() requires two arguments or more.")
	case !isNumber:
		raise(c, "ERR First argument must be a number (log level).")
	case c.Int(1) < 0 || c.Int(1) > highestLogLevel:
		raise(c, "ERR Invalid debug level.")
	}
	return nil
}

// wrongArguments is the error of redis.status_reply and redis.error_reply.
const wrongArguments = "ERR wrong number or type of arguments"

func statusReply(c lua.Call) []lua.Value {
	if text, ok := c.Arg(1).(string); ok && len(c.Args) == 1 {
		return lualib.Return(tagged("ok", text))
	}
	return lualib.Return(tagged("err", wrongArguments))
}

func errorReply(c lua.Call) []lua.Value {
	text, ok := c.Arg(1).(string)
	if !ok || len(c.Args) != 1 {
		text = wrongArguments
	}

	message := strings.TrimPrefix(text, "-")
	if !strings.Contains(message, " ") { // a single word lacks an error code
		message = "ERR " + message
	}
	return lualib.Return(tagged("err", strings.Trim(message, "\r\n")))
}

// setRESPVersion implements redis.setresp.
func (in *Interpreter) setRESPVersion(c lua.Call) []lua.Value {
	version := c.Int(1)
	if version != 2 && version != 3 {
		raise(c, "ERR RESP version must be 2 or 3.")
	}
	in.version = resp.Version(version)
	return nil
}

// redisCall implements redis.call, which raises the error of a command.
func (in *Interpreter) redisCall(c lua.Call) []lua.Value {
	reply := in.send(c)
	if reply.IsUnsupported() { // the node decides whether the script may continue
		c.Decline(tagged("err", reply.Content()))
	}
	if reply.IsError() {
		raise(c, reply.Content())
	}
	return lualib.Return(in.toLua(&reply))
}

// redisPCall implements redis.pcall, which returns the error of a command as a value.
func (in *Interpreter) redisPCall(c lua.Call) []lua.Value {
	reply := in.send(c)
	return lualib.Return(in.toLua(&reply))
}

// PermissionCheck precedes a command that the node must check but not run. The node replies with an error unless the
// command is permitted.
const PermissionCheck = "acl_check_cmd"

// checkPermission implements redis.acl_check_cmd. It raises the node's error instead of returning false.
func (in *Interpreter) checkPermission(c lua.Call) []lua.Value {
	c.Args = append([]lua.Value{PermissionCheck}, c.Args...)
	in.redisCall(c)
	return lualib.Return(true)
}

// send passes the arguments of a call to the node as a command, and returns its reply.
func (in *Interpreter) send(c lua.Call) resp.Reply {
	if len(c.Args) == 0 {
		return resp.Error("ERR Please specify at least one argument for this redis lib call")
	}

	args := make([]resp.Reply, len(c.Args))
	size := 0
	for i := range args {
		switch v := c.Arg(i + 1).(type) {
		case float64:
			args[i] = resp.Text(lua.FormatNumber(v, commandDigits))
		case string:
			args[i] = resp.Text(v)
		default:
			return resp.Error("ERR Lua redis lib command arguments must be strings or integers")
		}
		size += itemBytes + len(args[i].Content())
	}

	if size > MaxReplyBytes {
		c.Abort("the command is too large; Holdfast allows %d MiB", MaxReplyBytes>>20)
	}
	return in.call(args)
}
