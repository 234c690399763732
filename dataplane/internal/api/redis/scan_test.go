package redis

import (
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/partition"
)

func TestScanReadsSparsePartitionsTogether(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		format                string
		keys, count, maxLists int
	}{
		{"p%d", 0, 10, 3},
		{"p%d", 10, 10, 6},
		{"p%d", 10, 1000, 3},
		{"p%d", 500, 10, 150},
		{"p{a}%d", 100, 10, 30}, // all keys are in one partition
	} {
		withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
			n.partitionMap.Store(fakeMap(2, slices.Repeat([]partition.NodeID{"n1"}, 256)...))
			var got, want []string
			for i := range test.keys {
				want = append(want, fmt.Sprintf(test.format, i))
				n.put(want[i], nil)
			}

			c := n.dial(StandalonePort)
			for cursor := "00"; cursor != "0"; {
				page := c.do("SCAN", cursor, "MATCH", "p*", "COUNT", fmt.Sprint(test.count)).Items
				cursor = page[0].Text
				for _, key := range page[1].Items {
					got = append(got, key.Text)
				}
			}

			slices.Sort(got)
			slices.Sort(want)
			if lists := int(n.lists.Load()); !slices.Equal(got, want) || lists > test.maxLists {
				t.Errorf("%+v: got %d keys with %d lists", test, len(got), lists)
			}
		})
	}
}
