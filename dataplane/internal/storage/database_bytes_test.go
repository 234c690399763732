package storage

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/database"
)

// Databases 0 and 1 are spread over all partitions. Database 2 is in a single one, and needs several scans.
func TestDatabaseBytesAreEstimated(t *testing.T) {
	t.Parallel()
	f := open(t, smallOptions(t.TempDir()))
	var want database.Sizes
	for id := range partition.ID(2 * estimatePoints) {
		var entries []*entry.Entry
		add := func(n database.Number, keys, valueSize int) {
			for i := range keys {
				key := fmt.Sprint(n.Prefix(), i)
				entries = append(entries, put(uint64(len(entries)+1), key, strings.Repeat("v", valueSize)))
				want[n] += int64(len(key) + valueSize)
			}
		}

		add(0, 50, 10)
		add(1, 1, 2000)
		if id == 5 {
			add(2, 3*keysPerScan, 0)
		}
		f.CreatePartition(id, lineage).Apply(entries)
	}

	tolerance := want.Sum() / estimatePoints
	for n, got := range f.estimator.estimate() {
		if got < want[n]-tolerance || got > want[n]+tolerance {
			t.Errorf("database %d: got %d bytes, want %d ± %d", n, got, want[n], tolerance)
		}
	}
}
