package listing

import (
	"bytes"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// fakeSource has sorted keys. Each value is its key.
type fakeSource struct {
	keys      [][]byte
	at        int
	isReverse bool
}

func (s *fakeSource) Seek(key []byte) error {
	s.at, _ = slices.BinarySearchFunc(s.keys, key, bytes.Compare)
	if s.isReverse {
		s.at--
	}
	return nil
}

func (s *fakeSource) Next() error {
	if s.isReverse {
		s.at--
	} else {
		s.at++
	}
	return nil
}

// Expiry lets the values of all keys that end with a zero byte expire.
func (s *fakeSource) Expiry() Expiry {
	if isExpiredKey(s.Key()) {
		return Expiry{At: 5, ExpiredUpTo: 5, Now: 5}
	}
	return Expiry{At: 6, ExpiredUpTo: 5, Now: 5}
}

func isExpiredKey(key []byte) bool { return key[len(key)-1] == 0 }

func (s *fakeSource) Key() []byte {
	if s.at < 0 || s.at >= len(s.keys) {
		return nil
	}
	return s.keys[s.at]
}
func (s *fakeSource) Item(maxSize int) (Item, error) {
	i := Item{Name: s.Key(), Size: len(s.Key())}
	if i.Size <= maxSize {
		i.Value = s.Key()
	}
	return i, nil
}

// countingSource counts the steps from one key to the next.
type countingSource struct {
	fakeSource
	steps int
}

func (s *countingSource) Next() error {
	s.steps++
	return s.fakeSource.Next()
}

func TestDatabaseZeroSeeksPastTheOthers(t *testing.T) {
	t.Parallel()
	s := &countingSource{fakeSource: fakeSource{keys: bytes.Fields([]byte(".a .holdfast/db/1/a .holdfast/db/2/a .holdfast/db0"))}}
	page, err := Merge(&Query{ByDatabase: true, Limit: 9, MaxBytes: 1 << 20}, []Source{s})
	if err != nil {
		t.Fatal(err)
	}

	if len(page.Items) != 2 {
		t.Fatalf("got items %+v, want the first key and the last", page.Items)
	}
	if got := string(page.Items[1].Name); got != ".holdfast/db0" {
		t.Errorf("got the second key %q, want .holdfast/db0", got)
	}
	if s.steps != 2 {
		t.Errorf("got %d steps, want 2", s.steps)
	}
}

// listAll returns what all pages of a query must have together.
func listAll(q *Query, keys [][]byte) (out []string) {
	for _, k := range keys {
		isBeyond := q.Before != nil && bytes.Compare(k, q.Before) >= 0
		if !bytes.HasPrefix(k, q.Prefix) || isBeyond || (q.OmitsExpired && isExpiredKey(k)) {
			continue
		}
		name := "key " + string(k)
		if rest := k[len(q.Prefix):]; len(q.Delimiter) > 0 && bytes.Contains(rest, q.Delimiter) {
			name = "group " + string(k[:len(q.Prefix)+bytes.Index(rest, q.Delimiter)+len(q.Delimiter)])
		}
		if len(out) == 0 || out[len(out)-1] != name {
			out = append(out, name)
		}
	}
	if q.Reverse {
		slices.Reverse(out)
	}
	return out
}

// Pages of random queries have every key once, in order, however the keys are divided.
func TestPagesHaveEveryKeyOnce(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.SliceOfN(rapid.SampledFrom([]byte{0, 'a', 'b', '/', 0xff}), 1, 6)
		keys := rapid.SliceOfNDistinct(text, 0, 60, func(k []byte) string { return string(k) }).Draw(t, "keys")
		isReverse := rapid.Bool().Draw(t, "reverse")
		nodes := make([][]Source, rapid.IntRange(1, 3).Draw(t, "nodes"))
		for i := range nodes {
			for range rapid.IntRange(1, 3).Draw(t, "partitions") {
				nodes[i] = append(nodes[i], &fakeSource{isReverse: isReverse})
			}
		}

		slices.SortFunc(keys, bytes.Compare)
		for _, k := range keys {
			sources := nodes[rapid.IntRange(0, len(nodes)-1).Draw(t, "node")]
			s := sources[rapid.IntRange(0, len(sources)-1).Draw(t, "partition")].(*fakeSource)
			s.keys = append(s.keys, k)
		}

		q := Query{Limit: rapid.IntRange(1, 9).Draw(t, "limit"), MaxBytes: rapid.SampledFrom([]int{1, itemOverhead + 12, 500, 1 << 20}).Draw(t, "bytes"),
			Values: rapid.Bool().Draw(t, "values")}
		if rapid.Bool().Draw(t, "with prefix") {
			q.Prefix = text.Draw(t, "prefix")
		}
		if rapid.Bool().Draw(t, "with delimiter") {
			q.Delimiter = rapid.SampledFrom([][]byte{{'/'}, {0xff}, []byte("ab")}).Draw(t, "delimiter")
		}
		if rapid.Bool().Draw(t, "with bound") {
			q.Before = text.Draw(t, "before")
		}
		q.Reverse = isReverse
		q.OmitsExpired = rapid.Bool().Draw(t, "omits expired")
		want := listAll(&q, keys)

		var got []string
		for pages := 0; ; pages++ {
			if pages > len(keys) {
				t.Fatalf("got more pages than keys: %q", got)
			}

			page := onePage(t, &q, nodes)
			for _, i := range page.Items {
				if i.IsPrefix {
					got = append(got, "group "+string(i.Name))
				} else {
					got = append(got, "key "+string(i.Name))
				}
				if i.IsOmitted && len(page.Items) > 1 {
					t.Fatalf("an item whose value is omitted comes with others: %+v", page.Items)
				}
				if !i.IsPrefix && !i.IsOmitted && q.Values != (i.Value != nil) {
					t.Fatalf("got item %+v, want its value: %v", i, q.Values)
				}
			}

			if !page.More {
				break
			}
			q.Advance(&page)
		}

		if !slices.Equal(got, want) {
			t.Fatalf("got  %q\nwant %q", got, want)
		}
	})
}

func onePage(t *rapid.T, q *Query, nodes [][]Source) Page {
	var parts []Page
	for _, sources := range nodes {
		p, err := Merge(q, sources)
		if err != nil {
			t.Fatal(err)
		}
		parts = append(parts, p)
	}
	page := Combine(q, parts)
	if len(page.Items) > q.Limit || (page.More && len(page.Items) == 0) {
		t.Fatalf("got a page of %d items, more: %v; want at most %d, and one if there are more", len(page.Items), page.More, q.Limit)
	}
	return page
}
