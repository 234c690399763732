package partitionfile

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"iter"
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
)

// SalvagedState is what one transaction has left in a file that may be damaged. A stale page has valid
// checksums, so only HasSum proves that items belong to the state.
type SalvagedState struct {
	Meta     Meta
	HasMeta  bool
	IsNewest bool // the meta pages prove that the file had no later state

	pages   pageReader // each walk uses a copy, with buffers of its own
	buckets map[string]bucketRoot
}

// SalvagedItem is a key whose version has a valid checksum.
type SalvagedItem struct {
	Key        string
	Version    entry.Version
	Value      []byte
	HasValue   bool   // the value's checksum is valid too
	Sum        uint64 // what the item adds to the sum of its bucket
	FollowsGap bool   // damage may hide keys between the previous item and this one
}

// ItemOf returns the item that a flush writes for a Put.
func ItemOf(e *entry.Entry) SalvagedItem {
	stored := appendValue(nil, e.Key, e.Version(), e.Value)
	return SalvagedItem{
		Key:      e.KeyString(),
		Version:  e.Version(),
		Value:    e.Value,
		HasValue: true,
		Sum:      itemSum(dataKind, e.Key, stored),
	}
}

// Salvage returns the newest state of a file, without bbolt. If that state has lost its meta record, the result may
// contain an earlier state as its second element. Damage is not an error, but an unsupported format is.
func Salvage(file io.ReaderAt, size int64) ([]*SalvagedState, error) {
	pageSize := detectPageSize(file, size)
	pages := pageReader{file: file, pageSize: pageSize, pageCount: uint64(size) / uint64(pageSize)}

	scratch := pages // read through a copy, so that later copies of pages share no buffers
	var states []*SalvagedState
	if newest, isProven := scratch.provenNewestMeta(); isProven {
		s, err := readState(pages, newest.root)
		if err != nil {
			return nil, err
		}
		s.IsNewest = true
		s.pages.freelist, _ = scratch.readFreelist(newest.freelist) // the freelist only helps to avoid stale pages
		states = append(states, s)
		if s.HasMeta {
			return states, nil
		}
	}

	// Either a meta page is invalid, or the newest state has no meta record, so search the whole file.
	found, err := searchState(pages)
	if err != nil {
		return nil, err
	}
	if found.HasMeta || len(states) == 0 {
		states = append(states, found)
	}
	return states, nil
}

// provenNewestMeta reads the meta page of the last transaction. An invalid meta page may have been the newer one, so
// only two valid ones prove which is the newest.
func (r *pageReader) provenNewestMeta() (newest boltMeta, isProven bool) {
	newest, isValid, _ := r.readMetaPage(0) // an unreadable page is not valid
	other, isOtherValid, _ := r.readMetaPage(1)
	if other.txID > newest.txID {
		newest = other
	}
	return newest, isValid && isOtherValid
}

// searchState tries each page as the list of buckets, and returns the newest state. If no page leads to a meta record,
// the result's HasMeta is false.
func searchState(pages pageReader) (*SalvagedState, error) {
	best := &SalvagedState{pages: pages}
	for id := range pages.pageCount {
		s, err := readState(pages, id)
		if err != nil {
			return nil, err
		}
		// Prefer more buckets, because a page may contain only part of the list.
		order := cmp.Or(
			cmp.Compare(s.Meta.Applied.Sequence, best.Meta.Applied.Sequence),
			cmp.Compare(len(s.buckets), len(best.buckets)))
		if s.HasMeta && order >= 0 {
			best = s
		}
	}
	return best, nil
}

// readState returns the state whose list of buckets is in the page with the ID root. If the page is damaged or is no
// such list, the state's HasMeta is false. The only error is an unsupported format.
func readState(pages pageReader, root uint64) (*SalvagedState, error) {
	buckets, _ := pages.readBuckets(root) // the map is empty after an error
	s := &SalvagedState{
		pages:   pageReader{file: pages.file, pageSize: pages.pageSize, pageCount: pages.pageCount},
		buckets: buckets,
	}

	walk := treeWalk{pages: &pages, item: func(_, stored []byte) error {
		m, err := decodeMeta(stored)
		if err != nil {
			return err
		}
		s.Meta = m
		s.HasMeta = true
		return nil
	}}
	if err := walk.visitBucket(buckets[string(metaBucket)]); errors.Is(err, disk.ErrUnsupportedFormat) {
		return s, err
	}
	return s, nil
}

// HasSum reports whether items whose sums add up to sum are exactly those of the state.
func (s *SalvagedState) HasSum(sum uint64) bool { return s.HasMeta && sum == s.Meta.sums[dataKind] }

// Transactions returns the locks and commit records that precede any damage, and whether the bucket's sum proves that
// none is missing.
func (s *SalvagedState) Transactions() (u entry.Unfinished, areAll bool) {
	var r twoPhaseReader
	pages := s.pages
	walk := treeWalk{pages: &pages, until: math.MaxInt64, item: r.add}
	_ = walk.visitBucket(s.buckets[string(twoPhaseBucket)]) // if an error hides items, the sum does not match
	return r.unfinished, s.HasMeta && r.sum == s.Meta.sums[twoPhaseKind]
}

// Items returns the items in key order. An item without a key follows the last one, and tells whether the
// end is damaged. A value is valid until the next item.
func (s *SalvagedState) Items() iter.Seq[SalvagedItem] {
	return func(yield func(SalvagedItem) bool) {
		w := salvageWalk{pages: s.pages, yield: yield, visited: make([]bool, s.pages.pageCount)}
		w.visitBucket(s.buckets[string(dataBucket)])
		if !w.hasStopped {
			yield(SalvagedItem{FollowsGap: w.isInGap})
		}
	}
}

// salvageWalk visits the data bucket. Unlike treeWalk, it continues after damage.
type salvageWalk struct {
	pages      pageReader
	yield      func(SalvagedItem) bool
	visited    []bool    // by page ID
	leaves     []element // first key and page ID of all leaves with values; nil until a page is damaged
	last       string    // the key of the last item
	isInGap    bool      // damage may have hidden keys since the last item
	hasStopped bool      // yield has returned false
}

// visitBucket yields all readable items of the data bucket.
func (w *salvageWalk) visitBucket(b bucketRoot) {
	if b.pageID == inlineRoot {
		inline := treeWalk{pages: &w.pages, item: func(key, stored []byte) error {
			w.visitItem(key, stored)
			return nil
		}}
		if err := inline.visitBucket(b); err == nil {
			return
		}
		// The bucket is damaged or lost. visitTree cannot read this root either, and searches all leaves instead.
	}
	w.visitTree(b.pageID, 0 /* level */, nil /* low */, nil /* high */)
}

// read returns the elements of a page; none if the page is damaged.
func (w *salvageWalk) read(id uint64, level int) (all []element, isLeaf bool) {
	p, err := w.pages.readPage(id, level)
	if err != nil {
		return nil, false
	}
	all, _ = p.elements(w.pages.pageSize) // there are none after an error
	return all, p.flags == leafPage
}

// visitTree visits a page whose keys must be in [low, high); high nil means no upper bound.
func (w *salvageWalk) visitTree(id uint64, level int, low, high []byte) {
	all, isLeaf := w.read(id, level)
	// Besides being damaged itself, the page may belong elsewhere if a damaged branch has led to it.
	if len(all) == 0 || w.visited[id] || !w.isNext(all[0].key, low, high) {
		w.visitOrphans(level, low, high)
		return
	}

	w.visited[id] = true
	for i, e := range all {
		switch {
		case w.hasStopped:
			return
		case isLeaf:
			w.visitItem(e.key, e.value)
		case i+1 < len(all):
			w.visitTree(e.child, level+1, e.key, all[i+1].key)
		default:
			w.visitTree(e.child, level+1, e.key, high)
		}
	}
}

// isNext reports whether a page with this first key continues the walk. Because one of the bounds may be damaged, it
// suffices that the key either equals low, or lies between the last item and high.
func (w *salvageWalk) isNext(first, low, high []byte) bool {
	isBelowHigh := high == nil || bytes.Compare(first, high) < 0
	return bytes.Equal(first, low) || (string(first) > w.last && isBelowHigh)
}

// compareLeaves orders the elements of salvageWalk.leaves.
func compareLeaves(a, b element) int {
	return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(a.child, b.child))
}

// indexLeaves fills leaves by reading every page of the file into the buffer of the given level.
func (w *salvageWalk) indexLeaves(level int) {
	isValue := func(e element) bool { return checkItem(dataKind, e.key, e.value) == nil }
	w.leaves = []element{} // not nil, so that a file without leaves is searched only once
	for id := range w.pages.pageCount {
		all, _ := w.read(id, level)
		if i := slices.IndexFunc(all, isValue); i >= 0 {
			w.leaves = append(w.leaves, element{key: bytes.Clone(all[i].key), child: id})
		}
	}
	slices.SortFunc(w.leaves, compareLeaves)
}

// visitOrphans visits the leaves that a damaged page may have led to.
func (w *salvageWalk) visitOrphans(level int, low, high []byte) {
	if w.leaves == nil {
		w.indexLeaves(level)
	}

	w.isInGap = true
	first, _ := slices.BinarySearchFunc(w.leaves, element{key: low}, compareLeaves)
	for _, leaf := range w.leaves[first:] {
		if high != nil && bytes.Compare(leaf.key, high) >= 0 {
			return
		}
		all, _ := w.read(leaf.child, level)
		for _, e := range all {
			w.visitItem(e.key, e.value)
		}
		w.isInGap = true // without their parent, nothing proves that two leaves are adjacent
	}
}

// visitItem yields an item. If its header is damaged or its key is out of order, visitItem records a gap instead.
func (w *salvageWalk) visitItem(key, stored []byte) {
	version, err := decodeVersion(key, stored)
	if err != nil || string(key) <= w.last || w.hasStopped {
		w.isInGap = true
		return
	}

	value, _, err := decodeValue(key, stored)
	w.last = string(key)
	w.hasStopped = !w.yield(SalvagedItem{
		Key:        w.last,
		Version:    version,
		Value:      value,
		HasValue:   err == nil,
		Sum:        itemSum(dataKind, key, stored),
		FollowsGap: w.isInGap,
	})
	w.isInGap = false
}
