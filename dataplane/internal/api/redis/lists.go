package redis

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

func listCommands() []*command {
	return []*command{
		forKeys("llen", 2, reads, oneKey, planLLen, "Returns the length of a list."),
		forKeys("lindex", 3, reads, oneKey, planLIndex, "Returns the element at an index."),
		forKeys("lrange", 4, reads, oneKey, planLRange, "Returns a range of elements."),
		forKeys("lpos", -3, reads, oneKey, planLPos, "Returns the indexes of equal elements."),
		forKeys("lpush", -3, writes, oneKey, leftEnd.planPush, "Prepends elements."),
		forKeys("rpush", -3, writes, oneKey, rightEnd.planPush, "Appends elements."),
		forKeys("lpushx", -3, writes, oneKey, leftEnd.planPush, "Prepends elements if the list exists."),
		forKeys("rpushx", -3, writes, oneKey, rightEnd.planPush, "Appends elements if the list exists."),
		forKeys("lpop", -2, writes, oneKey, leftEnd.planPop, "Removes and returns the first elements."),
		forKeys("rpop", -2, writes, oneKey, rightEnd.planPop, "Removes and returns the last elements."),
		forKeys("lset", 4, writes, oneKey, planLSet, "Replaces the element at an index."),
		forKeys("linsert", 5, writes, oneKey, planLInsert, "Inserts an element before or after another."),
		forKeys("lrem", 4, writes, oneKey, planLRem, "Removes equal elements."),
		forKeys("ltrim", 4, writes, oneKey, planLTrim, "Keeps only a range of elements."),
		forKeys("lmove", 5, writes, twoKeys, planLMove, "Moves an element from one list to another."),
		forKeys("rpoplpush", 3, writes, twoKeys, planRPopLPush, "Moves the last element of a list to the front of another."),
	}
}

// list is a decoded list.
type list struct {
	elements  []element
	isChanged bool
}

// listEnd is where a command adds or removes elements.
type listEnd bool

const leftEnd, rightEnd listEnd = false, true

func (l *list) replace(from, to int, with ...element) {
	l.elements = slices.Replace(l.elements, from, to, with...)
	l.isChanged = true
}

// push adds elements one after the other. It may reorder its argument.
func (l *list) push(end listEnd, elements []element) {
	at := len(l.elements)
	if end == leftEnd {
		at = 0
		slices.Reverse(elements)
	}
	l.replace(at, at, elements...)
}

// pop removes up to count elements, and returns the outermost one first.
func (l *list) pop(end listEnd, count int64) []element {
	n := int(min(count, int64(len(l.elements))))
	if n == 0 {
		return nil
	}
	from := 0
	if end == rightEnd {
		from = len(l.elements) - n
		slices.Reverse(l.elements[from:])
	}
	popped := slices.Clone(l.elements[from : from+n])
	l.replace(from, from+n)
	return popped
}

// span returns the elements from one index up to and including another. A negative index counts from the right end.
func (l *list) span(first, last int64) []element {
	n := int64(len(l.elements))
	if first < 0 {
		first = max(0, n+first)
	}
	if last < 0 {
		last += n
	}
	if last = min(last, n-1); first > last {
		return nil
	}
	return l.elements[first : last+1]
}

// find returns the indexes of data among the elements that are at most depth away from an end, nearest first.
func (l *list) find(data []byte, from listEnd, depth int64) (indexes []int) {
	for i := range int(min(depth, int64(len(l.elements)))) {
		if from == rightEnd {
			i = len(l.elements) - 1 - i
		}
		if bytes.Equal(l.elements[i].bytes(), data) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// splitSign returns the end from which a signed number counts, and its magnitude.
func splitSign(n int64) (listEnd, int64) {
	if n < 0 {
		return rightEnd, -max(n, -math.MaxInt64)
	}
	return leftEnd, n
}

// onList returns the plan of a command for one list. form is reading or modifying.
func (r invocation) onList(form func(func([]*value) resp.Reply) plan, run func(*list) resp.Reply) plan {
	return r.onCollections(form, func(v []*value) (resp.Reply, error) {
		elements, err := listType.decode(v[0])
		if err != nil {
			return resp.Null, err
		}
		l := &list{elements: elements}
		reply := run(l)
		if l.isChanged {
			err = listType.store(v[0], l.elements, r.maxValue)
		}
		return reply, err
	})
}

func planLLen(r invocation) (plan, error) {
	return r.onList(reading, func(l *list) resp.Reply { return resp.Int(len(l.elements)) }), nil
}

func planLIndex(r invocation) (plan, error) {
	index, ok := resp.ParseInt(r.args[2])
	return r.onList(reading, func(l *list) resp.Reply {
		if !ok && len(l.elements) > 0 { // Redis checks the index only if there is a list
			return errNotAnInteger.reply()
		}
		if found := l.span(index, index); found != nil {
			return found[0].reply()
		}
		return resp.Null
	}), nil
}

func planLSet(r invocation) (plan, error) {
	index, ok := resp.ParseInt(r.args[2])
	return r.onList(modifying, func(l *list) resp.Reply {
		found := l.span(index, index)
		switch {
		case len(l.elements) == 0:
			return resp.Error("ERR no such key")
		case !ok:
			return errNotAnInteger.reply()
		case found == nil:
			return resp.Error("ERR index out of range")
		}
		found[0] = element{data: r.args[3]}
		l.isChanged = true
		return resp.OK
	}), nil
}

func parseSpan(args [][]byte) (first, last int64, err error) {
	if first, err = parseInt(args[0]); err == nil {
		last, err = parseInt(args[1])
	}
	return first, last, err
}

func planLRange(r invocation) (plan, error) {
	first, last, err := parseSpan(r.args[2:])
	return r.onList(reading, func(l *list) resp.Reply { return resp.Array(repliesOf(l.span(first, last))...) }), err
}

func planLTrim(r invocation) (plan, error) {
	first, last, err := parseSpan(r.args[2:])
	return r.onList(modifying, func(l *list) resp.Reply {
		l.isChanged = len(l.elements) > 0 // as in Redis, WATCH notices an LTRIM that removes nothing
		l.elements = l.span(first, last)
		return resp.OK
	}), err
}

// parseCount parses a number that must not be negative.
func parseCount(arg []byte, otherwise replyError) (int64, error) {
	if n, ok := resp.ParseInt(arg); ok && n >= 0 {
		return n, nil
	}
	return 0, otherwise
}

func planLPos(r invocation) (p plan, err error) {
	const noCount = -1
	rank := int64(1)
	count := int64(noCount)
	depth := int64(0)
	for option := range slices.Chunk(r.args[3:], 2) {
		switch {
		case len(option) == 1:
			err = errSyntax
		case is(option[0], "rank"):
			if rank, err = parseInt(option[1]); err == nil && rank == 0 {
				err = replyError("ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list")
			}
		case is(option[0], "count"):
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
	from, rank := splitSign(rank)
	return r.onList(reading, func(l *list) resp.Reply {
		var items []resp.Reply
		for n, index := range l.find(r.args[2], from, cmp.Or(depth, maxElements)) {
			if int64(n+1) >= rank && (count <= 0 || int64(len(items)) < count) {
				items = append(items, resp.Int(index))
			}
		}
		if count == noCount {
			return append(items, resp.Null)[0]
		}
		return resp.Array(items...)
	}), nil
}

func (end listEnd) planPush(r invocation) (plan, error) {
	mustExist := r.name == "lpushx" || r.name == "rpushx"
	return r.onList(modifying, func(l *list) resp.Reply {
		if mustExist && len(l.elements) == 0 {
			return resp.Int(0)
		}
		var added []element
		for _, data := range r.args[2:] {
			added = append(added, element{data: data})
		}
		l.push(end, added)
		return resp.Int(len(l.elements))
	}), nil
}

func (end listEnd) planPop(r invocation) (plan, error) {
	if len(r.args) > 3 {
		return plan{}, wrongArity(r.name)
	}
	if len(r.args) == 2 {
		return r.onList(modifying, func(l *list) resp.Reply {
			if len(l.elements) == 0 {
				return resp.Null
			}
			return l.pop(end, 1)[0].reply()
		}), nil
	}
	count, err := parseCount(r.args[2], "ERR value is out of range, must be positive")
	return r.onList(modifying, func(l *list) resp.Reply {
		if len(l.elements) == 0 {
			return resp.NullArray
		}
		return resp.Array(repliesOf(l.pop(end, count))...)
	}), err
}

func planLInsert(r invocation) (plan, error) {
	offset := 0
	if is(r.args[2], "after") {
		offset = 1
	} else if !is(r.args[2], "before") {
		return plan{}, errSyntax
	}
	return r.onList(modifying, func(l *list) resp.Reply {
		if pivots := l.find(r.args[3], leftEnd, maxElements); pivots != nil {
			l.replace(pivots[0]+offset, pivots[0]+offset, element{data: r.args[4]})
		} else if len(l.elements) > 0 {
			return resp.Int(-1)
		}
		return resp.Int(len(l.elements))
	}), nil
}

func planLRem(r invocation) (plan, error) {
	count, err := parseInt(r.args[2])
	from, count := splitSign(cmp.Or(count, maxElements))
	return r.onList(modifying, func(l *list) resp.Reply {
		found := l.find(r.args[3], from, maxElements)
		found = found[:min(count, int64(len(found)))]
		for _, i := range found {
			l.elements[i] = element{}
		}
		l.elements = slices.DeleteFunc(l.elements, func(e element) bool { return e.quoted == nil })
		l.isChanged = len(found) > 0
		return resp.Int(len(found))
	}), err
}

func planLMove(r invocation) (plan, error) {
	var ends [2]listEnd
	for i, arg := range r.args[3:] {
		if is(arg, "right") {
			ends[i] = rightEnd
		} else if !is(arg, "left") {
			return plan{}, errSyntax
		}
	}
	return r.moving(ends[0], ends[1]), nil
}

func planRPopLPush(r invocation) (plan, error) { return r.moving(rightEnd, leftEnd), nil }

// moving returns the plan that moves an element from the first key's list to that of the second key.
func (r invocation) moving(from, to listEnd) plan {
	return r.onCollections(modifying, func(v []*value) (reply resp.Reply, err error) {
		var source, target list
		if source.elements, err = listType.decode(v[0]); len(source.elements) == 0 {
			return resp.Null, err
		}
		popped := source.pop(from, 1)
		reply = popped[0].reply()
		if v[0] == v[1] {
			source.push(to, popped)
			return reply, listType.store(v[0], source.elements, r.maxValue)
		}
		if target.elements, err = listType.decode(v[1]); err != nil {
			return reply, err
		}
		target.push(to, popped)
		if err = listType.store(v[1], target.elements, r.maxValue); err != nil {
			return reply, err
		}
		return reply, listType.store(v[0], source.elements, maxCollectionBytes) // the source has shrunk, so it fits
	})
}
