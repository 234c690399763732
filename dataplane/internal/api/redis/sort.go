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

func (q sortQuery) stores() bool { return q.targetAt > 0 }

// sortItem is an element, with the number that it stands for.
type sortItem struct {
	text   []byte
	number float64
}

// parseSort parses SORT or SORT_RO. After an error, it returns the options up to that point.
func parseSort(command string, args [][]byte) (q sortQuery, err error) {
	q.count = -1 // a negative count keeps all elements
	for i := 2; i < len(args); i++ {
		rest := args[i+1:]
		switch word := args[i]; {
		case is(word, "asc"), is(word, "desc"):
			q.isDescending = is(word, "desc")
		case is(word, "alpha"):
			q.isAlpha = true
		case is(word, "limit") && len(rest) >= 2:
			if q.offset, q.count, err = parseIntPair(rest); err != nil {
				return q, err
			}
			i += 2
		case len(rest) == 0: // all options below take an argument
			return q, errSyntax
		case is(word, "store") && command == "sort":
			i++
			q.targetAt = i
		case is(word, "by") && !bytes.Contains(rest[0], []byte("*")): // a constant, as in BY nosort, disables sorting
			q.keepsOrder = true
			i++
		case is(word, "get") && is(rest[0], "#"): // # stands for the element itself
			q.repeats++
			i++
		case is(word, "by"), is(word, "get"):
			return q, unsupportedSortPattern(rest[0])
		default:
			return q, errSyntax
		}
	}
	return q, nil
}

// unsupportedSortPattern returns the error for a pattern after BY or GET, or for a constant after GET.
func unsupportedSortPattern(arg []byte) error {
	if !bytes.Contains(arg, []byte("*")) {
		const format = "SORT takes only # after GET, not the constant '%.64s'; " +
			"Redis returns nil for it, so omit that GET"
		return unsupported(status.UnsupportedKey, fmt.Sprintf(format, arg))
	}

	const format = "the pattern '%.64s' of SORT names undeclared keys; read them with MGET, and sort in the client"
	return unsupported(status.UnsupportedKey, fmt.Sprintf(format, arg))
}

func planSort(r invocation) (plan, error) {
	q, err := parseSort(r.name, r.args)
	if err != nil {
		return plan{}, err
	}

	build := planBuilder(reading)
	if q.stores() {
		build = storing(secondKey)
	}
	isRepeatable := q.stores() || r.isInScript

	return r.onCollections(build, func(v []*value) (resp.Reply, error) {
		items, err := q.selectItems(v[0], isRepeatable)
		if err != nil {
			return resp.Null, err
		}

		if q.stores() {
			list := collection.New(collection.List)
			q.emit(items, func(text []byte) { right.push(list, text) })
			return r.storeResult(v[1], list)
		}
		var reply resp.Packer
		q.emit(items, reply.AddBytes)
		return reply.As(resp.Array), nil
	}).combining(), nil
}

// selectItems returns the sorted elements of a value that are within the query's LIMIT.
func (q sortQuery) selectItems(v *value, isRepeatable bool) ([]sortItem, error) {
	c, err := v.decode(collection.List, collection.Set, collection.SortedSet)
	if err != nil {
		return nil, err
	}
	repeatedBytes := (q.repeats - 1) * v.size() // each GET # after the first copies all elements again
	if repeatedBytes > collection.MaxBytes {
		return nil, overLimit("SORT would repeat too many bytes; give GET # once")
	}

	items, err := q.itemsOf(c)
	if err != nil {
		return nil, err
	}
	q.sort(items, c.Type(), isRepeatable)

	kept := whole(c).limit(max(0, q.offset), q.count)
	return items[kept.start:kept.end], nil
}

// emit passes each item to add: once, or once for each GET #.
func (q sortQuery) emit(items []sortItem, add func(text []byte)) {
	for _, item := range items {
		for range max(1, q.repeats) {
			add(item.text)
		}
	}
}

// itemsOf returns all elements in their stored order. Their numbers are 0 unless the query sorts by number.
func (q sortQuery) itemsOf(c *collection.Collection) ([]sortItem, error) {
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
	return items, nil
}

// sort orders the items of a collection of type t. If the result must be repeatable, a set is sorted as text even when
// the query asks to keep the order, as in Redis.
func (q sortQuery) sort(items []sortItem, t collection.Type, isRepeatable bool) {
	isSet := t == collection.Set
	sorts := !q.keepsOrder || (isSet && isRepeatable)
	if sorts {
		slices.SortFunc(items, func(a, b sortItem) int {
			return cmp.Or(cmp.Compare(a.number, b.number), bytes.Compare(a.text, b.text))
		})
	}
	if q.isDescending && (sorts || !isSet) { // an unsorted set has no order to reverse
		slices.Reverse(items)
	}
}
