package large

import (
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/client"
)

func TestComparisonFindsEachDifference(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change func(d *dataset, items []client.Item) []client.Item
		want   string
	}{
		"none": {change: func(_ *dataset, items []client.Item) []client.Item { return items }},
		"a lost write": {func(d *dataset, items []client.Item) []client.Item {
			d.advance(1)
			return items
		}, "user/0000000001 has a wrong value"},
		"a lost key": {func(_ *dataset, items []client.Item) []client.Item {
			return slices.Delete(items, 1, 2)
		}, `got the key "user/0000000002", want "user/0000000001"`},
		"a lost end": {func(_ *dataset, items []client.Item) []client.Item {
			return items[:2]
		}, "the keys from user/0000000002 on are missing"},
		"another key": {func(_ *dataset, items []client.Item) []client.Item {
			return append(items, client.Item{Key: keyOf(3)})
		}, `got the key "user/0000000003" after the last one`},
	} {
		d := newDataset(3)
		var items []client.Item
		for number := range d.keys {
			items = append(items, client.Item{Key: keyOf(number), Value: d.valueOf(number)})
		}
		items = test.change(d, items)

		var got string
		err := d.compare(func(yield func(client.Item, error) bool) {
			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}
		})
		if err != nil {
			got = err.Error()
		}
		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
