package redis

import (
	"iter"
	"math"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// positions yields the indexes of elements in a collection, in the order in which a reply lists them.
type positions = iter.Seq[int]

// side is an end of a list or a sorted set. The lowest scores are at the left.
type side bool

const left, right side = false, true

func (s side) opposite() side { return !s }

// position returns the position of the element that is this many steps away from a side.
func (s side) position(c *collection.Collection, steps int) int {
	if s == right {
		return c.Len() - 1 - steps
	}
	return steps
}

// parseSide parses one of two words for the sides.
func parseSide(arg []byte, leftWord, rightWord string) (side, error) {
	switch {
	case is(arg, leftWord):
		return left, nil
	case is(arg, rightWord):
		return right, nil
	default:
		return left, errSyntax
	}
}

// interval contains the elements that are at least start, and fewer than end, steps away from a side.
type interval struct {
	from       side
	start, end int
}

func whole(c *collection.Collection) interval { return interval{end: c.Len()} }

// outermost returns up to count elements at a side.
func outermost(c *collection.Collection, from side, count int64) interval {
	return interval{from: from, end: int(min(count, int64(c.Len())))}
}

// ranks returns the elements from one index up to and including another. A negative index counts from the other side.
func ranks(c *collection.Collection, from side, first, last int64) interval {
	n := int64(c.Len())
	if first < 0 {
		first = max(0, n+first)
	}
	if last < 0 {
		last += n
	}

	last = min(last, n-1)
	if first > last {
		return interval{}
	}
	return interval{from: from, start: int(first), end: int(last + 1)}
}

func (in interval) len() int { return in.end - in.start }

// positionsIn returns the positions of the elements, the nearest first.
func (in interval) positionsIn(c *collection.Collection) positions {
	return func(yield func(int) bool) {
		for steps := in.start; steps < in.end; steps++ {
			if !yield(in.from.position(c, steps)) {
				return
			}
		}
	}
}

// limit skips offset elements, and keeps up to count. A negative offset skips all, and a negative count keeps all.
func (in interval) limit(offset, count int64) interval {
	if offset < 0 || offset >= int64(in.len()) {
		return interval{}
	}

	in.start += int(offset)
	if 0 <= count && count < int64(in.len()) {
		in.end = in.start + int(count)
	}
	return in
}

// fromLeft returns the same elements, counted from the left.
func (in interval) fromLeft(c *collection.Collection) interval {
	if in.from == left {
		return in
	}
	return interval{from: left, start: c.Len() - in.end, end: c.Len() - in.start}
}

func (in interval) deleteFrom(c *collection.Collection) {
	in = in.fromLeft(c)
	c.Delete(in.start, in.end)
}

// keepIn deletes the elements of c that are outside the interval.
func (in interval) keepIn(c *collection.Collection) {
	in = in.fromLeft(c)
	c.Delete(in.end, c.Len())
	c.Delete(0, in.start)
}

// parseIntPair parses two integers, such as the first and the last index of a range, or an offset and a count.
func parseIntPair(args [][]byte) (first, second int64, err error) {
	if first, err = parseInt(args[0]); err != nil {
		return 0, 0, err
	}
	second, err = parseInt(args[1])
	return first, second, err
}

const errNegativeCount replyError = "ERR value is out of range, must be positive"

// parseCount parses a number that must not be negative.
func parseCount(arg []byte, errInvalid replyError) (int64, error) {
	if n, ok := resp.ParseInt(arg); ok && n >= 0 {
		return n, nil
	}
	return 0, errInvalid
}

// parseSigned parses a number whose negation does not overflow.
func parseSigned(arg []byte) (int64, error) {
	n, err := parseInt(arg)
	if err != nil {
		return 0, err
	}
	if n == math.MinInt64 { // the text is that of Redis, including its grammar
		return 0, replyError("ERR value is out of range, " +
			"value must between -9223372036854775807 and 9223372036854775807")
	}
	return n, nil
}
