package listing

import (
	"bytes"
	"container/heap"
	"slices"

	"github.com/holdfast-io/holdfast/partition/database"
)

// Source has the keys of one partition in order. No other source has any of them.
type Source interface {
	// Seek moves to the first key that is not less than the given one.
	Seek(key []byte) error
	// Next moves to the next key.
	Next() error
	// Key returns the current key, or nil at the end. It is valid until the next Seek or Next.
	Key() []byte
	// Item returns the current key, with its value if that has at most maxSize bytes.
	Item(maxSize int) (Item, error)
}

// noValue is the maxSize that no value fits.
const noValue = -1

// SourceError is an error of a source. The others may still be of use.
type SourceError struct {
	Source Source
	Err    error
}

// Error implements error.
func (e *SourceError) Error() string { return e.Err.Error() }

// Unwrap returns the source's error.
func (e *SourceError) Unwrap() error { return e.Err }

// Merge returns a page of the sources' keys. Its errors are SourceErrors.
func Merge(q *Query, sources []Source) (Page, error) {
	start, ok := q.start()
	if !ok {
		return Page{}, nil
	}
	m := merger{query: q}
	for _, s := range sources {
		if err := s.Seek(start); err != nil {
			return Page{}, &SourceError{s, err}
		}
		if m.isWanted(s) {
			m.sources = append(m.sources, s)
		}
	}
	heap.Init(&m)
	b := builder{limit: q.Limit, maxBytes: q.MaxBytes}
	for len(m.sources) > 0 {
		s := m.sources[0]
		more, err := m.take(s, &b)
		if err != nil {
			return Page{}, &SourceError{s, err}
		}
		if !more {
			return Page{Items: b.items, More: true}, nil
		}
		if m.isWanted(s) {
			heap.Fix(&m, 0)
		} else {
			heap.Pop(&m)
		}
	}
	return Page{Items: b.items}, nil
}

// merger is a heap of sources by their current keys.
type merger struct {
	query   *Query
	sources []Source
}

func (m *merger) Len() int { return len(m.sources) }
func (m *merger) Less(i, j int) bool {
	return bytes.Compare(m.sources[i].Key(), m.sources[j].Key()) < 0
}
func (m *merger) Swap(i, j int) { m.sources[i], m.sources[j] = m.sources[j], m.sources[i] }
func (m *merger) Push(s any)    { m.sources = append(m.sources, s.(Source)) }

// Pop implements heap.Interface.
func (m *merger) Pop() any {
	last := len(m.sources) - 1
	s := m.sources[last]
	m.sources = m.sources[:last]
	return s
}

// isWanted reports whether a source's current key has the query's prefix.
func (m *merger) isWanted(s Source) bool {
	k := s.Key()
	return k != nil && bytes.HasPrefix(k, m.query.Prefix) && (!m.query.IsKey || len(k) == len(m.query.Prefix))
}

// take adds the current key of a source to the page, and moves the source. more is false if the page
// is full.
func (m *merger) take(s Source, b *builder) (more bool, err error) {
	if m.query.ByDatabase && database.IsReserved(s.Key()) && !database.IsReserved(m.query.Prefix) {
		return true, s.Seek([]byte(database.ReservedEnd))
	}
	if group := m.query.groupOf(s.Key()); group != nil {
		i := Item{Name: bytes.Clone(group), IsPrefix: true}
		if !b.isLast(i.Name) && !b.add(i) {
			return false, nil
		}
		next, ok := afterPrefix(i.Name)
		if !ok {
			next = bytes.Repeat([]byte{0xff}, maxKey+1) // no key is greater
		}
		return true, s.Seek(next)
	}
	if b.isFull() {
		return false, nil
	}

	room := noValue
	if m.query.Values {
		room = b.maxBytes - b.bytes
	}
	i, err := s.Item(room)
	if err != nil {
		return false, err
	}
	i.IsOmitted = m.query.Values && i.Size > room
	if (i.IsOmitted && len(b.items) > 0) || !b.add(i) {
		return false, nil
	}
	return true, s.Next()
}

// maxKey is the length of the longest key, in bytes.
const maxKey = 1024

// builder collects the items of a page.
type builder struct {
	limit, maxBytes int
	items           []Item
	bytes           int
}

func (b *builder) isFull() bool { return len(b.items) >= b.limit }

func (b *builder) isLast(name []byte) bool {
	n := len(b.items)
	return n > 0 && b.items[n-1].IsPrefix && bytes.Equal(b.items[n-1].Name, name)
}

// add adds an item, and reports whether the page has room for it. It omits the value of a first item
// that is too large.
func (b *builder) add(i Item) bool {
	switch {
	case b.isFull():
		return false
	case b.bytes+i.bytes() <= b.maxBytes:
	case len(b.items) > 0:
		return false
	default:
		i.Value = nil
		i.IsOmitted = true
	}
	if n := len(b.items); n == cap(b.items) { // append would copy a large page more often
		b.items = slices.Grow(b.items, min(max(64, 3*n), b.limit-n))
	}
	b.items = append(b.items, i)
	b.bytes += i.bytes()
	return true
}

// MaxPageBytes is roughly the size of the largest page of the cluster.
const MaxPageBytes = 4 << 20

// Combine returns the page that the pages of all nodes make together. Each partition is in one of
// them. An item whose value was omitted gets its own page.
func Combine(q *Query, pages []Page) Page {
	if len(pages) == 1 && (len(pages[0].Items) == 0 || !pages[0].Items[0].IsOmitted) {
		return pages[0]
	}
	// A truncated page says nothing about the keys after its last one.
	var bound []byte
	for _, p := range pages {
		if n := len(p.Items); p.More && n > 0 && (bound == nil || bytes.Compare(p.Items[n-1].Name, bound) < 0) {
			bound = p.Items[n-1].Name
		}
	}
	var offsets []PartitionOffset
	for _, p := range pages {
		offsets = append(offsets, p.Offsets...)
	}
	b := builder{limit: q.Limit, maxBytes: MaxPageBytes}
	next := make([]int, len(pages))
	for {
		first := -1
		for i, p := range pages {
			if next[i] < len(p.Items) && (first < 0 || bytes.Compare(p.Items[next[i]].Name, pages[first].Items[next[first]].Name) < 0) {
				first = i
			}
		}
		if first < 0 {
			return Page{Items: b.items, More: bound != nil, Offsets: offsets}
		}
		i := pages[first].Items[next[first]]
		next[first]++
		if i.IsPrefix && b.isLast(i.Name) {
			continue
		}
		if (bound != nil && bytes.Compare(i.Name, bound) > 0) || (i.IsOmitted && len(b.items) > 0) || !b.add(i) || i.IsOmitted {
			return Page{Items: b.items, More: true, Offsets: offsets}
		}
	}
}
