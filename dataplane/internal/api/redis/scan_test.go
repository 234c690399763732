package redis

import (
	"cmp"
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

// Behind a load balancer, no node knows the cursor that it receives.
func TestScansThroughSeveralNodesAreLinear(t *testing.T) {
	t.Parallel()
	const keys, count, scans = 1500, 10, 3
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		other := startNode(t, request.Options{})
		other.values = n.values
		for i := range keys {
			n.put(fmt.Sprintf("{a}%04d", i), nil)
		}
		conns := []testConn{n.dial(StandalonePort), other.dial(StandalonePort)}

		// The scans run at the same time, but far apart. Different counts keep them from sharing cursors.
		cursors := make([]string, scans)
		found := make([]int, scans)
		for step := 0; cursors[scans-1] != "0"; step++ {
			for i := range min(scans, 1+step/30) {
				if cursors[i] != "0" {
					reply := conns[step%2].do("SCAN", cmp.Or(cursors[i], "0"), "COUNT", fmt.Sprint(count+scans-1-i))
					cursors[i] = reply.Items[0].Text
					found[i] += len(reply.Items[1].Items)
				}
			}
		}

		if want := slices.Repeat([]int{keys}, scans); !slices.Equal(found, want) {
			t.Errorf("the scans returned %v keys, want %v", found, want)
		}
		const maxReadsPerKey = 15 // searching from the beginning would take more than 60
		if got := (n.listedKeys.Load() + other.listedKeys.Load()) / (scans * keys); got > maxReadsPerKey {
			t.Errorf("each scan has read each key %d times, want at most %d", got, maxReadsPerKey)
		}
	})
}

// A client that deletes what it finds leaves the key of no cursor, so each search reads the rest of the partition.
func TestDeletingScanLeavesOnePosition(t *testing.T) {
	t.Parallel()
	const keys, calls = 500, 40
	withNode(t, request.Options{}, func(t *testing.T, n *testNode) {
		other := startNode(t, request.Options{})
		other.values = n.values
		for i := range keys {
			n.put(fmt.Sprintf("{a}%04d", i), nil)
		}
		conns := []testConn{n.dial(StandalonePort), other.dial(StandalonePort)}

		cursor := "0"
		for call := range calls {
			reply := conns[call%2].do("SCAN", cursor)
			cursor = reply.Items[0].Text
			for _, key := range reply.Items[1].Items {
				conns[0].run("DEL " + key.Text + " -> :1")
			}
		}

		conns[0].run(fmt.Sprint("DBSIZE -> :", keys-calls*defaultScanCount))
		const searchesPerCall = 2 // from the beginning, and from the scan's position
		if got, want := n.listedKeys.Load()+other.listedKeys.Load(), int64(searchesPerCall*calls*keys); got > want {
			t.Errorf("the searches have read %d keys, want at most %d", got, want)
		}
	})
}
