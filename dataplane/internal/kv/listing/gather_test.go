package listing

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// wideCluster has one partition with one key on each other node.
type wideCluster struct {
	Cluster   // the methods for snapshots are never called
	m         partition.Map
	requested atomic.Int64 // the sum of the sizes of the requested pages
}

func (*wideCluster) Self() partition.NodeID { return "self" }
func (c *wideCluster) Map() *partition.Map  { return &c.m }

func (c *wideCluster) List(_ context.Context, node partition.NodeID, q *Query, ids []partition.ID) (Page, []partition.ID) {
	if node == c.Self() {
		return Page{}, ids
	}
	c.requested.Add(int64(q.MaxBytes))
	return Page{Items: []Item{{Name: []byte(node)}}}, nil
}

func TestPagesOfManyNodesShareLimit(t *testing.T) {
	t.Parallel()
	const nodes = 128
	var c wideCluster
	for i := range nodes {
		c.m.Partitions = append(c.m.Partitions, partition.Configuration{Primary: partition.NodeID(fmt.Sprint("n", i))})
	}

	q := &Query{Limit: 1000, MaxBytes: 1 << 20, Values: true}
	page, err := Gather(t.Context(), &c, q, func(bytes int) bool { return bytes <= maxRemoteBytes })
	if err != nil || len(page.Items) != nodes {
		t.Errorf("got %d keys and %v, want %d keys", len(page.Items), err, nodes)
	}
	if got := c.requested.Load(); got > maxRemoteBytes {
		t.Errorf("the pages may take %d bytes, want at most %d", got, maxRemoteBytes)
	}
}

// keyCluster spreads sorted keys over nodes, and counts what they send. Only primaries serve.
type keyCluster struct {
	Cluster  // the methods for snapshots are never called
	m        partition.Map
	keys     [][]byte
	requests atomic.Int64
	sent     atomic.Int64 // the items of all pages
}

func newKeyCluster(nodes, keys int, name func(i int) string) *keyCluster {
	c := &keyCluster{}
	for i := range 4 * nodes {
		primary := partition.NodeID(fmt.Sprint("n", i%nodes))
		c.m.Partitions = append(c.m.Partitions, partition.Configuration{Primary: primary})
	}
	for i := range keys {
		c.keys = append(c.keys, []byte(name(i)))
	}
	slices.SortFunc(c.keys, bytes.Compare)
	return c
}

func (*keyCluster) Self() partition.NodeID { return "self" }
func (c *keyCluster) Map() *partition.Map  { return &c.m }

func (c *keyCluster) List(_ context.Context, node partition.NodeID, q *Query, ids []partition.ID) (Page, []partition.ID) {
	isElsewhere := func(id partition.ID) bool { return c.m.Partitions[id].Primary != node }
	if slices.ContainsFunc(ids, isElsewhere) {
		return Page{}, ids
	}

	var page Page
	for _, key := range c.keys {
		if bytes.Compare(key, q.After) <= 0 || !slices.Contains(ids, partition.Of(key, len(c.m.Partitions))) {
			continue
		}
		if len(page.Items) == q.Limit {
			page.More = true
			break
		}
		page.Items = append(page.Items, Item{Name: key})
	}
	for _, id := range ids {
		page.Offsets = append(page.Offsets, PartitionOffset{Partition: id})
	}

	c.requests.Add(1)
	c.sent.Add(int64(len(page.Items)))
	return page, nil
}

// listAll checks that the pages contain all keys in order, and that only the last is short. It returns their number.
func (c *keyCluster) listAll(t *testing.T, limit int) (pages int) {
	t.Helper()
	q := &Query{Limit: limit, MaxBytes: 1 << 20}
	for want := range slices.Chunk(c.keys, limit) {
		page, err := Gather(t.Context(), c, q, func(int) bool { return true })
		if err != nil {
			t.Fatal(err)
		}

		if !slices.EqualFunc(page.Items, want, func(item Item, key []byte) bool { return bytes.Equal(item.Name, key) }) {
			t.Fatalf("after %q: got %d keys, want the next %d", q.After, len(page.Items), len(want))
		}
		if got := len(page.Offsets); got != len(c.m.Partitions) {
			t.Fatalf("after %q: got %d offsets, want one for each of %d partitions", q.After, got, len(c.m.Partitions))
		}
		q.After = want[len(want)-1]
		pages++
	}
	return pages
}

func TestTrafficOfListDoesNotGrowWithNodes(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{12, 48} {
		c := newKeyCluster(nodes, 10_000, func(i int) string { return fmt.Sprintf("key/%05d", i) })

		pages := c.listAll(t, 1000)
		if got, want := int(c.sent.Load()), 3*len(c.keys); got > want {
			t.Errorf("%d nodes sent %d items, want at most %d", nodes, got, want)
		}
		if got, want := int(c.requests.Load()), pages*nodes; got != want {
			t.Errorf("%d nodes got %d requests, want %d", nodes, got, want)
		}
	}
}

// The secondaries leave values that are about to expire to the primaries, so this is every list of sessions.
func TestPrimariesReadLittleMoreThanTheirShares(t *testing.T) {
	t.Parallel()
	c := newKeyCluster(3, 50_000, func(i int) string { return fmt.Sprintf("key/%05d", i) })
	for i := 0; i < len(c.m.Partitions); i += 3 {
		c.m.Partitions[i].Primary = c.Self()
	}

	c.listAll(t, 10_000)
	if got, want := int(c.sent.Load()), len(c.keys)*3/2; got > want {
		t.Errorf("the nodes read %d items, want at most %d", got, want)
	}
}

// Within a long run of one hash tag, only the first page takes a second request.
func TestListOfOneHashTagAsksEachNodeOnce(t *testing.T) {
	t.Parallel()
	const nodes = 12
	c := newKeyCluster(nodes, 5000, func(i int) string { return fmt.Sprintf("{tag}%05d", i) })

	pages := c.listAll(t, 1000)
	if got, want := int(c.requests.Load()), pages*nodes+1; got != want {
		t.Errorf("got %d requests, want %d", got, want)
	}
}

func TestPagesAreFullWithRunsOfHashTags(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		run := 1 + random.IntN(500)
		c := newKeyCluster(2+random.IntN(20), 2000, func(i int) string { return fmt.Sprintf("{%04d}%04d", i/run, i) })
		c.listAll(t, 50+random.IntN(500))
	}
}
