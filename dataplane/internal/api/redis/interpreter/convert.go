package interpreter

import (
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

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
	case '+': // simple string
		return tagged("ok", r.Content())
	case '-': // error
		return tagged("err", r.Content())
	case '%': // map
		t := &lua.Table{}
		for i := 1; i < len(r.Items); i += 2 {
			t.Set(in.toLua(&r.Items[i-1]), in.toLua(&r.Items[i]))
		}
		return tagged("map", t)
	case '~': // set
		t := &lua.Table{}
		for i := range r.Items {
			t.Set(in.toLua(&r.Items[i]), true)
		}
		return tagged("set", t)
	case ',': // double
		n, _ := collection.ParseBound([]byte(r.Content())) // a double is the score of a sorted set, so it is valid
		return tagged("double", n)
	case '*': // array
		items := r.In(in.version).Items
		t := &lua.Table{}
		for i := range items {
			t.SetAt(i+1, in.toLua(&items[i]))
		}
		return t
	default: // string
		return r.Content()
	}
}

// converter turns the result of a script into a reply. It tracks the size, because even a small table yields a huge
// reply if it contains itself.
type converter struct {
	version    resp.Version
	bytes      int
	isTooLarge bool
}

// toReply converts a Lua value. It returns null for one without a counterpart, such as a function, or false in RESP2.
func (c *converter) toReply(v lua.Value, depth int) (r resp.Reply) {
	if depth > maxReplyDepth {
		c.isTooLarge = true
	}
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
	if c.bytes > MaxReplyBytes {
		c.isTooLarge = true
	}
	return r
}

// tableToReply converts a table with a special field, such as {err = "..."}, into the type that the field names. Any
// other table becomes an array, which ends before its first nil.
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
	if text, ok := verbatim.Get("string").(string); ok { // a nil table counts as empty
		return resp.Verbatim(text)
	}

	if m, ok := t.Get("map").(*lua.Table); ok {
		return c.toMap(m, depth)
	}
	if set, ok := t.Get("set").(*lua.Table); ok {
		return c.toSet(set, depth)
	}
	return c.toArray(t, depth)
}

func (c *converter) toMap(t *lua.Table, depth int) resp.Reply {
	var items []resp.Reply
	for key, v := range t.All() {
		if c.isTooLarge {
			break
		}
		items = append(items, c.toReply(key, depth), c.toReply(v, depth))
	}
	return resp.Map(items...)
}

// toSet converts the keys of a table, and ignores its values.
func (c *converter) toSet(t *lua.Table, depth int) resp.Reply {
	var items []resp.Reply
	for key := range t.All() {
		if c.isTooLarge {
			break
		}
		items = append(items, c.toReply(key, depth))
	}
	return resp.Set(items...)
}

func (c *converter) toArray(t *lua.Table, depth int) resp.Reply {
	var items []resp.Reply
	for i := 1; t.At(i) != nil && !c.isTooLarge; i++ {
		items = append(items, c.toReply(t.At(i), depth))
	}
	return resp.Array(items...)
}
