package redissource

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/partition"
)

func TestLongListNeedsClusterVersion3(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		length  int
		version partition.ClusterVersion
		fits    bool
	}{
		{collection.MaxLenBeforeVersion3, partition.FirstClusterVersion, true},
		{collection.MaxLenBeforeVersion3 + 1, partition.FirstClusterVersion, false},
		{collection.MaxLenBeforeVersion3 + 1, partition.ClusterVersion3, true},
	} {
		c := candidate{kind: kinds["list"], elements: make([][]byte, test.length)}
		if got := c.finish(test.version).Err; (got == nil) != test.fits {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}
