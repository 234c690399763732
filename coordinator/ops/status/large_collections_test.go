package status

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/partition/mapjson"
)

func TestLargeCollectionsAreLimitedAndQuoted(t *testing.T) {
	t.Parallel()
	var l LargeCollections
	for i := range 20 {
		l.Add(LargeCollection{mapjson.KeyOf(fmt.Append(nil, ".holdfast/db/2/`\x1b\xff", i)), 1, (600 + i) << 10})
	}
	got := l.describe(func(key string) bool { return strings.HasSuffix(key, "19") })
	const want = `The key "\x60\x1b\xff19" in database 2 takes 619 KiB. A key in partition-1 that you may not list takes 618 KiB.`
	if len(l) != maxLargeCollections || !strings.HasPrefix(got, want) {
		t.Errorf("got %d collections and %s, want %d and %s", len(l), got, maxLargeCollections, want)
	}
}
