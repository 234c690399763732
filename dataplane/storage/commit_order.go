package storage

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// largeAppendBytes is the size of an append's values, in bytes, from which small appends may
// overtake it.
const largeAppendBytes = 1 << 20

// valueBytes returns the size of the records' values.
func valueBytes(records []entry.Record) (n int) {
	for i := range records {
		if e := records[i].Entry; e != nil {
			n += len(e.Value)
		}
	}
	return n
}

// nextCommit splits the queue into what is written now and what is deferred. Without it a small
// write would wait for all earlier large values, of any partition.
//
//   - All small appends are written now, and after them large ones, up to groupCommitBytes
//     together.
//   - Appends of one partition keep their order.
//   - Nothing overtakes an append that belongs to no partition, and such an append overtakes
//     nothing.
func nextCommit(queue []appendRequest) (next, deferred []appendRequest) {
	first := slices.IndexFunc(queue, func(r appendRequest) bool { return r.large })
	if first < 0 {
		return queue, nil
	}
	next = slices.Clone(queue[:first])
	var large []appendRequest
	largePartitions, deferredPartitions := map[partition.ID]bool{}, map[partition.ID]bool{}
	bytes := 0
	for i := first; i < len(queue); i++ {
		r := &queue[i]
		ids := r.partitions()
		if len(ids) == 0 {
			deferred = append(deferred, queue[i:]...)
			break
		}
		conflicts := func(of map[partition.ID]bool) bool {
			return slices.ContainsFunc(ids, func(id partition.ID) bool { return of[id] })
		}
		switch {
		case !r.large && !conflicts(largePartitions) && !conflicts(deferredPartitions):
			next = append(next, *r)
		case r.large && !conflicts(deferredPartitions) && (bytes == 0 || bytes+r.valueBytes <= groupCommitBytes):
			large = append(large, *r)
			bytes += r.valueBytes
			addAll(largePartitions, ids)
		default:
			deferred = append(deferred, *r)
			addAll(deferredPartitions, ids)
		}
	}
	return append(next, large...), deferred
}

func addAll(set map[partition.ID]bool, ids []partition.ID) {
	for _, id := range ids {
		set[id] = true
	}
}

// partitions returns the partitions of a request; none if it concerns the whole log.
func (r *appendRequest) partitions() (ids []partition.ID) {
	switch {
	case r.rewrite != nil || r.newInterval:
	case r.internal != nil && r.internal.kind.hasPartition():
		return []partition.ID{r.internal.partition}
	}
	for i := range r.records {
		ids = append(ids, r.records[i].Partition)
	}
	return ids
}

// oldestAppend returns when the oldest request of nextCommit's results was queued. Three runs are
// in order of time: the small requests of next, its large ones, and the deferred ones.
func oldestAppend(next, deferred []appendRequest) time.Time {
	at := next[0].queuedAt
	if i := slices.IndexFunc(next, func(r appendRequest) bool { return r.large }); i >= 0 && next[i].queuedAt.Before(at) {
		at = next[i].queuedAt
	}
	if len(deferred) > 0 && deferred[0].queuedAt.Before(at) {
		at = deferred[0].queuedAt
	}
	return at
}
