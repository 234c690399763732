package listing

import "github.com/holdfast-io/holdfast/partition/database"

// MaxPageBytes is roughly the size of the largest page of the cluster.
const MaxPageBytes = 4 << 20

// Combine merges the pages of several nodes, which must cover disjoint partitions. An item whose value was omitted is
// returned on a page of its own.
func Combine(q *Query, pages []Page) Page {
	if len(pages) == 1 && !pages[0].startsWithOmittedValue() {
		return pages[0]
	}

	combined := combineItems(q, pages)
	for i := range pages {
		p := &pages[i]
		combined.Offsets = append(combined.Offsets, p.Offsets...)
		combined.Overdue = append(combined.Overdue, p.Overdue...)
		combined.Changes.Add(q, p.Changes)
		combined.Count += p.Count
		addSizes(&combined.Databases, p.Databases)
		addSizes(&combined.Expiring, p.Expiring)
	}
	return combined
}

func addSizes(sum **database.Sizes, sizes *database.Sizes) {
	if sizes == nil {
		return
	}
	if *sum == nil {
		*sum = new(database.Sizes)
	}
	(*sum).Add(sizes)
}

// combineItems returns a page with the first items of the pages, and nothing else.
func combineItems(q *Query, pages []Page) Page {
	bound := completeUpTo(q, pages)
	b := builder{limit: q.Limit, maxBytes: MaxPageBytes}
	next := make([]int, len(pages))
	for {
		first := firstNext(q, pages, next)
		if first < 0 { // all pages are exhausted
			return Page{Items: b.items, More: bound != nil}
		}
		item := pages[first].Items[next[first]]
		next[first]++
		if item.IsPrefix && b.endsWithPrefix(item.Name) {
			continue // another node has listed the same common prefix
		}

		isBeyondBound := bound != nil && q.compare(item.Name, bound) > 0
		needsOwnPage := item.IsOmitted && len(b.items) > 0
		if isBeyondBound || needsOwnPage {
			break
		}
		if !b.tryAdd(item) {
			break
		}
		if item.IsOmitted { // nothing may follow it on its page
			break
		}
	}
	return Page{Items: b.items, More: true}
}

// completeUpTo returns the name up to which the pages are known to be complete, because a truncated page reveals
// nothing about the keys after its last one. It returns nil if no page is truncated.
func completeUpTo(q *Query, pages []Page) (bound []byte) {
	for _, p := range pages {
		if !p.More || len(p.Items) == 0 {
			continue
		}
		if last := p.Items[len(p.Items)-1].Name; bound == nil || q.compare(last, bound) < 0 {
			bound = last
		}
	}
	return bound
}

// firstNext returns the index of the page whose next item sorts first, or -1 if all pages are exhausted. next[i] is
// the index of the next item in pages[i].
func firstNext(q *Query, pages []Page, next []int) int {
	first := -1
	var firstName []byte
	for i := range pages {
		if next[i] >= len(pages[i].Items) {
			continue
		}
		if name := pages[i].Items[next[i]].Name; first < 0 || q.compare(name, firstName) < 0 {
			first = i
			firstName = name
		}
	}
	return first
}
