package clustertest

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

// listKeys returns the keys of a list, and whether the list was one snapshot.
func listKeys(t *testing.T, c *client.Client, prefix string, options ...client.Option) (keys []string, isSnapshot bool) {
	t.Helper()
	for item, err := range c.List(t.Context(), prefix, append(options, client.ReportSnapshot(&isSnapshot))...) {
		must(t, err)
		keys = append(keys, item.Key[len(prefix):])
	}
	return keys, isSnapshot
}

// putKeys stores keys below a prefix until the test ends.
func putKeys(t *testing.T, c *client.Client, prefix string, keys []string) {
	t.Helper()
	var puts []client.Op
	for _, key := range keys {
		puts = append(puts, client.PutOp(prefix+key, nil))
	}
	for batch := range slices.Chunk(puts, 1000) {
		_, err := c.Batch(t.Context(), batch)
		must(t, err)
	}

	t.Cleanup(func() {
		_, err := c.DeletePrefix(context.WithoutCancel(t.Context()), prefix)
		must(t, err)
	})
}

// Every page size gives the same range, and a reverse list is the mirror image of a forward one.
func TestListsOfRanges(t *testing.T) {
	t.Parallel()
	const prefix = "ranges/"
	c := newRealClient(t, client.Config{})
	all := []string{"a", "b/1", "b/2", "c", "d/\x80", "\x80", "\xff/1"}
	putKeys(t, c, prefix, all)

	type options = []client.Option
	after := func(key string) client.Option { return client.After(prefix + key) }
	before := func(key string) client.Option { return client.Before(prefix + key) }
	for name, test := range map[string]struct {
		options options
		want    []string
	}{
		"all":            {nil, all},
		"before":         {options{before("c")}, []string{"a", "b/1", "b/2"}},
		"between":        {options{after("b/1"), before("\x80")}, []string{"b/2", "c", "d/\x80"}},
		"crossed bounds": {options{after("c"), before("b")}, nil},
		"groups":         {options{client.Delimiter("/")}, []string{"a", "b/", "c", "d/", "\x80", "\xff/"}},
		"groups between": {options{client.Delimiter("/"), after("b/"), before("\xff/")}, []string{"c", "d/", "\x80"}},
	} {
		for size := 1; size <= len(all); size++ {
			paged := append(options{client.PageSize(size)}, test.options...)
			if got, _ := listKeys(t, c, prefix, paged...); !slices.Equal(got, test.want) {
				t.Errorf("%s in pages of %d: got %q, want %q", name, size, got, test.want)
			}

			got, _ := listKeys(t, c, prefix, append(paged, client.Reverse())...)
			slices.Reverse(got)
			if !slices.Equal(got, test.want) {
				t.Errorf("%s in reverse pages of %d: got the reverse of %q, want that of %q", name, size, got, test.want)
			}
		}
	}
}

func TestListIsOneSnapshotUpToLargestPage(t *testing.T) {
	t.Parallel()
	const prefix, all = "snapshot/", 10_001
	c := newRealClient(t, client.Config{})
	var keys []string
	for i := range all {
		keys = append(keys, fmt.Sprintf("%05d", i))
	}
	putKeys(t, c, prefix, keys)

	type options = []client.Option
	first := func(n int) client.Option { return client.Before(prefix + keys[n]) }
	for name, test := range map[string]struct {
		options    options
		keys       int
		isSnapshot bool
	}{
		"nearly 1 MiB": {options{first(9_000)}, 9_000, true},
		"two pages":    {nil, all, false},
		"PerKey":       {options{first(1), client.PerKey()}, 1, false},
		"Stale":        {options{first(0), client.Stale()}, 0, false},
	} {
		got, isSnapshot := listKeys(t, c, prefix, test.options...)
		if len(got) != test.keys || isSnapshot != test.isSnapshot {
			t.Errorf("%s: got %d keys and a snapshot: %t, want %d and %t", name, len(got), isSnapshot, test.keys, test.isSnapshot)
		}
	}
}
