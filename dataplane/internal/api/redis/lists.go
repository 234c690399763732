package redis

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

func listCommands() []*command {
	return []*command{
		forKeys("llen", 2, reads, oneKey, planLen(collection.List), "Returns the length of a list."),
		forKeys("lindex", 3, reads, oneKey, planLIndex, "Returns the element at an index."),
		forKeys("lrange", 4, reads, oneKey, planLRange, "Returns a range of elements."),
		forKeys("lpos", -3, reads, oneKey, planLPos, "Returns the indexes of equal elements."),

		forKeys("lpush", -3, writes, oneKey, left.planPush, "Prepends elements."),
		forKeys("rpush", -3, writes, oneKey, right.planPush, "Appends elements."),
		forKeys("lpushx", -3, writes, oneKey, left.planPush, "Prepends elements if the list exists."),
		forKeys("rpushx", -3, writes, oneKey, right.planPush, "Appends elements if the list exists."),
		forKeys("lpop", -2, writes, oneKey, left.planPop, "Removes and returns the first elements."),
		forKeys("rpop", -2, writes, oneKey, right.planPop, "Removes and returns the last elements."),
		forKeys("lmpop", -4, writes, numberedKeys, planMultiPop(collection.List, "left", "right", elementsAt),
			"Pops elements from the first non-empty list."),
		forKeys("lset", 4, writes, oneKey, planLSet, "Replaces the element at an index."),
		forKeys("linsert", 5, writes, oneKey, planLInsert, "Inserts an element before or after another."),
		forKeys("lrem", 4, writes, oneKey, planLRem, "Removes equal elements."),
		forKeys("ltrim", 4, writes, oneKey, planLTrim, "Keeps only a range of elements."),
		forKeys("lmove", 5, writes, twoKeys, planLMove, "Moves an element from one list to another."),
		forKeys("rpoplpush", 3, writes, twoKeys, planRPopLPush,
			"Moves the last element of a list to the front of another."),
	}
}

func elementsAt(l *collection.Collection, at positions) resp.Reply {
	return pack(l, at, valueColumn, resp.Array)
}

// push adds elements one after the other.
func (s side) push(l *collection.Collection, elements ...[]byte) {
	if s == right {
		l.Insert(l.Len(), elements...)
		return
	}
	elements = slices.Clone(elements)
	slices.Reverse(elements)
	l.Insert(0, elements...)
}

// pop removes an element from a list, which must not be empty, and returns a copy of it.
func (s side) pop(l *collection.Collection) []byte {
	element := bytes.Clone(l.Value(s.position(l, 0)))
	outermost(l, s, 1).deleteFrom(l)
	return element
}

// findElement returns the positions of up to count occurrences of an element within an interval, the nearest first.
// skipped is the number of occurrences to pass over first.
func findElement(l *collection.Collection, element []byte, within interval, skipped, count int64) (found []int) {
	for i := range within.of(l) {
		switch {
		case int64(len(found)) == count:
			return found
		case !bytes.Equal(l.Value(i), element):
		case skipped > 0:
			skipped--
		default:
			found = append(found, i)
		}
	}
	return found
}

// splitSign returns the side from which a signed number counts, and its magnitude.
func splitSign(n int64) (side, int64) { return side(n < 0), max(n, -n) }

func planLIndex(r invocation) (plan, error) {
	index, ok := resp.ParseInt(r.args[2])
	return r.on(collection.List, reading, func(l *collection.Collection) resp.Reply {
		if !ok && l.Len() > 0 { // Redis checks the index only if there is a list
			return errNotAnInteger.reply()
		}
		if found := ranks(l, left, index, index); found.len() > 0 {
			return copyOf(l.Value(found.start))
		}
		return resp.Null
	}), nil
}

func planLSet(r invocation) (plan, error) {
	index, ok := resp.ParseInt(r.args[2])
	return r.on(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		found := ranks(l, left, index, index)
		switch {
		case l.Len() == 0:
			return resp.Error("ERR no such key")
		case !ok:
			return errNotAnInteger.reply()
		case found.len() == 0:
			return resp.Error("ERR index out of range")
		}

		found.deleteFrom(l)
		l.Insert(found.start, r.args[3])
		return resp.OK
	}), nil
}

func planLRange(r invocation) (plan, error) {
	first, last, err := parseSpan(r.args[2:])
	if err != nil {
		return plan{}, err
	}

	return r.on(collection.List, reading, func(l *collection.Collection) resp.Reply {
		return elementsAt(l, ranks(l, left, first, last).of(l))
	}), nil
}

func planLTrim(r invocation) (plan, error) {
	first, last, err := parseSpan(r.args[2:])
	if err != nil {
		return plan{}, err
	}

	return r.on(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		ranks(l, left, first, last).keepIn(l)
		return resp.OK
	}), nil
}

const errZeroRank replyError = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... " +
	"or use negative to start from the end of the list"

func planLPos(r invocation) (p plan, err error) {
	var count, depth int64 // 0 means no limit
	rank := int64(1)
	hasCount := false
	for option := range slices.Chunk(r.args[3:], 2) {
		switch {
		case len(option) == 1:
			err = errSyntax
		case is(option[0], "rank"):
			if rank, err = parseSigned(option[1]); err == nil && rank == 0 {
				err = errZeroRank
			}
		case is(option[0], "count"):
			hasCount = true
			count, err = parseCount(option[1], "ERR COUNT can't be negative")
		case is(option[0], "maxlen"):
			depth, err = parseCount(option[1], "ERR MAXLEN can't be negative")
		default:
			err = errSyntax
		}
		if err != nil {
			return p, err
		}
	}

	if !hasCount {
		count = 1
	}
	from, rank := splitSign(rank)

	return r.on(collection.List, reading, func(l *collection.Collection) resp.Reply {
		within := outermost(l, from, cmp.Or(depth, math.MaxInt64))
		found := findElement(l, r.args[2], within, rank-1, cmp.Or(count, math.MaxInt64))
		if !hasCount {
			if len(found) == 0 {
				return resp.Null
			}
			return resp.Int(found[0])
		}

		var indexes resp.Packer
		for _, i := range found {
			indexes.AddInt(i)
		}
		return indexes.As(resp.Array)
	}), nil
}

func (s side) planPush(r invocation) (plan, error) {
	mustExist := r.name == "lpushx" || r.name == "rpushx"
	return r.on(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		if !mustExist || l.Len() > 0 {
			s.push(l, r.args[2:]...)
		}
		return resp.Int(l.Len())
	}), nil
}

func (s side) planPop(r invocation) (plan, error) {
	if len(r.args) > 3 {
		return plan{}, wrongArity(r.name)
	}
	if len(r.args) == 2 {
		return r.on(collection.List, modifying, func(l *collection.Collection) resp.Reply {
			if l.Len() == 0 {
				return resp.Null
			}
			return resp.Bytes(s.pop(l))
		}), nil
	}

	count, err := parseCount(r.args[2], errNegativeCount)
	if err != nil {
		return plan{}, err
	}
	return r.on(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		if l.Len() == 0 {
			return resp.NullArray
		}
		popped := outermost(l, s, count)
		reply := elementsAt(l, popped.of(l))
		popped.deleteFrom(l)
		return reply
	}), nil
}

func planLInsert(r invocation) (plan, error) {
	at, err := parseSide(r.args[2], "before", "after")
	if err != nil {
		return plan{}, err
	}

	return r.on(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		pivot := findElement(l, r.args[3], whole(l), 0, 1)
		switch {
		case l.Len() == 0:
		case pivot == nil:
			return resp.Int(-1)
		case at == left:
			l.Insert(pivot[0], r.args[4])
		default:
			l.Insert(pivot[0]+1, r.args[4])
		}
		return resp.Int(l.Len())
	}), nil
}

func planLRem(r invocation) (plan, error) {
	count, err := parseSigned(r.args[2])
	if err != nil {
		return plan{}, err
	}

	from, count := splitSign(cmp.Or(count, math.MaxInt64))
	return r.on(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		found := findElement(l, r.args[3], interval{from: from, end: l.Len()}, 0, count)
		return resp.Int(l.DeleteAt(found...))
	}), nil
}

func planLMove(r invocation) (plan, error) {
	from, fromErr := parseSide(r.args[3], "left", "right")
	to, toErr := parseSide(r.args[4], "left", "right")
	if err := cmp.Or(fromErr, toErr); err != nil {
		return plan{}, err
	}
	return r.moving(from, to), nil
}

func planRPopLPush(r invocation) (plan, error) { return r.moving(right, left), nil }

// moving returns the plan that moves an element from the first key's list to that of the second key.
func (r invocation) moving(from, to side) plan {
	return r.onCollections(modifying, func(v []*value) (resp.Reply, error) {
		source, err := v[0].decode(collection.List)
		if err != nil || source.Len() == 0 {
			return resp.Null, err
		}
		target, err := v[1].decode(collection.List) // for the same key, this is source
		if err != nil {
			return resp.Null, err
		}

		element := from.pop(source)
		to.push(target, element)

		// An error from either store aborts the whole job, so the element is neither lost nor duplicated.
		return resp.Bytes(element), cmp.Or(r.store(v[1], target), r.store(v[0], source))
	})
}
