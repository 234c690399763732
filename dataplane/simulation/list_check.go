package simulation

import (
	"bytes"
	"slices"
	"sort"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// listResult is what a client has seen of one list. Its checks use no code of package listing.
type listResult struct {
	w          *world
	query      listing.Query // the query of the first page
	partitions []partition.ID

	startMoment uint64
	clocks      map[partition.ID]primaryClock // the clocks of the serving primaries when the list began

	items     []listing.Item
	more      bool
	firstPage []listing.Item
}

type primaryClock struct {
	epoch  partition.Epoch
	logged entry.LoggedTime
}

func (w *world) newListResult(q listing.Query, partitions []partition.ID) *listResult {
	r := &listResult{w: w, query: q, partitions: partitions, startMoment: w.reference.moment()}
	r.clocks = map[partition.ID]primaryClock{}
	for _, n := range w.nodes {
		for _, id := range partitions {
			if n.up && n.process.views[id].MayRead(n.process.now()) {
				view := n.process.views[id]
				r.clocks[id] = primaryClock{epoch: view.Epoch, logged: view.LoggedAt(n.process.now())}
			}
		}
	}
	return r
}

func (r *listResult) add(page *listing.Page) {
	if len(r.items) == 0 {
		r.firstPage = page.Items
	}
	r.items = append(r.items, page.Items...)
	r.more = page.More
}

// check checks the pages so far against the reference store.
func (r *listResult) check() {
	w := r.w
	if w.reference.isVoid || w.hasFailed() {
		return
	}

	for i := 1; i < len(r.items); i++ {
		if !r.isInOrder(r.items[i-1].Name, r.items[i].Name) {
			w.fail(violation.WrongResult, "a list has %s after %s", r.items[i].Name, r.items[i-1].Name)
		}
	}
	if !r.query.IsSnapshot {
		r.checkPartitions()
		return
	}

	for moment := r.startMoment; moment <= w.reference.moment(); moment++ {
		if r.fits(moment) {
			r.checkUnexpired(moment)
			return
		}
	}
	w.fail(violation.TornList, "the list %+v of %v returns %+v, which the reference store has not had since the call",
		r.query, r.partitions, r.items)
}

func (r *listResult) isInOrder(a, b []byte) bool {
	if r.query.Reverse {
		a, b = b, a
	}
	return bytes.Compare(a, b) < 0
}

// nameOf returns the name of the item that stands for a key, or false if the pages do not cover the key.
func (r *listResult) nameOf(k *key) (name []byte, isCovered bool) {
	q := &r.query
	group := func(key []byte) []byte {
		if i := bytes.Index(key, q.Delimiter); len(q.Delimiter) > 0 && i >= 0 {
			return key[:i+len(q.Delimiter)]
		}
		return key
	}

	name = group(k.name)
	isAfter := q.After == nil || bytes.Compare(name, group(q.After)) > 0
	isBefore := q.Before == nil || bytes.Compare(k.name, q.Before) < 0
	isBeyondPages := r.more && r.isInOrder(r.items[len(r.items)-1].Name, name)
	return name, slices.Contains(r.partitions, k.partition) && isAfter && isBefore && !isBeyondPages
}

func (r *listResult) item(name []byte) *listing.Item {
	if i := slices.IndexFunc(r.items, func(item listing.Item) bool { return bytes.Equal(item.Name, name) }); i >= 0 {
		return &r.items[i]
	}
	return nil
}

// fits reports whether the items equal the reference store at a moment.
func (r *listResult) fits(moment uint64) bool {
	store := r.w.reference.at(moment)
	explained := map[*listing.Item]bool{}
	for i := range r.w.keys {
		k := &r.w.keys[i]
		name, isCovered := r.nameOf(k)
		v := store(k.name)
		if !isCovered || !v.present {
			continue
		}

		item := r.item(name)
		switch {
		case item == nil:
			if !r.hasExpiredForGood(k, v, moment) {
				return false
			}
		case item.IsPrefix || r.query.NamesOnly || item.ETag.Sequence == v.sequence:
			explained[item] = true
		}
	}
	return len(explained) == len(r.items)
}

// hasExpiredForGood reports whether no operation that takes effect after a moment can find a value (rule S5).
func (r *listResult) hasExpiredForGood(k *key, v keyVersion, moment uint64) bool {
	t := r.w.truth[k.partition]
	log := t.log[:sort.Search(len(t.log), func(i int) bool { return t.commitNumbers[i] > moment })]
	if v.sequence > uint64(len(log)) {
		return false // the write still waits for its Finish
	}

	expires := t.expiryOf(k, v.sequence)
	if !r.query.OmitsExpired || expires == entry.Never || expires > log[len(log)-1].LoggedAt {
		return false
	}
	for _, e := range t.stateAfter(log).unfinished.Locks() {
		if slices.ContainsFunc(e.Lock().Keys, k.hasName) {
			return false
		}
	}
	r.w.coverage[expiredValuesOmitted]++
	return true
}

// expiryOf returns when the value that a committed entry has written to a key expires.
func (t *groundTruth) expiryOf(k *key, sequence uint64) entry.LoggedTime {
	versions := t.key(k.name).versionsUpTo(sequence)
	return versions[len(versions)-1].write.Expires
}

// checkUnexpired checks that the first page has no value whose TTL had ended before the call. A change of the primary
// may set the logged time back, so it ends this check for its partition.
func (r *listResult) checkUnexpired(moment uint64) {
	w := r.w
	for _, item := range r.firstPage {
		if item.IsPrefix || r.query.NamesOnly {
			continue
		}
		k := w.keyNamed(item.Name)
		clock, isKnown := r.clocks[k.partition]
		c, isPlaced := w.raft.machine.Map().Partition(k.partition)
		if !isKnown || !isPlaced || c.Epoch != clock.epoch {
			continue
		}

		expires := w.truth[k.partition].expiryOf(k, item.ETag.Sequence)
		if expires != entry.Never && expires <= clock.logged {
			w.fail(violation.Expiry, "a list at moment %d has %s, which expired in logged time %d, before the call at %d",
				moment, k.name, expires, clock.logged)
		}
	}
}

// checkPartitions checks a list that is no snapshot. Each partition must be as it was at some moment since the call.
func (r *listResult) checkPartitions() {
	for _, id := range r.partitions {
		t := r.w.truth[id]
		first := sort.Search(len(t.log), func(i int) bool { return t.commitNumbers[i] > r.startMoment })
		fits := false
		for applied := first; applied <= len(t.log) && !fits; applied++ {
			fits = r.fitsPartition(t, uint64(applied))
		}
		if !fits {
			r.w.fail(violation.StaleRead, "the list %+v returns %+v, which %s has not had since the call", r.query, r.items, id)
		}
	}
}

// fitsPartition reports whether the keys of a partition are listed as they were after an entry.
func (r *listResult) fitsPartition(t *groundTruth, applied uint64) bool {
	for i := range r.w.keys {
		k := &r.w.keys[i]
		name, isCovered := r.nameOf(k)
		if !isCovered || k.partition != t.id {
			continue
		}

		var v keyVersion
		if versions := t.key(k.name).versionsUpTo(applied); len(versions) > 0 {
			v = versions[len(versions)-1]
		}
		switch item := r.item(name); {
		case item == nil:
			if v.present && !r.hasExpiredForGood(k, v, t.commitNumbers[applied-1]) {
				return false
			}
		case !item.IsPrefix && (!v.present || v.sequence != item.ETag.Sequence):
			return false
		}
	}
	return true
}
