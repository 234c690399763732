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

// push adds elements at this side one after the other, so the last one becomes the outermost.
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

// search describes which occurrences of an element a command looks for.
type search struct {
	element []byte
	within  interval
	skip    int64 // the number of occurrences to pass over first
	count   int64 // the most occurrences to return
}

// positionsIn returns the positions of the occurrences, the nearest first.
func (s search) positionsIn(l *collection.Collection) (found []int) {
	for i := range s.within.positionsIn(l) {
		if int64(len(found)) == s.count {
			break
		}
		if !bytes.Equal(l.Value(i), s.element) {
			continue
		}
		if s.skip > 0 {
			s.skip--
			continue
		}
		found = append(found, i)
	}
	return found
}

// splitSign returns the side from which a signed number counts, and its magnitude.
func splitSign(n int64) (side, int64) {
	if n < 0 {
		return right, -n
	}
	return left, n
}

// unlimitedIfZero returns limit, or the largest int64 if limit is 0, which in Redis means "no limit".
func unlimitedIfZero(limit int64) int64 {
	if limit == 0 {
		return math.MaxInt64
	}
	return limit
}

func planLIndex(r invocation) (plan, error) {
	index, isInteger := resp.ParseInt(r.args[2])
	return r.onCollection(collection.List, reading, func(l *collection.Collection) resp.Reply {
		if !isInteger && l.Len() > 0 { // Redis checks the index only if there is a list
			return errNotAnInteger.reply()
		}
		if found := ranks(l, left, index, index); found.len() > 0 {
			return clonedReply(l.Value(found.start))
		}
		return resp.Null
	}), nil
}

func planLSet(r invocation) (plan, error) {
	index, isInteger := resp.ParseInt(r.args[2])
	return r.onCollection(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		found := ranks(l, left, index, index)
		switch {
		case l.Len() == 0:
			return resp.Error("ERR no such key")
		case !isInteger:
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
	first, last, err := parseIntPair(r.args[2:])
	if err != nil {
		return plan{}, err
	}

	return r.onCollection(collection.List, reading, func(l *collection.Collection) resp.Reply {
		return elementsAt(l, ranks(l, left, first, last).positionsIn(l))
	}), nil
}

func planLTrim(r invocation) (plan, error) {
	first, last, err := parseIntPair(r.args[2:])
	if err != nil {
		return plan{}, err
	}

	return r.onCollection(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		ranks(l, left, first, last).keepIn(l)
		return resp.OK
	}), nil
}

const errZeroRank replyError = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... " +
	"or use negative to start from the end of the list"

type positionOptions struct {
	rank          int64
	count, maxLen int64 // 0 means no limit
	hasCount      bool
}

func parsePositionOptions(args [][]byte) (o positionOptions, err error) {
	o = positionOptions{rank: 1, count: 1}
	for option := range slices.Chunk(args, 2) {
		switch {
		case len(option) == 1:
			return o, errSyntax
		case is(option[0], "rank"):
			o.rank, err = parseSigned(option[1])
		case is(option[0], "count"):
			o.hasCount = true
			o.count, err = parseCount(option[1], "ERR COUNT can't be negative")
		case is(option[0], "maxlen"):
			o.maxLen, err = parseCount(option[1], "ERR MAXLEN can't be negative")
		default:
			return o, errSyntax
		}
		if err != nil {
			return o, err
		}
		if o.rank == 0 {
			return o, errZeroRank
		}
	}
	return o, nil
}

func planLPos(r invocation) (plan, error) {
	o, err := parsePositionOptions(r.args[3:])
	if err != nil {
		return plan{}, err
	}
	from, rank := splitSign(o.rank)

	return r.onCollection(collection.List, reading, func(l *collection.Collection) resp.Reply {
		found := search{
			element: r.args[2],
			within:  outermost(l, from, unlimitedIfZero(o.maxLen)),
			skip:    rank - 1,
			count:   unlimitedIfZero(o.count),
		}.positionsIn(l)
		if !o.hasCount {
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
	return r.onCollection(collection.List, modifying, func(l *collection.Collection) resp.Reply {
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
		return r.onCollection(collection.List, modifying, func(l *collection.Collection) resp.Reply {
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
	return r.onCollection(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		if l.Len() == 0 {
			return resp.NullArray
		}
		popped := outermost(l, s, count)
		reply := elementsAt(l, popped.positionsIn(l))
		popped.deleteFrom(l)
		return reply
	}), nil
}

func planLInsert(r invocation) (plan, error) {
	at, err := parseSide(r.args[2], "before", "after")
	if err != nil {
		return plan{}, err
	}

	return r.onCollection(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		pivot := search{element: r.args[3], within: whole(l), count: 1}.positionsIn(l)
		switch {
		case l.Len() == 0:
			return resp.Int(0)
		case pivot == nil: // the list does not contain the pivot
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
	signedCount, err := parseSigned(r.args[2])
	if err != nil {
		return plan{}, err
	}

	from, count := splitSign(unlimitedIfZero(signedCount))
	return r.onCollection(collection.List, modifying, func(l *collection.Collection) resp.Reply {
		found := search{element: r.args[3], within: interval{from: from, end: l.Len()}, count: count}.positionsIn(l)
		return resp.Int(l.DeleteAt(found...))
	}), nil
}

func planLMove(r invocation) (plan, error) {
	from, err := parseSide(r.args[3], "left", "right")
	if err != nil {
		return plan{}, err
	}
	to, err := parseSide(r.args[4], "left", "right")
	if err != nil {
		return plan{}, err
	}
	return r.moving(from, to), nil
}

func planRPopLPush(r invocation) (plan, error) { return r.moving(right, left), nil }

// moving returns the plan that moves an element from the first key's list to that of the second key.
func (r invocation) moving(from, to side) plan {
	return r.onCollections(modifying, func(v []*value) (resp.Reply, error) {
		source, err := v[0].decode(collection.List)
		if err != nil {
			return resp.Null, err
		}
		if source.Len() == 0 {
			return resp.Null, nil
		}
		target, err := v[1].decode(collection.List) // for the same key, this is source
		if err != nil {
			return resp.Null, err
		}

		element := from.pop(source)
		to.push(target, element)

		// An error from either store aborts the whole job, so the element is neither lost nor duplicated.
		targetErr := r.store(v[1], target)
		sourceErr := r.store(v[0], source)
		return resp.Bytes(element), cmp.Or(targetErr, sourceErr)
	})
}
