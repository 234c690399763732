package listing

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/holdfast-io/holdfast/partition"
)

// wideCluster has one partition with one key on each other node.
type wideCluster struct {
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
