package redis

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

const needsUpgrade = " need cluster version 3; upgrade all nodes and coordinators, and run holdfast upgrade finish"

var (
	errSetsNeedUpgrade    = unsupported(status.UnsupportedDisabled, "sets and sorted sets"+needsUpgrade)
	errLengthNeedsUpgrade = overLimit(fmt.Sprintf("hashes and lists with more than %d elements%s",
		collection.MaxLenBeforeVersion3, needsUpgrade))
)

// errorBeforeVersion3 returns an error if a node of release 0.2.0 could not handle the collection. Such a node mistakes
// sets for strings, which APPEND would corrupt. It also rejects every command for an overlong hash or list, even one
// that would shorten it.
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

// decode returns the collection in a value, which must be of one of the given types. A missing key yields an empty
// collection of the first type. The value caches the collection for later commands, so a caller that changes it must
// call store.
func (v *value) decode(types ...collection.Type) (*collection.Collection, error) {
	c, err := v.decodeUnsorted(types...)
	if err != nil {
		return nil, err
	}
	c.Sort()
	return c, nil
}

// decodeUnsorted is like decode, for a command that does not depend on the order of a sorted set.
func (v *value) decodeUnsorted(types ...collection.Type) (c *collection.Collection, err error) {
	if !v.exists {
		return collection.New(types[0]), nil
	}
	t, ok := collection.TypeOf(string(v.format))
	if !ok || !slices.Contains(types, t) {
		return nil, errWrongType
	}

	if v.decoded == nil {
		if v.decoded, err = collection.Decode(t, v.data); err != nil {
			return nil, v.collectionError(err)
		}
	}
	return v.decoded, nil
}

// collectionError adds the key to an error from package collection. That reveals nothing, because the client named
// the key in its own command.
func (v *value) collectionError(err error) error {
	db, name, _ := database.Split(v.key)
	return overLimit(fmt.Sprintf("%v (key %q in database %d)", err, name, db))
}

// hasStaleData reports whether the decoded collection has changes that are not yet encoded in data.
func (v *value) hasStaleData() bool { return v.changes > 0 }

// encode brings data up to date, and drops the decoded collection.
func (v *value) encode() {
	if v.hasStaleData() {
		data, err := v.decoded.Encode(collection.MaxBytes)
		if err != nil {
			panic(fmt.Sprint("redis: a collection has changed without a check of its size: ", err))
		}
		v.data = data
	}
	v.decoded = nil
	v.changes = 0
}

func encodeAll(values []*value) {
	for _, v := range values {
		v.encode()
	}
}

// size returns an upper bound for the length of data after encode.
func (v *value) size() int {
	if v.hasStaleData() {
		return v.decoded.MaxSize()
	}
	return len(v.data)
}

// store writes a collection to a value, and keeps its expiry. As in Redis, an empty collection is deleted. An error
// must abort the whole job, because the value has then lost the changes of earlier commands.
func (r invocation) store(v *value, c *collection.Collection) error {
	v.decoded = nil
	v.changes = 0
	if c.Len() == 0 {
		if v.exists {
			v.remove()
		}
		return nil
	}

	if err := errorBeforeVersion3(c); err != nil && !r.hasClusterVersion3() {
		return err
	}

	// A collection that certainly fits is encoded later, because further commands may change it.
	if c.IsChanged() && c.MaxSize() <= min(r.maxValue, collection.MaxBytes) {
		v.setData(nil)
		v.decoded = c
		v.changes = c.Changes()
	} else {
		data, err := c.Encode(r.maxValue)
		if err != nil {
			return v.collectionError(err)
		}
		v.setData(data)
	}
	v.format = entry.Format(c.Type().ContentType())
	return nil
}

func (r invocation) hasClusterVersion3() bool {
	m := r.backend.Map()
	return m != nil && m.ClusterVersion >= partition.ClusterVersion3
}

// storeResult replaces a value of any type and its expiry, and returns the number of elements.
func (r invocation) storeResult(v *value, c *collection.Collection) (resp.Reply, error) {
	err := r.store(v, c)
	v.encode() // later commands must see a score of -0 as it is stored
	if err != nil {
		return resp.Null, err
	}

	if v.exists {
		v.setTTL(noTTL)
	}
	return resp.Int(c.Len()), nil
}

// A planBuilder turns a function on the local copies of keys into a plan, and decides which permissions the plan
// requires. The builders are the functions "reading" and "modifying", and those that "storing" returns.
type planBuilder func(func([]*value) resp.Reply) plan

// These indexes tell the function "storing" which of a command's keys is the destination.
const (
	firstKey  = 0
	secondKey = 1
)

// storing returns the builder for a command that changes only the key at an index, and reads the others.
func storing(target int) planBuilder {
	return func(f func([]*value) resp.Reply) plan {
		p := modifying(f)
		p.isSource = func(i int) bool { return i != target }
		return p
	}
}

// onCollections returns the plan of a command that works on collections. run must decode and store them itself.
func (r invocation) onCollections(build planBuilder, run func([]*value) (resp.Reply, error)) plan {
	p := build(func(values []*value) resp.Reply {
		reply, err := run(values)
		if err != nil {
			return replyFor(err)
		}
		return reply
	})

	p.decodes = true
	for _, arg := range r.args { // any argument may become an element
		p.growth = min(p.growth+len(arg), collection.MaxBytes)
	}
	return p
}

// onCollection returns the plan of a command for one collection. It stores the collection if run has changed it.
func (r invocation) onCollection(
	t collection.Type, build planBuilder, run func(*collection.Collection) resp.Reply,
) plan {
	return r.onUnsorted(t, build, func(c *collection.Collection) resp.Reply {
		c.Sort()
		return run(c)
	})
}

// onUnsorted is like onCollection, for a command that does not depend on the order. Consecutive ZADDs thus sort once.
func (r invocation) onUnsorted(t collection.Type, build planBuilder, run func(*collection.Collection) resp.Reply) plan {
	return r.onCollections(build, func(v []*value) (resp.Reply, error) {
		c, err := v[0].decodeUnsorted(t)
		if err != nil {
			return resp.Null, err
		}

		before := c.Changes()
		reply := run(c)
		if c.Changes() == before {
			return reply, nil
		}
		return reply, r.store(v[0], c)
	})
}

// combining returns the plan of a command that builds a new collection from its values.
func (p plan) combining() plan {
	p.combines = true
	return p
}

// decodingBytes estimates the memory that a plan needs for the elements of its collections, in addition to their
// bytes. Most commands decode one collection at a time. Since jobs reserve twice what they hold, there is room for the
// reply or for a second collection.
func (p *plan) decodingBytes(values []*value) int {
	if p.growth == 0 { // the command uses no collection, because onCollections always sets a growth
		return 0
	}

	largest := 0
	sum := 0
	seen := map[*value]bool{}
	for _, v := range values {
		t, isCollection := collection.TypeOf(string(v.format))
		if !isCollection || seen[v] {
			continue
		}
		seen[v] = true

		size := collection.DecodedSize(t, v.data)
		if v.decoded != nil {
			size = v.decoded.Footprint()
		}
		largest = max(largest, size)
		sum += size
	}

	if p.combines {
		return 2 * sum // the result may contain every element again
	}
	return largest
}
