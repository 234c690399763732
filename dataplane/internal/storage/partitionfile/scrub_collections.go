package partitionfile

import "github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"

// largeCollections collects the keys of the large collections among the items that a scrub reads.
type largeCollections []string

// note adds an item's key if its value is a large collection. It skips a corrupt item, which checkItem reports.
func (l *largeCollections) note(kind bucketKind, key, stored []byte) {
	if kind != dataKind || len(stored) <= entry.LargeCollectionBytes {
		return
	}
	if v, err := decodeVersion(key, stored); err == nil && v.Format.IsLargeCollection(valueLength(stored)) {
		*l = append(*l, string(key))
	}
}

// LargeCollections returns the keys of the large collections that the last Step has read. They may have changed since.
func (s *Scrub) LargeCollections() []string { return s.scan.sweep.large }
