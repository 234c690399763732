package redis

import (
	"fmt"
	"math"
	"math/bits"
	"math/rand/v2"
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

// maxRepeats limits the number of random elements in a reply. It applies when elements may repeat, because the size
// of the collection is then no limit.
const maxRepeats = 1 << 14

// columnOption is an option that adds a column to a reply, such as WITHSCORES. The zero value stands for no option.
type columnOption struct {
	word   string
	column columns
}

// planRandom returns the parser of HRANDFIELD, SRANDMEMBER or ZRANDMEMBER. A negative count allows elements to repeat.
func planRandom(t collection.Type, option columnOption) parser {
	return func(r invocation) (plan, error) {
		if len(r.args) == 2 {
			return r.onCollection(t, reading, randomName), nil
		}

		count, parts, err := parseRandom(r.args[2], r.args[3:], option)
		if err != nil {
			return plan{}, err
		}
		if count < -maxRepeats {
			text := fmt.Sprintf("value is out of range: a negative count may ask for at most %d elements", maxRepeats)
			return plan{}, overLimit(text)
		}

		p := r.onCollection(t, reading, func(c *collection.Collection) resp.Reply {
			if count < 0 {
				return repeatRandomly(c, int(-count), parts)
			}
			return pack(c, slices.Values(sample(c, count)), parts, parts.shape())
		})
		if count < 0 {
			p.growth += int(-count) * 2 * resp.ItemBytes // the reply has up to two columns
		}
		return p, nil
	}
}

// randomName replies with the name of one random element, or with null for an empty collection.
func randomName(c *collection.Collection) resp.Reply {
	if c.Len() == 0 {
		return resp.Null
	}
	return clonedReply(c.Name(rand.IntN(c.Len())))
}

// parseRandom parses the count of HRANDFIELD, SRANDMEMBER or ZRANDMEMBER, and the arguments that follow it.
func parseRandom(countArg []byte, rest [][]byte, option columnOption) (count int64, parts columns, err error) {
	if len(rest) > 0 && option.column == noColumn {
		return 0, noColumn, errSyntax
	}
	if count, err = parseSigned(countArg); err != nil {
		return 0, noColumn, err
	}
	if len(rest) == 0 {
		return count, nameColumn, nil
	}

	if len(rest) > 1 || !is(rest[0], option.word) {
		return 0, noColumn, errSyntax
	}
	if max(count, -count) > math.MaxInt64/2 { // the length of a reply with two columns would overflow
		return 0, noColumn, replyError("ERR value is out of range")
	}
	return count, nameColumn | option.column, nil
}

// sample returns up to count different random positions.
func sample(c *collection.Collection, count int64) []int {
	return rand.Perm(c.Len())[:min(count, int64(c.Len()))]
}

// repeatRandomly returns count random elements. Equal ones share their bytes, because the job can reserve memory for
// the reply only afterwards.
func repeatRandomly(c *collection.Collection, count int, parts columns) resp.Reply {
	columnCount := bits.OnesCount8(uint8(parts))
	items := make([]resp.Reply, 0, count*columnCount)
	known := map[int][]resp.Reply{}
	for n := 0; n < count && c.Len() > 0; n++ {
		i := rand.IntN(c.Len())
		if known[i] == nil {
			known[i] = elementReplies(c, i, parts)
		}
		items = append(items, known[i]...)
	}
	return parts.shape()(items...)
}

// elementReplies returns the name of an element, followed by its value or its score if parts includes one.
func elementReplies(c *collection.Collection, i int, parts columns) []resp.Reply {
	name := clonedReply(c.Name(i))
	switch {
	case parts&valueColumn != 0:
		return []resp.Reply{name, clonedReply(c.Value(i))}
	case parts&scoreColumn != 0:
		return []resp.Reply{name, scoreReply(c.Score(i))}
	}
	return []resp.Reply{name}
}
