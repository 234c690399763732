package redis

import (
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// descriptions contains the replies of COMMAND and its subcommands. They are built once and shared, so a reply needs
// less memory than the arguments that ask for it.
type descriptions struct {
	allInfo, allDocs resp.Reply
	info, docs       map[string]resp.Reply // the reply for each single name
}

func (t commandTable) describe() *descriptions {
	d := &descriptions{info: map[string]resp.Reply{}, docs: map[string]resp.Reply{}}
	d.allInfo = resp.Array()
	d.allDocs = resp.Map()

	for _, name := range slices.Sorted(maps.Keys(t)) {
		d.info[name] = t[name].info()
		d.docs[name] = docsOf([]*command{t[name]})
		if !strings.Contains(name, "|") { // a subcommand is listed inside its parent
			d.allInfo.Items = append(d.allInfo.Items, d.info[name])
			d.allDocs.Items = append(d.allDocs.Items, d.docs[name].Items...)
		}
	}
	return d
}

// describedName returns the key in descriptions for an argument.
func describedName(arg []byte) string {
	return strings.ToLower(string(arg[:min(len(arg), maxCommandName)]))
}

func (c *conn) commandCount([][]byte) resp.Reply {
	return resp.Int(len(c.server.descriptions().allInfo.Items))
}

func (c *conn) commandInfo(args [][]byte) resp.Reply {
	d := c.server.descriptions()
	if len(args) <= 2 {
		return d.allInfo
	}

	items := make([]resp.Reply, len(args[2:]))
	for i, name := range args[2:] {
		items[i] = d.info[describedName(name)] // an unknown name yields null
	}
	return resp.Array(items...)
}

func infoOf(commands []*command) resp.Reply {
	items := make([]resp.Reply, len(commands))
	for i, cmd := range commands {
		items[i] = cmd.info()
	}
	return resp.Array(items...)
}

// info describes the command as Redis 7 does. Clients of a cluster learn from it where the keys are.
func (cmd *command) info() resp.Reply {
	var flags, categories []resp.Reply
	keyAccess := "RO"
	switch {
	case cmd.flags&reads != 0:
		flags = append(flags, resp.Status("readonly"))
		categories = append(categories, resp.Status("@read"))
	case cmd.flags&writes != 0:
		flags = append(flags, resp.Status("write"))
		categories = append(categories, resp.Status("@write"))
		keyAccess = "RW"
	case cmd.flags&noAuth != 0:
		flags = append(flags, resp.Status("no_auth"))
	}

	keys := cmd.keys
	if keys.countAt > 0 || keys.hasStore {
		flags = append(flags, resp.Status("movablekeys"))
	}

	return resp.Array(
		resp.Text(cmd.name),
		resp.Int(cmd.arity),
		resp.Set(flags...),
		resp.Int(keys.first), resp.Int(keys.last), resp.Int(keys.step),
		resp.Set(categories...),
		resp.Set(commandTips[cmd.name]...),
		resp.Set(keys.specs(keyAccess)...),
		infoOf(cmd.subcommands),
	)
}

// commandTips tell cluster clients which commands to send to all nodes, and how to combine the replies.
var commandTips = map[string][]resp.Reply{
	"dbsize":   {resp.Text("request_policy:all_shards"), resp.Text("response_policy:agg_sum")},
	"flushdb":  {resp.Text("request_policy:all_shards"), resp.Text("response_policy:all_succeeded")},
	"flushall": {resp.Text("request_policy:all_shards"), resp.Text("response_policy:all_succeeded")},
	"keys":     {resp.Text("request_policy:all_shards")},
	"scan":     {resp.Text("request_policy:special"), resp.Text("response_policy:special")},
}

// specs returns the key specifications of Redis 7. Each one describes where the search for keys begins, and how to find
// the keys from there.
func (k keyRange) specs(access string) (specs []resp.Reply) {
	method := func(name string, fields ...resp.Reply) resp.Reply {
		return resp.Map(resp.Text("type"), resp.Text(name), resp.Text("spec"), resp.Map(fields...))
	}
	add := func(begin, find resp.Reply) {
		specs = append(specs, resp.Map(
			resp.Text("flags"), resp.Set(resp.Status(access)),
			resp.Text("begin_search"), begin,
			resp.Text("find_keys"), find,
		))
	}

	if k.first > 0 {
		last := k.last
		if last > 0 {
			last -= k.first // a specification counts from its first key
		}
		begin := method("index", resp.Text("index"), resp.Int(k.first))
		add(begin, method("range",
			resp.Text("lastkey"), resp.Int(last),
			resp.Text("keystep"), resp.Int(k.step),
			resp.Text("limit"), resp.Int(0),
		))
	}
	if k.countAt > 0 {
		begin := method("index", resp.Text("index"), resp.Int(k.countAt))
		add(begin, method("keynum",
			resp.Text("keynumidx"), resp.Int(0),
			resp.Text("firstkey"), resp.Int(1),
			resp.Text("keystep"), resp.Int(max(1, k.step)),
		))
	}
	if k.hasStore {
		add(method("unknown"), method("unknown"))
	}
	return specs
}

func (c *conn) commandDocs(args [][]byte) resp.Reply {
	d := c.server.descriptions()
	if len(args) <= 2 {
		return d.allDocs
	}

	items := make([]resp.Reply, 0, 2*len(args[2:]))
	for _, name := range args[2:] {
		items = append(items, d.docs[describedName(name)].Items...)
	}
	return resp.Map(items...)
}

// firstRedisRelease is the release that introduced the Redis protocol. COMMAND DOCS reports it for every command.
const firstRedisRelease = "0.2.0"

func docsOf(commands []*command) resp.Reply {
	var items []resp.Reply
	for _, cmd := range commands {
		docs := []resp.Reply{
			resp.Text("summary"), resp.Text(cmd.summary),
			resp.Text("since"), resp.Text(firstRedisRelease),
			resp.Text("group"), resp.Text(cmd.group),
		}
		if cmd.subcommands != nil {
			docs = append(docs, resp.Text("subcommands"), docsOf(cmd.subcommands))
		}
		items = append(items, resp.Text(cmd.name), resp.Map(docs...))
	}
	return resp.Map(items...)
}

func (c *conn) commandGetKeys(args [][]byte) resp.Reply {
	described := args[2:]
	cmd, err := c.server.commands.lookUp(described)
	switch {
	case err != nil:
		return resp.Error("ERR Invalid command specified")
	case !cmd.acceptsArity(len(described)):
		return resp.Error("ERR Invalid number of arguments specified for command")
	case cmd.keys == keyRange{}:
		return resp.Error("ERR The command has no key arguments")
	}

	var keys []resp.Reply
	for _, key := range cmd.keysOf(described) {
		keys = append(keys, resp.Bytes(key))
	}
	if keys == nil && !cmd.isEval() { // only a script may declare no keys
		return resp.Error("ERR Invalid arguments specified for command")
	}
	return resp.Array(keys...)
}
