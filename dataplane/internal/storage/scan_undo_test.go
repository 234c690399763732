package storage

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/keyrange"
)

// A scan in either direction returns to an earlier state by undoing later writes, unless a flush has taken one of them.
// Repeating it with the same range also exercises the memory of empty ranges.
func TestScanReturnsToEarlierState(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		f := open(t, smallOptions(t.TempDir()))
		p := f.CreatePartition(1, lineage)
		drawKey := func() string { return fmt.Sprint("k", rapid.IntRange(0, 7).Draw(rt, "key")) }
		keys := keyrange.Range{Start: []byte(drawKey()), End: []byte(drawKey() + "x")}
		isReverse := rapid.Bool().Draw(rt, "reverse")

		values := map[string]string{}
		var sequence uint64
		step := func() {
			sequence++
			key := drawKey()
			if rapid.IntRange(0, 2).Draw(rt, "kind") == 0 {
				f.write(1, p, remove(sequence, key))
				delete(values, key)
			} else {
				values[key] = fmt.Sprint(key, "=", sequence)
				f.write(1, p, put(sequence, key, values[key]))
			}
			if rapid.IntRange(0, 15).Draw(rt, "flush") == 0 {
				if err := f.flush(1, true); err != nil {
					rt.Fatal(err)
				}
			}
		}

		for range rapid.IntRange(0, 20).Draw(rt, "writes") {
			step()
		}
		cut := sequence
		maps.DeleteFunc(values, func(key, _ string) bool { return !keys.Contains([]byte(key)) })
		want := slices.Sorted(maps.Values(values))
		if isReverse {
			slices.Reverse(want)
		}

		for range 10 {
			got, ok := scanAt(rt, p, NewScanRange(keys, isReverse), cut)
			if !ok && p.flushed.Sequence <= cut {
				rt.Fatal("the state is lost without a flush")
			}
			if ok && !slices.Equal(got, want) {
				rt.Fatalf("got %q, want %q", got, want)
			}
			if rapid.Bool().Draw(rt, "write") {
				step()
			}
		}
	})
}

// scanAt returns the values of a range as they were after an entry, or false if that state is lost.
func scanAt(t *rapid.T, p *Partition, keys *ScanRange, sequence uint64) (values []string, ok bool) {
	s, recent, err := p.ScanUnlessEmpty(ForList, keys)
	if err != nil {
		t.Fatal(err)
	}
	if s != nil {
		defer s.Close()
	}
	if !recent.Reaches(sequence, keys.Contains) {
		return nil, false
	}

	recent.WritesAfter(sequence, func(_, write, replaced *entry.Entry) {
		if keys.Contains(write.Key) {
			s.Undo(write, replaced)
		}
	})
	if s == nil {
		return nil, true
	}

	start := keys.Start
	if keys.isReverse {
		start = keys.End
	}
	for err = s.Seek(start); err == nil && s.Key() != nil; err = s.Next() {
		item, err := s.Item(math.MaxInt)
		if err != nil {
			t.Fatal(err)
		}
		values = append(values, string(item.Value))
	}
	if err != nil {
		t.Fatal(err)
	}
	return values, true
}
