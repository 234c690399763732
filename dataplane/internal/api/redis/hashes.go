package redis

import (
	"math"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

func hashCommands() []*command {
	return []*command{
		forKeys("hget", 3, reads, oneKey, planHGet, "Returns the value of a field."),
		forKeys("hmget", -3, reads, oneKey, planHMGet, "Returns the values of fields."),
		forKeys("hgetall", 2, reads, oneKey, planHGetAll, "Returns all fields and values."),
		forKeys("hkeys", 2, reads, oneKey, planHashColumn(0), "Returns all fields."),
		forKeys("hvals", 2, reads, oneKey, planHashColumn(1), "Returns all values."),
		forKeys("hlen", 2, reads, oneKey, planHLen, "Returns the number of fields."),
		forKeys("hexists", 3, reads, oneKey, planHExists, "Returns whether a field exists."),
		forKeys("hstrlen", 3, reads, oneKey, planHStrLen, "Returns the length of a field's value."),
		forKeys("hscan", -3, reads, oneKey, planHScan, "Returns the fields that match a pattern, in one page."),
		forKeys("hrandfield", -2, reads, oneKey, planHRandField, "Returns random fields."),
		forKeys("hset", -4, writes, oneKey, planHSet, "Sets the values of fields."),
		forKeys("hmset", -4, writes, oneKey, planHSet, "Sets the values of fields."),
		forKeys("hsetnx", 4, writes|acquires, oneKey, planHSetNX, "Sets a field if it does not exist."),
		forKeys("hdel", -3, writes|releases, oneKey, planHDel, "Deletes fields."),
		forKeys("hincrby", 4, writes, oneKey, planHIncrBy, "Adds to the integer in a field."),
		forKeys("hincrbyfloat", 4, writes, oneKey, planHIncrByFloat, "Adds to the floating-point number in a field."),
	}
}

// hash is a decoded hash. Its fields keep the order in which they were added.
type hash struct {
	elements  []element      // fields and values alternate
	index     map[string]int // the position of each field's value
	isChanged bool
}

func decodeHash(v *value) (*hash, error) {
	elements, err := hashType.decode(v)
	h := &hash{elements: elements, index: make(map[string]int, len(elements)/2)}
	for i := 0; i < len(elements); i += 2 {
		h.index[string(elements[i].bytes())] = i + 1
	}
	if 2*len(h.index) != len(elements) {
		return nil, hashType.malformed()
	}
	return h, err
}

func (h *hash) get(field []byte) (data []byte, exists bool) {
	if i, ok := h.index[string(field)]; ok {
		return h.elements[i].bytes(), true
	}
	return nil, false
}

func (h *hash) reply(field []byte) resp.Reply {
	if data, ok := h.get(field); ok {
		return resp.Bytes(data)
	}
	return resp.Null
}

func (h *hash) set(field, data []byte) {
	h.isChanged = true
	if i, ok := h.index[string(field)]; ok {
		h.elements[i] = element{data: data}
		return
	}
	h.elements = append(h.elements, element{data: field}, element{data: data})
	h.index[string(field)] = len(h.elements) - 1
}

// onHash returns the plan of a command for one hash. form is reading or modifying.
func (r invocation) onHash(form func(func([]*value) resp.Reply) plan, run func(*hash) resp.Reply) plan {
	return r.onCollections(form, func(v []*value) (resp.Reply, error) {
		h, err := decodeHash(v[0])
		if err != nil {
			return resp.Null, err
		}
		reply := run(h)
		if h.isChanged {
			err = hashType.store(v[0], h.elements, r.maxValue)
		}
		return reply, err
	})
}

func planHGet(r invocation) (plan, error) {
	return r.onHash(reading, func(h *hash) resp.Reply { return h.reply(r.args[2]) }), nil
}

func planHMGet(r invocation) (plan, error) {
	return r.onHash(reading, func(h *hash) resp.Reply {
		var items []resp.Reply
		for _, field := range r.args[2:] {
			items = append(items, h.reply(field))
		}
		return resp.Array(items...)
	}), nil
}

func planHGetAll(r invocation) (plan, error) {
	return r.onHash(reading, func(h *hash) resp.Reply { return resp.Map(repliesOf(h.elements)...) }), nil
}

// planHashColumn returns the parser of HKEYS or HVALS.
func planHashColumn(column int) func(invocation) (plan, error) {
	return func(r invocation) (plan, error) {
		return r.onHash(reading, func(h *hash) resp.Reply {
			items := make([]resp.Reply, len(h.index))
			for i := range items {
				items[i] = h.elements[2*i+column].reply()
			}
			return resp.Array(items...)
		}), nil
	}
}

func planHLen(r invocation) (plan, error) {
	return r.onHash(reading, func(h *hash) resp.Reply { return resp.Int(len(h.index)) }), nil
}

func planHExists(r invocation) (plan, error) {
	return r.onHash(reading, func(h *hash) resp.Reply {
		_, exists := h.get(r.args[2])
		return resp.Bool(exists)
	}), nil
}

func planHStrLen(r invocation) (plan, error) {
	return r.onHash(reading, func(h *hash) resp.Reply {
		data, _ := h.get(r.args[2])
		return resp.Int(len(data))
	}), nil
}

// maxMatchSteps limits the length of HSCAN's pattern times the length of all fields.
const maxMatchSteps = 32 << 20

// planHScan returns all matches at once, as Redis does for a small hash.
func planHScan(r invocation) (plan, error) {
	if _, err := parseScan(r.args[1:3]); err != nil {
		return plan{}, err
	}
	o, err := parseScan(r.args[1:])
	if err == nil && o.hasType {
		err = errSyntax
	}
	return r.onHash(reading, func(h *hash) resp.Reply {
		if err != nil && len(h.index) > 0 { // Redis checks the options only if there is a hash
			return replyFor(err)
		}
		var items []resp.Reply
		steps := int64(0)
		for pair := range slices.Chunk(h.elements, 2) {
			steps += int64(len(o.pattern)) * int64(1+len(pair[0].bytes()))
			if steps > maxMatchSteps {
				return overLimit("the pattern is too long for a hash of this size; use HGETALL").reply()
			}
			if matches(o.pattern, pair[0].bytes()) {
				items = append(items, repliesOf(pair)...)
			}
		}
		return resp.Array(resp.Text("0"), resp.Array(items...))
	}), nil
}

func planHRandField(r invocation) (plan, error) {
	if len(r.args) == 2 {
		return r.onHash(reading, func(h *hash) resp.Reply {
			if len(h.index) == 0 {
				return resp.Null
			}
			return h.elements[2*rand.IntN(len(h.index))].reply()
		}), nil
	}
	count, err := parseInt(r.args[2])
	withValues := len(r.args) == 4 && is(r.args[3], "withvalues")
	switch {
	case err != nil:
		return plan{}, err
	case len(r.args) > 3 && !withValues:
		return plan{}, errSyntax
	case count < -maxElements:
		return plan{}, overLimit("value is out of range: HRANDFIELD returns at most " + strconv.Itoa(maxElements) + " fields")
	}
	p := r.onHash(reading, func(h *hash) resp.Reply {
		var items []resp.Reply
		for _, i := range sample(len(h.index), int(min(count, maxElements))) {
			items = append(items, h.elements[2*i].reply())
			if withValues {
				items = append(items, h.elements[2*i+1].reply())
			}
		}
		if withValues {
			return resp.Pairs(items...)
		}
		return resp.Array(items...)
	})
	p.growth += int(max(0, -count)) * 2 * resp.Null.Size() // even a hash with one field has such a reply
	return p, nil
}

// sample returns up to count different random numbers below n. With a negative count, the numbers may repeat.
func sample(n, count int) (numbers []int) {
	if count >= 0 {
		return rand.Perm(n)[:min(n, count)]
	}
	for n > 0 && len(numbers) < -count {
		numbers = append(numbers, rand.IntN(n))
	}
	return numbers
}

// planHSet parses HSET and HMSET.
func planHSet(r invocation) (plan, error) {
	if len(r.args)%2 == 1 {
		return plan{}, wrongArity(r.name)
	}
	return r.onHash(modifying, func(h *hash) resp.Reply {
		before := len(h.index)
		for pair := range slices.Chunk(r.args[2:], 2) {
			h.set(pair[0], pair[1])
		}
		if r.name == "hmset" {
			return resp.OK
		}
		return resp.Int(len(h.index) - before)
	}), nil
}

func planHSetNX(r invocation) (plan, error) {
	return r.onHash(modifying, func(h *hash) resp.Reply {
		if _, exists := h.get(r.args[2]); !exists {
			h.set(r.args[2], r.args[3])
		}
		return resp.Bool(h.isChanged)
	}), nil
}

func planHDel(r invocation) (plan, error) {
	return r.onHash(modifying, func(h *hash) resp.Reply {
		before := len(h.index)
		for _, field := range r.args[2:] {
			delete(h.index, string(field))
		}
		kept := h.elements[:0]
		for pair := range slices.Chunk(h.elements, 2) {
			if _, ok := h.index[string(pair[0].bytes())]; ok {
				kept = append(kept, pair...)
			}
		}
		h.elements = kept
		h.isChanged = len(h.index) < before
		return resp.Int(before - len(h.index))
	}), nil
}

func planHIncrBy(r invocation) (plan, error) {
	delta, err := parseInt(r.args[3])
	return r.onHash(modifying, func(h *hash) resp.Reply {
		data, exists := h.get(r.args[2])
		old, ok := resp.ParseInt(data)
		switch {
		case exists && !ok:
			return resp.Error("ERR hash value is not an integer")
		case overflows(old, delta):
			return errOverflow.reply()
		}
		h.set(r.args[2], strconv.AppendInt(nil, old+delta, 10))
		return resp.Int(old + delta)
	}), err
}

func overflows(a, b int64) bool {
	return (b > 0 && a > math.MaxInt64-b) || (b < 0 && a < math.MinInt64-b)
}

func planHIncrByFloat(r invocation) (plan, error) {
	delta, ok := parseFloat(r.args[3])
	if !ok {
		return plan{}, errNotAFloat
	}
	if delta.IsInf() {
		return plan{}, replyError("ERR value is NaN or Infinity")
	}
	return r.onHash(modifying, func(h *hash) resp.Reply {
		data, exists := h.get(r.args[2])
		if !exists {
			data = []byte("0")
		}
		old, ok := parseFloat(data)
		if !ok {
			return resp.Error("ERR hash value is not a float")
		}
		return addFloats(old, delta, func(text []byte) { h.set(r.args[2], text) })
	}), nil
}
