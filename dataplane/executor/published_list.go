package executor

import (
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/listing"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// List returns a linearizable page of the partitions that this node's replicas may serve now, and the
// other partitions. It takes the steps of Read for each partition. Instead of one key, all keys of a
// secondary must be clean when its scan begins.
func (p Published) List(q *listing.Query, partitions []partition.ID, now func() replica.Time) (page listing.Page, others []partition.ID) {
	// Scans that begin in another order can deadlock with flushes: see storage.Scan.
	partitions = slices.Compact(slices.Sorted(slices.Values(partitions)))
	for len(partitions) > 0 {
		sources := make([]listing.Source, 0, len(partitions))
		for _, id := range partitions {
			if s := p.scan(id, q.Stale); s != nil {
				sources = append(sources, s)
			} else {
				others = append(others, id)
			}
		}
		page, err := listing.Merge(q, sources)
		for _, s := range sources {
			s.(*replicaScan).Close()
		}
		var failed *listing.SourceError
		errors.As(err, &failed) // storage has reported the error
		valid := partitions[:0:0]
		isValid := p.validAfter(sources, now)
		for i, s := range sources {
			s := s.(*replicaScan)
			if failed != nil && failed.Source == s || !q.Stale && !isValid[i] {
				others = append(others, s.id)
			} else {
				valid = append(valid, s.id)
			}
		}
		if len(valid) == len(sources) {
			if q.Offsets {
				page.Offsets = offsetsOf(sources)
			}
			return page, others
		}
		partitions = valid // the page is made again, because it has keys of the other partitions
	}
	return listing.Page{}, others
}

// validAfter reports for each source whether its keys are a linearizable answer. It reads the clock
// only once, because each reading is a system call.
func (p Published) validAfter(sources []listing.Source, now func() replica.Time) []bool {
	after := make([]*publishedReplica, len(sources))
	for i, s := range sources {
		after[i] = p[s.(*replicaScan).id].Load()
	}
	t, valid := now(), make([]bool, len(sources))
	for i, s := range sources {
		valid[i] = s.(*replicaScan).published.validAfter(after[i], func() replica.Time { return t })
	}
	return valid
}

func offsetsOf(sources []listing.Source) []listing.PartitionOffset {
	offsets := make([]listing.PartitionOffset, len(sources))
	for i, s := range sources {
		s := s.(*replicaScan)
		offsets[i] = listing.PartitionOffset{Partition: s.id, Lineage: s.lineage, Sequence: s.Applied()}
	}
	return offsets
}

// scan begins a scan of a replica; nil if this node may not serve the partition.
func (p Published) scan(id partition.ID, stale bool) *replicaScan {
	if int(id) >= len(p) {
		return nil
	}
	at := p[id].Load()
	if at == nil || !stale && (at.view == nil || !at.view.Serving && (at.view.GrantUntil == replica.NoTime || !at.view.DirtyKeys.AllClean())) {
		return nil
	}
	s, err := at.state.Scan()
	if err != nil {
		return nil
	}
	out := &replicaScan{Scan: s, id: id, published: at, logged: at.state.LoggedNow()}
	if at.view != nil {
		out.lineage = at.view.Lineage
	}
	return out
}

// replicaScan is the scan of a replica as a source of a page.
type replicaScan struct {
	*storage.Scan
	id        partition.ID
	published *publishedReplica
	lineage   uint32
	logged    entry.LoggedTime // the logged time at the start of the scan
}

// Item implements listing.Source.
func (s *replicaScan) Item(withValue bool) (listing.Item, error) {
	i, err := s.Scan.Item(withValue)
	out := listing.Item{Name: i.Key, ETag: entry.ETag{Lineage: s.lineage, Sequence: i.Version.Sequence}, Format: i.Version.Format, Size: i.Size, Value: i.Value}
	if expires := i.Version.Expires; expires != entry.Never {
		out.HasTTL = true
		out.ExpiresIn = time.Duration(max(expires, s.logged)-s.logged) * time.Millisecond
	}
	return out, err
}
