package redis

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// sortQuery is a parsed SORT or SORT_RO.
type sortQuery struct {
	offset, count                     int64
	isAlpha, isDescending, keepsOrder bool
	repeats                           int // how often the option GET # occurs
	targetAt                          int // the position of the argument after STORE, or 0
}

// sortItem is an element, with the number that it stands for.
type sortItem struct {
	text   []byte
	number float64
}

func parseSort(args [][]byte, mayStore bool) (q sortQuery, err error) {
	q.count = -1
	for i := 2; i < len(args) && err == nil; i++ {
		rest := args[i+1:]
		switch word := args[i]; {
		case is(word, "asc"), is(word, "desc"):
			q.isDescending = is(word, "desc")
		case is(word, "alpha"):
			q.isAlpha = true
		case is(word, "limit") && len(rest) >= 2:
			q.offset, q.count, err = parseSpan(rest)
			i += 2
		case len(rest) == 0:
			err = errSyntax
		case is(word, "store") && mayStore:
			i++
			q.targetAt = i
		case is(word, "by") && !bytes.Contains(rest[0], []byte("*")):
			q.keepsOrder = true
			i++
		case is(word, "get") && is(rest[0], "#"):
			q.repeats++
			i++
		case is(word, "get") && !bytes.Contains(rest[0], []byte("*")):
			const format = "SORT takes only # after GET, not the constant '%.64s'; " +
				"Redis returns nil for it, so omit that GET"
			err = unsupported(status.UnsupportedKey, fmt.Sprintf(format, rest[0]))
		case is(word, "by"), is(word, "get"):
			const format = "the pattern '%.64s' of SORT names undeclared keys; " +
				"read them with MGET, and sort in the client"
			err = unsupported(status.UnsupportedKey, fmt.Sprintf(format, rest[0]))
		default:
			err = errSyntax
		}
	}
	return q, err
}

func planSort(r invocation) (plan, error) {
	q, err := parseSort(r.args, r.name == "sort")
	if err != nil {
		return plan{}, err
	}

	f := form(reading)
	if q.targetAt > 0 {
		f = storing(1)
	}
	isRepeatable := q.targetAt > 0 || r.isInScript

	return r.onCollections(f, func(v []*value) (resp.Reply, error) {
		c, err := v[0].decode(collection.List, collection.Set, collection.SortedSet)
		if err != nil {
			return resp.Null, err
		}
		if (q.repeats-1)*v[0].size() > collection.MaxBytes {
			return resp.Null, overLimit("SORT would repeat too many bytes; give GET # once")
		}
		items, err := q.sort(c, isRepeatable)
		if err != nil {
			return resp.Null, err
		}

		var reply resp.Packer
		result := collection.New(collection.List)
		kept := whole(c).limit(max(0, q.offset), q.count)
		for _, item := range items[kept.start:kept.end] {
			for range max(1, q.repeats) {
				if q.targetAt > 0 {
					right.push(result, item.text)
				} else {
					reply.AddBytes(item.text)
				}
			}
		}

		if q.targetAt > 0 {
			return r.storeResult(v[1], result)
		}
		return reply.As(resp.Array), nil
	}).combining(), nil
}

// sort returns all elements in order. If the result must be repeatable, a set is sorted as text even when the query
// asks to keep the order, as in Redis.
func (q sortQuery) sort(c *collection.Collection, isRepeatable bool) ([]sortItem, error) {
	isSet := c.Type() == collection.Set
	sorts := !q.keepsOrder || (isSet && isRepeatable)

	items := make([]sortItem, c.Len())
	for i := range items {
		if c.Type() == collection.List {
			items[i].text = c.Value(i)
		} else {
			items[i].text = c.Name(i)
		}
		if !q.keepsOrder && !q.isAlpha {
			number, ok := collection.ParseScore(items[i].text)
			if !ok {
				return nil, replyError("ERR One or more scores can't be converted into double")
			}
			items[i].number = number
		}
	}

	if sorts {
		slices.SortFunc(items, func(a, b sortItem) int {
			return cmp.Or(cmp.Compare(a.number, b.number), bytes.Compare(a.text, b.text))
		})
	}
	if q.isDescending && (sorts || !isSet) {
		slices.Reverse(items)
	}
	return items, nil
}
