package interpreter

import (
	"crypto/sha1" //nolint:gosec // the protocol names scripts by SHA-1
	"encoding/hex"
	"strings"

	lua "github.com/yuin/gopher-lua"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

const (
	// MaxReplyBytes limits the reply of a script, and each of its commands. Each element counts itemBytes more.
	MaxReplyBytes = 16 << 20
	itemBytes     = 128
	// maxReplyDepth limits the nesting of a reply.
	maxReplyDepth = 32
)

// Digest returns the name of a script.
func Digest(text []byte) string {
	sum := sha1.Sum(text) //nolint:gosec // the protocol names scripts by SHA-1
	return hex.EncodeToString(sum[:])
}

// redisLibrary returns the table of https://redis.io/docs/latest/develop/programmability/lua-api/.
func (in *Interpreter) redisLibrary() library {
	lib := library{"REDIS_VERSION": lua.LString("7.2.0"), "REDIS_VERSION_NUM": lua.LNumber(0x070200)}
	for name, n := range map[string]lua.LNumber{
		"LOG_DEBUG": 0, "LOG_VERBOSE": 1, "LOG_NOTICE": 2, "LOG_WARNING": 3, "REPL_NONE": 0, "REPL_AOF": 1, "REPL_REPLICA": 2, "REPL_SLAVE": 2, "REPL_ALL": 3,
	} {
		lib[name] = n
	}
	return lib.with(map[string]lua.LGFunction{
		"call":               in.command(true),
		"pcall":              in.command(false),
		"setresp":            in.setVersion,
		"error_reply":        errorReply,
		"status_reply":       func(l *lua.LState) int { return push(l, tagged(l, "ok", lua.LString(checkText(l, 1)))) },
		"replicate_commands": func(l *lua.LState) int { return push(l, lua.LTrue) },
		"log":                func(*lua.LState) int { return 0 }, // a client must not fill the node's log
		"sha1hex": func(l *lua.LState) int {
			if l.GetTop() != 1 {
				raise(l, "ERR wrong number of arguments")
			}
			return push(l, lua.LString(Digest([]byte(lua.LVAsString(asText(l.Get(1)))))))
		},
		"set_repl": func(l *lua.LState) int {
			if l.Get(1) != lib["REPL_ALL"] {
				raise(l, "ERR Invalid replication flags: Holdfast replicates every write, so use REPL_ALL")
			}
			return 0
		},
	})
}

// tagged returns a table with one field, which stands for a type that Lua lacks.
func tagged(l *lua.LState, name string, v lua.LValue) lua.LValue { return library{name: v}.table(l) }

func raise(l *lua.LState, text string) { l.Error(tagged(l, "err", lua.LString(text)), 0) }

func errorReply(l *lua.LState) int {
	text, ok := l.Get(1).(lua.LString)
	if !ok || l.GetTop() != 1 {
		text = "ERR wrong number or type of arguments"
	}
	message := strings.TrimPrefix(string(text), "-")
	if !strings.Contains(message, " ") {
		message = "ERR " + message
	}
	return push(l, tagged(l, "err", lua.LString(strings.Trim(message, "\r\n"))))
}

func (in *Interpreter) setVersion(l *lua.LState) int {
	version := checkInt(l, 1)
	if version != 2 && version != 3 {
		raise(l, "ERR RESP version must be 2 or 3.")
	}
	in.version = resp.Version(version)
	return 0
}

func (in *Interpreter) command(raisesErrors bool) lua.LGFunction {
	return func(l *lua.LState) int {
		reply := in.send(l)
		if raisesErrors && reply.IsError() {
			raise(l, reply.Content())
		}
		return push(l, in.toLua(l, &reply))
	}
}

func (in *Interpreter) send(l *lua.LState) resp.Reply {
	if l.GetTop() == 0 {
		return resp.Error("ERR Please specify at least one argument for this redis lib call")
	}
	args := make([]resp.Reply, l.GetTop())
	size := 0
	for i := range args {
		switch v := l.Get(i + 1).(type) {
		case lua.LNumber:
			args[i] = resp.Text(formatNumber(float64(v), commandDigits))
		case lua.LString:
			args[i] = resp.Text(string(v))
		default:
			return resp.Error("ERR Lua redis lib command arguments must be strings or integers")
		}
		size += itemBytes + len(args[i].Content())
	}
	if size > MaxReplyBytes {
		return resp.Error("ERR the command is too large")
	}
	return in.call(args)
}

// toLua converts the reply of a command.
func (in *Interpreter) toLua(l *lua.LState, r *resp.Reply) lua.LValue {
	switch r.Type(in.version) {
	case '_':
		if in.version == 3 {
			return lua.LNil
		}
		return lua.LFalse
	case ':':
		return lua.LNumber(r.Integer())
	case '+':
		return tagged(l, "ok", lua.LString(r.Content()))
	case '-':
		return tagged(l, "err", lua.LString(r.Content()))
	case '%':
		t := l.CreateTable(0, len(r.Items)/2)
		for i := 1; i < len(r.Items); i += 2 {
			t.RawSet(in.toLua(l, &r.Items[i-1]), in.toLua(l, &r.Items[i]))
		}
		return tagged(l, "map", t)
	case '*':
		items := r.In(in.version).Items
		t := l.CreateTable(len(items), 0)
		for i := range items {
			t.RawSetInt(i+1, in.toLua(l, &items[i]))
		}
		return t
	}
	return lua.LString(r.Content())
}

// converter converts the result of a script. A small table can have a huge reply, because it may contain itself.
type converter struct {
	version    resp.Version
	bytes      int
	isTooLarge bool
}

func (c *converter) toReply(v lua.LValue, depth int) (r resp.Reply) {
	c.isTooLarge = c.isTooLarge || depth > maxReplyDepth
	if c.isTooLarge {
		return resp.Null
	}
	switch v := v.(type) {
	case lua.LNumber:
		r = resp.Int(truncate(float64(v)))
	case lua.LString:
		r = resp.Text(string(v))
	case lua.LBool:
		if c.version == 3 {
			r = resp.Boolean(bool(v))
		} else if v {
			r = resp.Int(1)
		}
	case *lua.LTable:
		r = c.tableToReply(v, depth+1)
	}
	c.bytes += itemBytes + len(r.Content())
	c.isTooLarge = c.isTooLarge || c.bytes > MaxReplyBytes
	return r
}

func (c *converter) tableToReply(t *lua.LTable, depth int) resp.Reply {
	if text, ok := field(t, "err").(lua.LString); ok {
		return resp.Error(shorten(string(text)))
	}
	if text, ok := field(t, "ok").(lua.LString); ok {
		return resp.Status(string(text))
	}
	if n, ok := field(t, "double").(lua.LNumber); ok {
		return resp.Double(formatNumber(float64(n), commandDigits))
	}
	if text, ok := field(t, "big_number").(lua.LString); ok {
		return resp.BigNumber(strings.NewReplacer("\r", " ", "\n", " ").Replace(string(text)))
	}
	if text, ok := field(field(t, "verbatim_string"), "string").(lua.LString); ok {
		return resp.Verbatim(string(text))
	}
	var items []resp.Reply
	if m, ok := field(t, "map").(*lua.LTable); ok {
		for key, v := m.Next(lua.LNil); key != lua.LNil && !c.isTooLarge; key, v = m.Next(key) {
			items = append(items, c.toReply(key, depth), c.toReply(v, depth))
		}
		return resp.Map(items...)
	}
	if set, ok := field(t, "set").(*lua.LTable); ok {
		for key, _ := set.Next(lua.LNil); key != lua.LNil && !c.isTooLarge; key, _ = set.Next(key) {
			items = append(items, c.toReply(key, depth))
		}
		return resp.Set(items...)
	}
	for i := 1; t.RawGetInt(i) != lua.LNil && !c.isTooLarge; i++ {
		items = append(items, c.toReply(t.RawGetInt(i), depth))
	}
	return resp.Array(items...)
}
