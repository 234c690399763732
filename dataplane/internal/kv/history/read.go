package history

import (
	"sort"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// decodeCost is the cost of decoding one write of a transaction. The unit of all costs is a look at the key of a
// plain write.
const decodeCost = 8

// blocksPerLock is how many blocks a read takes at a time. It examines them without the lock, which writes need.
const blocksPerLock = 16

// A Query selects entries of a history.
type Query struct {
	// Wants reports whether a key is of interest. Entries that change no such key are skipped. If Wants is nil, the
	// query selects all entries.
	Wants func(key []byte) bool
	// MaxBytes is roughly the size of the selected entries, although the first one may be larger. If it is 0, the read
	// stops before the first entry that it would select.
	MaxBytes int
	// MaxCost ends the read once the skipped entries have cost this much.
	MaxCost int
}

// A Selection is the result of a Query. It covers len(Entries) + Skipped consecutive entries.
type Selection struct {
	Entries []*entry.Entry
	Skipped uint64
	Cost    int // the work that the skipped entries took

	bytes int
}

// After returns the applied entries that follow a sequence, up to about maxBytes. It fails as Select does.
func (h *History) After(sequence uint64, maxBytes int) ([]*entry.Entry, bool) {
	s, ok := h.Select(sequence, Query{MaxBytes: maxBytes})
	return s.Entries, ok
}

// Select reads the applied entries that follow a sequence. The result is false if the first of them was already
// dropped, or if the replica has not applied that sequence yet.
func (h *History) Select(sequence uint64, q Query) (s Selection, ok bool) {
	last := h.Last()
	var buffer [blocksPerLock]block
	for next := sequence + 1; next <= last; {
		n := h.copyBlocks(buffer[:], next)
		if n == 0 {
			return s, next > sequence+1
		}

		for i := range n {
			for b := &buffer[i]; next < b.end() && next <= last; next++ {
				hasRoom, err := s.take(b, next, &q)
				if err != nil {
					return Selection{}, false // a bit has changed in memory
				}
				if !hasRoom {
					return s, true
				}
			}
		}
	}
	return s, sequence <= last
}

// copyBlocks fills out with the block that contains a sequence and those after it, and returns their number.
func (h *History) copyBlocks(out []block, sequence uint64) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if sequence < h.first {
		return 0
	}
	i := sort.Search(len(h.blocks), func(i int) bool { return h.blocks[i].end() > sequence })
	return copy(out, h.blocks[i:])
}

// take selects or skips one entry of a block, and reports whether the read may continue.
func (s *Selection) take(b *block, sequence uint64, q *Query) (hasRoom bool, err error) {
	encoded := b.get(sequence)
	if q.Wants != nil {
		if key, ok := entry.PeekKey(encoded); ok && !q.Wants(key) {
			return s.skip(1, q), nil
		}
	}

	e, size, err := b.decode(encoded)
	if err != nil {
		return false, err
	}
	if !q.selects(e) {
		return s.skip(decodeCost*(1+e.ItemCount()), q), nil
	}

	s.bytes += size
	if q.MaxBytes == 0 || (s.bytes > q.MaxBytes && len(s.Entries) > 0) {
		return false, nil
	}
	s.Entries = append(s.Entries, e)
	return true, nil
}

func (s *Selection) skip(cost int, q *Query) (hasRoom bool) {
	s.Skipped++
	s.Cost += cost
	return s.Cost < q.MaxCost
}

func (q *Query) selects(e *entry.Entry) bool {
	if q.Wants == nil {
		return true
	}
	for i := range e.WriteCount() {
		if q.Wants(e.Write(i).Key) {
			return true
		}
	}
	return false
}

// decode turns a result of get into an entry, and returns the entry's size in bytes.
func (b *block) decode(encoded []byte) (_ *entry.Entry, size int, _ error) {
	if b.large != nil {
		return b.large, b.large.Size(), nil
	}
	e, _, err := entry.DecodeEntry(encoded)
	return &e, len(encoded), err
}
