package redis

import (
	"bytes"
	"cmp"

	"github.com/holdfast-io/holdfast/dataplane/collection"
)

// rangeKind is the way in which a command selects members of a sorted set.
type rangeKind uint8

const (
	byRank rangeKind = iota
	byScore
	byName
)

// selector finds a range in a sorted set.
type selector func(*collection.Collection) interval

// parse parses the two bounds of a range. The first bound is the one nearer to the side from which the command counts.
func (k rangeKind) parse(args [][]byte, from side) (selector, error) {
	if k == byRank {
		first, last, err := parseIntPair(args)
		if err != nil {
			return nil, err
		}
		return func(c *collection.Collection) interval { return ranks(c, from, first, last) }, nil
	}

	parseBound := parseScoreBound
	if k == byName {
		parseBound = parseNameBound
	}
	near, err := parseBound(args[0])
	if err != nil {
		return nil, err
	}
	far, err := parseBound(args[1])
	if err != nil {
		return nil, err
	}
	return func(c *collection.Collection) interval { return between(c, from, near, far) }, nil
}

// bound is an end of a range.
type bound struct {
	compare     func(c *collection.Collection, i int) int // the result is negative if the element is below the bound
	isExclusive bool
}

// admits reports whether an element is within a bound that limits the range at a side.
func (b bound) admits(c *collection.Collection, i int, at side) bool {
	order := b.compare(c, i)
	if order == 0 {
		return !b.isExclusive
	}
	if at == right {
		return order < 0
	}
	return order > 0
}

// between returns the elements between two bounds. Names are in order only if all scores are equal. Otherwise the
// result for a range of names matches what Redis returns for a small sorted set.
func between(c *collection.Collection, from side, near, far bound) interval {
	meetsNear := func(steps int) bool { return near.admits(c, from.position(c, steps), from) }
	meetsFar := func(steps int) bool { return far.admits(c, from.position(c, steps), from.opposite()) }

	// The range is empty if it begins after the last element, or ends before the first.
	n := c.Len()
	if n == 0 || !meetsNear(n-1) || !meetsFar(0) {
		return interval{}
	}

	start := 0
	for !meetsNear(start) {
		start++
	}
	end := start
	for end < n && meetsFar(end) {
		end++
	}
	return interval{from: from, start: start, end: end}
}

// parseScoreBound parses a score. A leading "(" makes the bound exclusive.
func parseScoreBound(arg []byte) (bound, error) {
	text, isExclusive := bytes.CutPrefix(arg, []byte("("))
	score, ok := collection.ParseBound(text)
	if !ok && len(text) > 0 { // as in Redis, an empty bound is 0
		return bound{}, replyError("ERR min or max is not a float")
	}

	compare := func(c *collection.Collection, i int) int { return cmp.Compare(c.Score(i), score) }
	return bound{compare: compare, isExclusive: isExclusive}, nil
}

// parseNameBound parses "-", "+", an inclusive "[name" or an exclusive "(name".
func parseNameBound(arg []byte) (bound, error) {
	switch {
	case is(arg, "-"): // every name is above this bound
		return bound{compare: func(*collection.Collection, int) int { return 1 }}, nil
	case is(arg, "+"): // every name is below this bound
		return bound{compare: func(*collection.Collection, int) int { return -1 }}, nil
	case len(arg) == 0 || (arg[0] != '(' && arg[0] != '['):
		return bound{}, replyError("ERR min or max not valid string range item")
	}

	compare := func(c *collection.Collection, i int) int { return bytes.Compare(c.Name(i), arg[1:]) }
	return bound{compare: compare, isExclusive: arg[0] == '('}, nil
}
