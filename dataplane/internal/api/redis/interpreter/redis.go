package interpreter

import (
	"crypto/sha1" //nolint:gosec // the protocol names scripts by SHA-1
	"encoding/hex"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/collection"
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

	logWarning     = 3   // the highest log level
	replicateAll   = 3.0 // the only mode of redis.set_repl that Holdfast accepts
	wrongArguments = "ERR wrong number or type of arguments"
)

// Digest returns the SHA-1 by which clients refer to a script.
func Digest(text []byte) string {
	sum := sha1.Sum(text) //nolint:gosec // the protocol names scripts by SHA-1
	return hex.EncodeToString(sum[:])
}

// redisLibrary returns the table of https://redis.io/docs/latest/develop/programmability/lua-api/.
func (in *Interpreter) redisLibrary() *lua.Table {
	t := lualib.Functions{
		"call":               in.command(true),
		"pcall":              in.command(false),
		"setresp":            in.setVersion,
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
		"LOG_WARNING":       logWarning,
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

// discardLog only checks its arguments, because a client must not fill the node's log.
func discardLog(c lua.Call) []lua.Value {
	switch _, isNumber := lua.ToNumber(c.Arg(1)); {
	case len(c.Args) < 2:
		raise(c, "ERR redis.log() requires two arguments or more.")
	case !isNumber:
		raise(c, "ERR First argument must be a number (log level).")
	case c.Int(1) < 0 || c.Int(1) > logWarning:
		raise(c, "ERR Invalid debug level.")
	}
	return nil
}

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
	if !strings.Contains(message, " ") {
		message = "ERR " + message
	}
	return lualib.Return(tagged("err", strings.Trim(message, "\r\n")))
}

func (in *Interpreter) setVersion(c lua.Call) []lua.Value {
	version := c.Int(1)
	if version != 2 && version != 3 {
		raise(c, "ERR RESP version must be 2 or 3.")
	}
	in.version = resp.Version(version)
	return nil
}

// command returns redis.call if raisesErrors is set, and redis.pcall otherwise.
func (in *Interpreter) command(raisesErrors bool) func(lua.Call) []lua.Value {
	return func(c lua.Call) []lua.Value {
		reply := in.send(c)
		if raisesErrors && reply.IsUnsupported() { // the node decides whether the script may continue
			c.Decline(tagged("err", reply.Content()))
		}
		if raisesErrors && reply.IsError() {
			raise(c, reply.Content())
		}
		return lualib.Return(in.toLua(&reply))
	}
}

// PermissionCheck precedes a command that the node must check but not run. The node replies with an error unless the
// command is permitted.
const PermissionCheck = "acl_check_cmd"

func (in *Interpreter) checkPermission(c lua.Call) []lua.Value {
	c.Args = append([]lua.Value{PermissionCheck}, c.Args...)
	in.command(true)(c)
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

// toLua converts the reply of a command into a Lua value, according to its RESP type.
func (in *Interpreter) toLua(r *resp.Reply) lua.Value {
	switch r.Type(in.version) {
	case '_': // null
		if in.version == 3 {
			return nil
		}
		return false
	case ':': // integer
		return float64(r.Integer())
	case '+':
		return tagged("ok", r.Content())
	case '-':
		return tagged("err", r.Content())
	case '%':
		t := &lua.Table{}
		for i := 1; i < len(r.Items); i += 2 {
			t.Set(in.toLua(&r.Items[i-1]), in.toLua(&r.Items[i]))
		}
		return tagged("map", t)
	case '~':
		t := &lua.Table{}
		for i := range r.Items {
			t.Set(in.toLua(&r.Items[i]), true)
		}
		return tagged("set", t)
	case ',':
		n, _ := collection.ParseBound([]byte(r.Content())) // only scores are doubles
		return tagged("double", n)
	case '*': // array
		items := r.In(in.version).Items
		t := &lua.Table{}
		for i := range items {
			t.SetAt(i+1, in.toLua(&items[i]))
		}
		return t
	}
	return r.Content()
}

// converter turns the result of a script into a reply. It tracks the size, because even a small table yields a huge
// reply if it contains itself.
type converter struct {
	version    resp.Version
	bytes      int
	isTooLarge bool
}

func (c *converter) toReply(v lua.Value, depth int) (r resp.Reply) {
	c.isTooLarge = c.isTooLarge || depth > maxReplyDepth
	if c.isTooLarge {
		return resp.Null
	}

	switch v := v.(type) {
	case float64:
		r = resp.Int(lua.Truncate(v))
	case string:
		r = resp.Text(v)
	case bool:
		if c.version == 3 {
			r = resp.Boolean(v)
		} else if v {
			r = resp.Int(1)
		}
	case *lua.Table:
		r = c.tableToReply(v, depth+1)
	}

	c.bytes += itemBytes + len(r.Content())
	c.isTooLarge = c.isTooLarge || c.bytes > MaxReplyBytes
	return r
}

// tableToReply converts a tagged table into the type that its tag names, and any other table into an array.
func (c *converter) tableToReply(t *lua.Table, depth int) resp.Reply {
	if text, ok := t.Get("err").(string); ok {
		return resp.Error(shorten(text))
	}
	if text, ok := t.Get("ok").(string); ok {
		return resp.Status(text)
	}
	if n, ok := t.Get("double").(float64); ok {
		return resp.Double(string(collection.AppendScore(nil, n)))
	}
	if text, ok := t.Get("big_number").(string); ok {
		return resp.BigNumber(strings.NewReplacer("\r", " ", "\n", " ").Replace(text))
	}
	verbatim, _ := t.Get("verbatim_string").(*lua.Table)
	if text, ok := verbatim.Get("string").(string); ok {
		return resp.Verbatim(text)
	}

	var items []resp.Reply
	if m, ok := t.Get("map").(*lua.Table); ok {
		for key, v := range m.All() {
			if c.isTooLarge {
				break
			}
			items = append(items, c.toReply(key, depth), c.toReply(v, depth))
		}
		return resp.Map(items...)
	}
	if set, ok := t.Get("set").(*lua.Table); ok {
		for key := range set.All() {
			if c.isTooLarge {
				break
			}
			items = append(items, c.toReply(key, depth))
		}
		return resp.Set(items...)
	}

	for i := 1; t.At(i) != nil && !c.isTooLarge; i++ {
		items = append(items, c.toReply(t.At(i), depth))
	}
	return resp.Array(items...)
}
