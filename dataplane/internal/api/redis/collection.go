package redis

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

const needsUpgrade = " need cluster version 3; upgrade all nodes and coordinators, and run holdfast upgrade finish"

var (
	errSetsNeedUpgrade    = unsupported(status.UnsupportedDisabled, "sets and sorted sets"+needsUpgrade)
	errLengthNeedsUpgrade = overLimit(fmt.Sprint("hashes and lists with more than ", collection.MaxLenBeforeVersion3, " elements", needsUpgrade))
)

// errorBeforeVersion3 returns an error if a node of 0.2.0 cannot use a collection. It takes sets for strings, which APPEND
// would corrupt. It rejects all commands for a longer hash or list, even those that would shorten it.
func errorBeforeVersion3(c *collection.Collection) error {
	switch {
	case c.Type() == collection.Set, c.Type() == collection.SortedSet:
		return errSetsNeedUpgrade
	case c.Len() > collection.MaxLenBeforeVersion3:
		return errLengthNeedsUpgrade
	}
	return nil
}

// typeName returns what TYPE replies for a value.
func typeName(f entry.Format) string {
	if t, ok := collection.TypeOf(string(f)); ok {
		return t.String()
	}
	return "string"
}

// decode returns the collection in a value, which must have one of some types. A key without a value has an empty
// collection of the first type.
func (v *value) decode(types ...collection.Type) (*collection.Collection, error) {
	if !v.exists {
		return collection.New(types[0]), nil
	}
	t, ok := collection.TypeOf(string(v.format))
	if !ok || !slices.Contains(types, t) {
		return nil, errWrongType
	}
	c, err := collection.Decode(t, v.data)
	if err != nil {
		return nil, overLimit(err.Error())
	}
	return c, nil
}

// store writes a collection to a value, and keeps its expiry. As in Redis, an empty collection is deleted. After an
// error the value is unchanged.
func (r invocation) store(v *value, c *collection.Collection) error {
	if c.Len() == 0 {
		if v.exists {
			v.remove()
		}
		return nil
	}
	if err := errorBeforeVersion3(c); err != nil {
		if m := r.backend.Map(); m == nil || m.ClusterVersion < partition.ClusterVersion3 {
			return err
		}
	}
	data, err := c.Encode(r.maxValue)
	if err != nil {
		return overLimit(err.Error())
	}
	v.setData(data)
	v.format = entry.Format(c.Type().ContentType())
	return nil
}

// storeResult replaces a value of any type and its expiry, and returns the number of elements.
func (r invocation) storeResult(v *value, c *collection.Collection) (resp.Reply, error) {
	err := r.store(v, c)
	if err == nil && v.exists {
		v.setTTL(noTTL)
	}
	return resp.Int(c.Len()), err
}

// form is reading or modifying.
type form func(func([]*value) resp.Reply) plan

// storing is the form of a command that changes only the key at an index, and reads the others.
func storing(target int) form {
	return func(f func([]*value) resp.Reply) plan {
		p := modifying(f)
		p.isSource = func(i int) bool { return i != target }
		return p
	}
}

// onCollections returns the plan of a command for collections.
func (r invocation) onCollections(f form, run func([]*value) (resp.Reply, error)) plan {
	p := f(func(values []*value) resp.Reply {
		reply, err := run(values)
		if err != nil {
			return replyFor(err)
		}
		return reply
	})
	for _, arg := range r.args { // with a growth, the whole value counts as work of a transaction
		p.growth = min(p.growth+len(arg), collection.MaxBytes)
	}
	return p
}

// on returns the plan of a command for one collection. It stores the collection if run has changed it.
func (r invocation) on(t collection.Type, f form, run func(*collection.Collection) resp.Reply) plan {
	return r.onCollections(f, func(v []*value) (resp.Reply, error) {
		c, err := v[0].decode(t)
		if err != nil {
			return resp.Null, err
		}
		reply := run(c)
		if c.IsChanged() {
			err = r.store(v[0], c)
		}
		return reply, err
	})
}

// combining returns the plan of a command that builds a new collection from its values.
func (p plan) combining() plan {
	p.combines = true
	return p
}

// decodingBytes estimates the memory that a plan needs for the elements of its collections, beside their bytes. Most
// commands decode one at a time. A reservation is twice as large, which leaves room for the reply or a second one.
func (p *plan) decodingBytes(values []*value) int {
	if p.growth == 0 {
		return 0
	}
	largest := 0
	sum := 0
	seen := map[*value]bool{}
	for _, v := range values {
		if t, ok := collection.TypeOf(string(v.format)); ok && !seen[v] {
			seen[v] = true
			size := collection.DecodedSize(t, v.data)
			largest = max(largest, size)
			sum += size
		}
	}
	if p.combines {
		return 2 * sum // the result may have all elements again
	}
	return largest
}

// copyOf returns a bulk string. A short reply must not keep a whole value in memory.
func copyOf(data []byte) resp.Reply { return resp.Bytes(bytes.Clone(data)) }

func scoreReply(score float64) resp.Reply {
	return resp.Double(string(collection.AppendScore(make([]byte, 0, 32), score)))
}

// columns says which parts of an element a reply has.
type columns uint8

const (
	nameColumn columns = 1 << iota
	valueColumn
	scoreColumn
	scoreTextColumn // the score is a bulk string in RESP3 too
	nested          // two columns are an array in RESP2 too
)

// pack returns parts of the elements at some positions. shape is resp.Array, resp.Set, resp.Map or resp.Pairs.
func pack(c *collection.Collection, at positions, parts columns, shape func(...resp.Reply) resp.Reply) resp.Reply {
	var p resp.Packer
	var score []byte
	for i := range at {
		if parts&nested != 0 {
			p.BeginPair()
		}
		if parts&nameColumn != 0 {
			p.AddBytes(c.Name(i))
		}
		switch {
		case parts&valueColumn != 0:
			p.AddBytes(c.Value(i))
		case parts&scoreColumn != 0:
			score = collection.AppendScore(score[:0], c.Score(i))
			p.AddDouble(score)
		case parts&scoreTextColumn != 0:
			score = collection.AppendScore(score[:0], c.Score(i))
			p.AddBytes(score)
		}
	}
	return p.As(shape)
}

// shape returns the usual shape of a reply with these columns.
func (parts columns) shape() func(...resp.Reply) resp.Reply {
	if parts == nameColumn {
		return resp.Array
	}
	return resp.Pairs
}
