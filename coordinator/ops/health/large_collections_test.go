package health

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

func TestLargeCollectionsAreLimitedAndQuoted(t *testing.T) {
	t.Parallel()
	var l status.LargeCollections
	for i := range 20 {
		l.Add(status.LargeCollection{Key: mapjson.KeyOf(fmt.Append(nil, ".holdfast/db/2/`\x1b\xff", i)), Partition: 1, Bytes: (600 + i) << 10})
	}
	got := describeCollections(l, func(key string) bool { return strings.HasSuffix(key, "19") })
	const want = `The key "\x60\x1b\xff19" in database 2 takes 619 KiB. A key in partition-1 that you may not list takes 618 KiB.`
	if len(l) != status.MaxLargeCollections || !strings.HasPrefix(got, want) {
		t.Errorf("got %d collections and %s, want %d and %s", len(l), got, status.MaxLargeCollections, want)
	}
}
