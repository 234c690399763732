// Package listing lists the keys of a cluster in order, page by page. A page merges the keys of many
// partitions: Merge does it for the partitions of one node, and Gather for the pages of all nodes. The
// package decides nothing about who may serve a partition, and does no I/O of its own.
package listing

import (
	"bytes"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

// Query asks for a page of keys.
type Query struct {
	Prefix []byte // all keys begin with Prefix
	// IsKey means that Prefix is a key, and the only one that the page may have.
	IsKey bool
	// After is the last key or common prefix of the page before; nil: the first page. Keys under that
	// common prefix are skipped.
	After []byte
	// Delimiter groups the keys that contain it after Prefix: the page has one common prefix in their
	// place. Empty: no groups.
	Delimiter []byte
	Limit     int  // the largest number of keys and common prefixes
	MaxBytes  int  // roughly the largest page of one node; larger values are omitted
	Values    bool // the items have the values
	Stale     bool // replicas that are out of date may respond
	Offsets   bool // the page has the offsets of its partitions
	// Count asks for the number of all keys of the partitions, and for no items. Only Stale, ByDatabase and Expiring apply then.
	Count bool
	// ByDatabase keeps the databases of Redis apart: a count is one for each database, and a list whose Prefix is not
	// reserved has only keys of database 0. It needs cluster version 3.
	ByDatabase bool
	// Expiring makes a count that is ByDatabase also count the keys with a TTL.
	Expiring bool
}

// Item is a key, or a common prefix of several keys.
type Item struct {
	Name     []byte
	IsPrefix bool

	// The fields below are those of a key.
	ETag      entry.ETag
	Format    entry.Format
	Size      int // the size of the value, in bytes
	Value     []byte
	IsOmitted bool // the value is larger than the query's MaxBytes, and needs a request of its own
	HasTTL    bool
	ExpiresIn time.Duration // the time left if HasTTL is set; 0: the value is about to be deleted
}

// itemOverhead is roughly what an item takes beside its name and value, in bytes.
const itemOverhead = 100

func (i *Item) bytes() int { return itemOverhead + len(i.Name) + len(i.Format) + len(i.Value) }

// Page has items in the order of their names.
type Page struct {
	Items []Item
	// More means that there may be keys after the last item. An empty page is always the last.
	More bool
	// Offsets says for each partition which entries the page shows, if the query asked for that.
	Offsets []PartitionOffset
	// Count is the number of keys in the page's partitions, if the query asked for that.
	Count uint64
	// Databases replaces Count if the query is ByDatabase.
	Databases *database.Sizes
	// Expiring has those keys of Databases that have a TTL, if the query asked for that.
	Expiring *database.Sizes
}

// Bytes returns roughly how much memory the items take.
func (p *Page) Bytes() (sum int) {
	for i := range p.Items {
		sum += p.Items[i].bytes()
	}
	return sum
}

// PartitionOffset says that a page has a partition as it was after an entry of its log.
type PartitionOffset struct {
	Partition partition.ID
	Lineage   uint32
	Sequence  uint64
}

// start returns the first key that the page may have. It returns false if there can be none.
func (q *Query) start() ([]byte, bool) {
	if q.After == nil || bytes.Compare(q.After, q.Prefix) < 0 {
		return q.Prefix, true
	}
	if group := q.groupOf(q.After); group != nil {
		return afterPrefix(group)
	}
	return append(bytes.Clone(q.After), 0), true
}

// End returns the smallest key that follows all keys of the query; nil if there is none. A source that stops
// there need not skip the deleted keys of other prefixes.
func (q *Query) End() []byte {
	if q.IsKey {
		return append(bytes.Clone(q.Prefix), 0)
	}
	end, _ := afterPrefix(q.Prefix)
	return end
}

// groupOf returns the common prefix that stands for a key; nil: the key stands for itself.
func (q *Query) groupOf(key []byte) []byte {
	if len(q.Delimiter) == 0 || !bytes.HasPrefix(key, q.Prefix) {
		return nil
	}
	at := bytes.Index(key[len(q.Prefix):], q.Delimiter)
	if at < 0 {
		return nil
	}
	return key[:len(q.Prefix)+at+len(q.Delimiter)]
}

// afterPrefix returns the smallest key that is greater than all keys with a prefix. It returns false
// if there is none.
func afterPrefix(prefix []byte) ([]byte, bool) {
	for n := len(prefix); n > 0; n-- {
		if prefix[n-1] != 0xff {
			out := bytes.Clone(prefix[:n])
			out[n-1]++
			return out, true
		}
	}
	return nil, false
}
