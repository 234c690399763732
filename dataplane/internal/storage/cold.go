package storage

import (
	"errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
)

// A read is cold if it needs a page that is not in the page cache. A request first reads with CacheOnly. After ErrCold
// it reads again, on a goroutine that may wait for the disk.

// Reader identifies the purpose of a read, which determines whether it may wait for the disk.
type Reader = partitionfile.Reader

// The readers that serve client requests.
const (
	CacheOnly  = partitionfile.CacheOnly
	ForRequest = partitionfile.ForRequest
	ForList    = partitionfile.ForList
)

// ErrCold is returned by a CacheOnly read that would have to wait for the disk.
var ErrCold = partitionfile.ErrCold

// Load brings a key into the page cache, so that Lookup does not wait for the disk. If withValue is set, it also loads
// the value, so that Get does not wait either.
// Load returns false if the reader is CacheOnly and the key is cold. It leaves all other errors to Lookup and Get.
func (p *Partition) Load(reader Reader, key []byte, withValue bool) bool {
	for {
		_, f := p.lookupMemory(key)
		if f == nil { // the key is in a memtable, or there is no file
			return true
		}

		err := f.Load(reader, key, withValue)
		if p.wasCompacted(f, err) {
			continue
		}
		err = p.reportError("look up", err)
		return !errors.Is(err, ErrCold)
	}
}

// LoadResult is like Load, but prepares a call of IdempotencyResult.
func (p *Partition) LoadResult(reader Reader, id entry.IdempotencyID) bool {
	_, _, err := p.idempotencyResult(reader, id)
	return !errors.Is(err, ErrCold)
}
