package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// This file contains the commands that are common to several types of collections.

// maxMatchSteps limits the length of a scan's pattern times the length of all names.
const maxMatchSteps = 32 << 20

// planLen returns the parser of HLEN, LLEN, SCARD or ZCARD.
func planLen(t collection.Type) parser {
	return func(r invocation) (plan, error) {
		length := func(c *collection.Collection) resp.Reply { return resp.Int(c.Len()) }
		return r.onCollection(t, reading, length), nil
	}
}

// planAll returns the parser of HGETALL, HKEYS, HVALS or SMEMBERS.
func planAll(t collection.Type, parts columns, shape func(...resp.Reply) resp.Reply) parser {
	return func(r invocation) (plan, error) {
		return r.onCollection(t, reading, func(c *collection.Collection) resp.Reply {
			return pack(c, whole(c).positionsIn(c), parts, shape)
		}), nil
	}
}

// lookup describes how a command replies for a name that a collection contains, and for one that it lacks.
type lookup struct {
	found   func(c *collection.Collection, i int) resp.Reply
	missing resp.Reply
}

// membership replies with 1 if the collection contains a name, and with 0 otherwise.
var membership = lookup{
	found:   func(*collection.Collection, int) resp.Reply { return resp.Int(1) },
	missing: resp.Int(0),
}

// each returns a reply for each name. The replies for a repeated name share their bytes.
func (l lookup) each(c *collection.Collection, names [][]byte) []resp.Reply {
	items := make([]resp.Reply, len(names))
	replyAt := map[int]*resp.Reply{} // the reply for each position that has been found
	for i, name := range names {
		switch position, ok := c.Find(name); {
		case !ok:
			items[i] = l.missing
		case replyAt[position] != nil:
			items[i] = *replyAt[position]
		default:
			items[i] = l.found(c, position)
			replyAt[position] = &items[i]
		}
	}
	return items
}

// planOne returns the parser of a command for one name, such as HGET.
func (l lookup) planOne(t collection.Type) parser {
	return func(r invocation) (plan, error) {
		return r.onCollection(t, reading, func(c *collection.Collection) resp.Reply {
			return l.each(c, r.args[2:])[0]
		}), nil
	}
}

// planMany returns the parser of a command for several names, such as HMGET.
func (l lookup) planMany(t collection.Type) parser {
	return func(r invocation) (plan, error) {
		return r.onCollection(t, reading, func(c *collection.Collection) resp.Reply {
			return resp.Array(l.each(c, r.args[2:])...)
		}), nil
	}
}

// planRemove returns the parser of HDEL, SREM or ZREM.
func planRemove(t collection.Type) parser {
	return func(r invocation) (plan, error) {
		return r.onCollection(t, modifying, func(c *collection.Collection) resp.Reply {
			var found []int
			for _, name := range r.args[2:] {
				if i, ok := c.Find(name); ok {
					found = append(found, i)
				}
			}
			return resp.Int(c.DeleteAt(found...))
		}), nil
	}
}

// planScan returns the parser of HSCAN, SSCAN or ZSCAN. It returns all matches at once, as Redis does for a small
// collection.
func planScan(t collection.Type, defaultParts columns) parser {
	return func(r invocation) (plan, error) {
		// Redis always checks the cursor, but checks the options only if the collection exists.
		keyAndCursor := r.args[1:3]
		if _, err := parseScan(r.name, keyAndCursor); err != nil {
			return plan{}, err
		}
		o, optionErr := parseScan(r.name, r.args[1:])
		parts := defaultParts
		if o.onlyNames {
			parts = nameColumn
		}

		return r.onCollection(t, reading, func(c *collection.Collection) resp.Reply {
			if optionErr != nil && c.Len() > 0 {
				return replyFor(optionErr)
			}

			found, err := matchingNames(c, o.pattern)
			if err != nil {
				return replyFor(err)
			}
			const finalCursor = "0"
			return resp.Array(resp.Text(finalCursor), pack(c, slices.Values(found), parts, resp.Array))
		}), nil
	}
}

// matchingNames returns the positions of the elements whose names match a pattern.
func matchingNames(c *collection.Collection, pattern []byte) (found []int, err error) {
	steps := int64(0)
	for i := range c.Len() {
		steps += int64(len(pattern)) * int64(1+len(c.Name(i)))
		if steps > maxMatchSteps {
			return nil, overLimit("the pattern is too long for a " + c.Type().Noun() +
				" of this size; scan without MATCH")
		}
		if matches(pattern, c.Name(i)) {
			found = append(found, i)
		}
	}
	return found, nil
}

const errNoKeys replyError = "ERR numkeys should be greater than 0"

// planMultiPop returns the parser of LMPOP or ZMPOP, which pop from the first of their keys that is not empty.
func planMultiPop(
	t collection.Type, leftWord, rightWord string, reply func(*collection.Collection, positions) resp.Reply,
) parser {
	return func(r invocation) (plan, error) {
		if n, ok := resp.ParseInt(r.args[1]); !ok || n < 1 {
			return plan{}, errNoKeys
		}

		options := r.args[2+len(r.keys):]
		if len(r.keys) == 0 || len(options) == 0 {
			return plan{}, errSyntax
		}
		from, count, err := parseMultiPop(options, leftWord, rightWord)
		if err != nil {
			return plan{}, err
		}

		return r.onCollections(modifying, func(values []*value) (resp.Reply, error) {
			i, c, err := firstNonEmpty(values, t)
			if err != nil {
				return resp.Null, err
			}
			if c == nil {
				return resp.NullArray, nil
			}

			popped := outermost(c, from, count)
			elements := reply(c, popped.positionsIn(c))
			popped.deleteFrom(c)
			return resp.Array(clonedReply(r.args[2+i]), elements), r.store(values[i], c)
		}), nil
	}
}

// firstNonEmpty returns the index and the collection of the first value with elements, or else a nil collection.
func firstNonEmpty(values []*value, t collection.Type) (int, *collection.Collection, error) {
	for i, v := range values {
		c, err := v.decode(t)
		if err != nil {
			return 0, nil, err
		}
		if c.Len() > 0 {
			return i, c, nil
		}
	}
	return 0, nil, nil
}

// parseMultiPop parses the arguments after the keys: the word for a side, optionally followed by "COUNT n".
func parseMultiPop(options [][]byte, leftWord, rightWord string) (from side, count int64, err error) {
	if from, err = parseSide(options[0], leftWord, rightWord); err != nil {
		return from, 0, err
	}
	if len(options) == 1 {
		return from, 1, nil
	}

	if len(options) < 3 || !is(options[1], "count") {
		return from, 0, errSyntax
	}
	count, ok := resp.ParseInt(options[2])
	switch {
	case !ok || count < 1:
		return from, 0, replyError("ERR count should be greater than 0")
	case len(options) > 3:
		return from, 0, errSyntax
	}
	return from, count, nil
}
