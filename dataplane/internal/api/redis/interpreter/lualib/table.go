package lualib

import (
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/interpreter/lua"
)

func tableLibrary() *lua.Table {
	return Functions{
		"concat": concat,
		"insert": insert,
		"remove": remove,
		"sort":   sortTable,
		"maxn":   maxIndex,
		"getn":   func(c lua.Call) []lua.Value { return Return(float64(c.Table(1).Len())) },
	}.unsupported("foreach foreachi").Table()
}

func concat(c lua.Call) []lua.Value {
	t := c.Table(1)
	var parts []string
	first, last := c.IntOr(3, 1), c.IntOr(4, t.Len())
	for i := first; i <= last; i++ {
		text, ok := lua.ToText(t.At(i))
		if !ok {
			c.Fail("invalid value (%s) at index %d in table for 'concat'", lua.TypeName(t.At(i)), i)
		}
		parts = append(parts, text)
	}
	return Return(strings.Join(parts, c.TextOr(2, "")))
}

func insert(c lua.Call) []lua.Value {
	t := c.Writable(c.Table(1))
	switch len(c.Args) {
	case 2:
		t.SetAt(t.Len()+1, c.Arg(2))
	case 3:
		at := c.Int(2)
		t.ShiftUp(at, t.Len())
		t.SetAt(at, c.Arg(3))
	default:
		c.Fail("wrong number of arguments to 'insert'")
	}
	return nil
}

func remove(c lua.Call) []lua.Value {
	t := c.Writable(c.Table(1))
	last := t.Len()
	at := c.IntOr(2, last)
	if at < 1 || at > last {
		return nil
	}

	removed := t.At(at)
	t.ShiftDown(at+1, last)
	t.SetAt(last, nil)
	return Return(removed)
}

// maxIndex implements table.maxn, which returns the highest positive numeric key, or 0.
func maxIndex(c lua.Call) []lua.Value {
	highest := 0.0
	for key := range c.Table(1).All() {
		n, _ := key.(float64) // a key of any other type yields 0
		highest = max(highest, n)
	}
	return Return(highest)
}

func sortTable(c lua.Call) []lua.Value {
	s := sorter{call: c, Table: c.Writable(c.Table(1)), less: c.Less}
	if c.Arg(2) != nil {
		f := c.Function(2)
		s.less = func(a, b lua.Value) bool { return lua.IsTrue(lua.At(c.Call(f, a, b), 0)) }
	}

	s.sort(1, s.Len())
	return nil
}

// sorter is Sedgewick's quicksort with the median of three. Another algorithm would order equal elements differently
// from Redis.
type sorter struct {
	*lua.Table
	call lua.Call
	less func(a, b lua.Value) bool
}

func (s sorter) swap(i, j int) {
	a, b := s.At(i), s.At(j)
	s.SetAt(i, b)
	s.SetAt(j, a)
}

// swapIfUnordered swaps two elements if the second is less, and reports whether it did.
func (s sorter) swapIfUnordered(i, j int) bool {
	isLess := s.less(s.At(j), s.At(i))
	if isLess {
		s.swap(i, j)
	}
	return isLess
}

// orderThree sorts the first, the middle and the last element of a range among themselves.
func (s sorter) orderThree(low, middle, high int) {
	s.swapIfUnordered(low, high)
	if middle == low { // a range of two elements has no middle
		return
	}
	if hasSwapped := s.swapIfUnordered(low, middle); !hasSwapped {
		s.swapIfUnordered(middle, high)
	}
}

func (s sorter) sort(low, high int) {
	for low < high {
		middle := (low + high) / 2
		s.orderThree(low, middle, high)
		if high-low <= 2 { // up to three elements are now sorted
			return
		}

		// Partition around their median. Recurse into the smaller part, and continue with the larger one.
		s.swap(middle, high-1)
		if pivot := s.partition(low, high); pivot-low < high-pivot {
			s.sort(low, pivot-1)
			low = pivot + 1
		} else {
			s.sort(pivot+1, high)
			high = pivot - 1
		}
	}
}

// partition moves the pivot from high-1 to its final index, which it returns.
func (s sorter) partition(low, high int) int {
	pivot := s.At(high - 1)
	for i, j := low+1, high-2; ; i, j = i+1, j-1 {
		for ; s.less(s.At(i), pivot); i++ {
			s.require(i <= high)
		}
		for ; s.less(pivot, s.At(j)); j-- {
			s.require(j >= low)
		}

		if j < i {
			s.swap(high-1, i)
			return i
		}
		s.swap(i, j)
	}
}

// require raises an error if a scan has left its range, which only an inconsistent comparison function can cause.
func (s sorter) require(isInRange bool) {
	if !isInRange {
		s.call.Fail("invalid order function for sorting")
	}
}
