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
