package storage

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

func TestLargeCollectionsFollowWritesAndSurviveRestart(t *testing.T) {
	t.Parallel()
	options := smallOptions(t.TempDir())
	options.ScrubRate = -1
	f := open(t, options)
	p := f.CreatePartition(1, lineage)

	set := func(sequence uint64, key string, excess int) *entry.Entry {
		e := put(sequence, key, strings.Repeat("x", entry.LargeCollectionBytes+excess))
		e.Format = entry.SetFormat
		return e
	}
	want := func(when, want string) {
		t.Helper()
		var got []string
		for _, c := range f.LargeCollections {
			got = append(got, fmt.Sprint(c.Key, "+", c.Bytes-entry.LargeCollectionBytes))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}

	text := put(5, "text", strings.Repeat("x", entry.LargeCollectionBytes+1))
	f.write(1, p, set(1, "half", 0), set(2, "a", 1), set(3, "b", 3), set(4, "c", 2), text)
	want("after the writes", "b+3 c+2 a+1")
	f.write(1, p, overwrite(6, "c", "small"))
	want("after one has shrunk", "b+3 a+1")

	if err := f.flush(1, false); err != nil {
		t.Fatal(err)
	}
	f.close()
	f = open(t, options)
	p = f.recovered(1).State
	f.write(1, p, remove(7, "b")) // the file still has it
	(&scrubber{engine: f.Engine, rate: 1 << 40}).scrubPartition(1)
	want("after a restart and a scrub", "a+1")
	f.write(1, p, remove(8, "a"))
	want("after the deletion", "")
}

func TestOnlyLargestCollectionsAreRemembered(t *testing.T) {
	t.Parallel()
	var l largeCollections
	for i := range 100 {
		l.record(fmt.Append(nil, i), entry.HashFormat, entry.MaxCollectionBytes+i)
	}
	if len(l.largest) != maxLargeCollections || l.largest[0].Key != "99" {
		t.Errorf("got %v, want the last %d", l.largest, maxLargeCollections)
	}
}
