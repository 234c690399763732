package storage

import (
	"container/heap"
	"errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
)

// Values with a TTL are indexed by their expiry: those in memtables by an expiryHeap, and those in the
// file by the file's own index. A sweep is one call of Partition.Expired, which reads both. It never waits for the
// disk, but asks the expiry loader, a goroutine of the engine, to read missing pages for a later sweep.

// maxPops is how many entries a sweep removes from one expiryHeap. It limits how long the sweep blocks the partition.
const maxPops = 1000

// expiryHeap holds a memtable's entries with a TTL, with the earliest expiry at the top. An entry that was replaced
// stays in the heap until it reaches the top.
type expiryHeap []*entry.Entry

func (h expiryHeap) Len() int           { return len(h) }
func (h expiryHeap) Less(i, j int) bool { return h[i].Expires < h[j].Expires }
func (h expiryHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }

// Push implements heap.Interface.
func (h *expiryHeap) Push(x any) { *h = append(*h, x.(*entry.Entry)) }

// Pop implements heap.Interface.
func (h *expiryHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return e
}

// earliest returns the earliest expiry, or Never if the heap is empty.
func (h expiryHeap) earliest() entry.LoggedTime {
	if len(h) == 0 {
		return partitionfile.Never
	}
	return h[0].Expires
}

// popExpired removes the entries that expire no later than until, and appends the keys of those that are still
// current. It stops at limit keys, or after maxPops entries, because a failover can leave many replaced entries.
func (h *expiryHeap) popExpired(
	keys [][]byte, until entry.LoggedTime, limit int, isCurrent func(*entry.Entry) bool,
) [][]byte {
	for range maxPops {
		isDue := len(*h) > 0 && (*h)[0].Expires <= until
		if !isDue || len(keys) >= limit {
			break
		}
		if e := heap.Pop(h).(*entry.Entry); isCurrent(e) {
			keys = append(keys, e.Key)
		}
	}
	return keys
}

// Expired returns up to limit keys whose values may have expired by a logged time. It returns
// each key once, and again only after a flush. The primary then appends deletes. Until the
// deletes are applied, Get returns the values. Expired is not safe for concurrent use with itself.
//
// Neither Expired nor a Lookup of its keys waits for the disk. A later call returns a cold key, after the expiry
// loader has read its pages.
func (p *Partition) Expired(until entry.LoggedTime, limit int) (keys [][]byte, err error) {
	p.mu.Lock()
	keys = p.popExpiredLocked(until, limit)
	f := p.file
	scan := p.fileExpiries
	flushes := p.flushCount
	p.mu.Unlock()

	isFileDue := f != nil && scan.Next != partitionfile.Never && scan.Next <= until
	if !isFileDue || len(keys) >= limit {
		return keys, nil
	}

	found, scan, err := f.Expired(CacheOnly, scan, until, limit-len(keys))
	switch {
	case p.wasCompacted(f, err):
		return keys, nil // the next call reads the new file
	case errors.Is(err, ErrCold): // found and scan are valid, and end before the first cold key
		p.requestLoad(expiryLoad{partition: p, until: until, maxKeys: max(expiryLoadKeys, limit)})
	case err != nil:
		return keys, p.reportError("look for expired values", err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	keys = p.appendUnreplacedLocked(keys, found)
	p.storeExpiryScanLocked(scan, flushes)
	return keys, nil
}

// popExpiredLocked takes up to limit expired keys from the heaps of both memtables. The caller holds mu.
func (p *Partition) popExpiredLocked(until entry.LoggedTime, limit int) (keys [][]byte) {
	keys = p.mutable.expiries.popExpired(keys, until, limit, func(e *entry.Entry) bool {
		return p.mutable.entries[string(e.Key)] == e
	})
	return p.immutable.expiries.popExpired(keys, until, limit, func(e *entry.Entry) bool {
		return p.mutable.entries[string(e.Key)] == nil && p.immutable.entries[string(e.Key)] == e
	})
}

// appendUnreplacedLocked appends those keys from the file that have no newer entry in a memtable. The caller holds mu.
func (p *Partition) appendUnreplacedLocked(keys, fromFile [][]byte) [][]byte {
	for _, k := range fromFile {
		if p.mutable.entries[string(k)] == nil && p.immutable.entries[string(k)] == nil {
			keys = append(keys, k)
		}
	}
	return keys
}

// storeExpiryScanLocked records how far the file's index has been read, unless a flush has invalidated the scan.
// flushes is the flushCount from before the read. The caller holds mu.
func (p *Partition) storeExpiryScanLocked(scan partitionfile.ExpiryScan, flushes uint64) {
	if p.flushCount == flushes {
		p.fileExpiries = scan
	}
}

// expiryLoadKeys is the minimum number of keys that the expiry loader reads ahead, enough for several sweeps.
const expiryLoadKeys = 128

// expiryLoad asks the expiry loader to read the pages that the next calls of Expired will need.
type expiryLoad struct {
	partition *Partition
	until     entry.LoggedTime
	maxKeys   int // at least the limit of Expired, which returns no key while any of its index items is cold
}

// requestLoad queues a request for the expiry loader, unless one is already pending for the partition.
func (p *Partition) requestLoad(l expiryLoad) {
	if wasPending := p.isLoadingExpired.Swap(true); wasPending {
		return
	}
	select {
	case p.expiryLoads <- l:
	default: // the next sweep asks again
		p.isLoadingExpired.Store(false)
	}
}

// runExpiryLoader serves one partition at a time, so that requests keep their share of the disk.
func runExpiryLoader(loads <-chan expiryLoad, quit <-chan struct{}) {
	for {
		select {
		case l := <-loads:
			l.run()
		case <-quit:
			return
		}
	}
}

// run reads the expired keys only to bring their pages into the page cache. A later sweep returns them.
func (l expiryLoad) run() {
	p := l.partition
	defer p.isLoadingExpired.Store(false)

	p.mu.RLock()
	f := p.file
	scan := p.fileExpiries
	flushes := p.flushCount
	p.mu.RUnlock()

	loaded, rest, err := f.Expired(partitionfile.ForExpiry, scan, l.until, l.maxKeys)
	err = p.reportError("look for expired values", err)
	isFirstKeyUnreadable := errors.Is(err, ErrCorrupt) && len(loaded) == 0
	if !isFirstKeyUnreadable {
		return
	}

	// Skip the unreadable key. It would stay cold forever, and no sweep would get past it.
	p.mu.Lock()
	defer p.mu.Unlock()
	p.storeExpiryScanLocked(rest, flushes)
}

// NextExpiry returns a logged time before which no value expires, or partitionfile.Never.
func (p *Partition) NextExpiry() entry.LoggedTime {
	p.mu.RLock()
	defer p.mu.RUnlock()
	inMemory := earlierExpiry(p.mutable.expiries.earliest(), p.immutable.expiries.earliest())
	return earlierExpiry(inMemory, p.fileExpiries.Next)
}

// earlierExpiry is like min, except that it treats Never, which is zero, as the latest time.
func earlierExpiry(a, b entry.LoggedTime) entry.LoggedTime {
	if a == partitionfile.Never || (b != partitionfile.Never && b < a) {
		return b
	}
	return a
}
