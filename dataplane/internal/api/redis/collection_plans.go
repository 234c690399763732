package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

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
