package storage

import (
	"errors"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
)

// A read is cold if it needs a page that is not in the page cache. A request first reads with CacheOnly. After ErrCold
// it reads again, on a goroutine that may wait for the disk.

// Reader says for whom a partition is read, and whether the read may wait for the disk.
type Reader = partitionfile.Reader

// The readers of requests.
const (
	CacheOnly  = partitionfile.CacheOnly
	ForRequest = partitionfile.ForRequest
	ForList    = partitionfile.ForList
)

// ErrCold is the error of a read with CacheOnly that needs the disk.
var ErrCold = partitionfile.ErrCold

// Load makes sure that Lookup does not wait for the disk, or with withValue that Get does not. It returns false if
// the reader is CacheOnly and the key is cold. Lookup and Get return all other errors.
func (p *Partition) Load(reader Reader, key []byte, withValue bool) bool {
	for {
		_, f := p.lookupMemory(key)
		if f == nil {
			return true
		}
		if err := f.Load(reader, key, withValue); !p.wasCompacted(f, err) {
			return !errors.Is(p.reportError("look up", err), ErrCold)
		}
	}
}

// LoadResult is Load for IdempotencyResult.
func (p *Partition) LoadResult(reader Reader, id entry.IdempotencyID) bool {
	_, _, err := p.idempotencyResult(reader, id)
	return !errors.Is(err, ErrCold)
}
