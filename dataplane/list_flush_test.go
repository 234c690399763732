package dataplane

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition"
)

func TestSecondaryThatHasFlushedLeavesCutToPrimary(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1)
		c.makePrimary("n1")
		list := func(at partition.NodeID, q listing.Query) (listing.Page, []partition.ID) {
			return c.node(at).backend.List(t.Context(), at, &q, []partition.ID{0})
		}

		c.do("n1", http.MethodPut, "k", []byte("old"))
		q := listing.Query{Limit: 1, MaxBytes: 1 << 20, Values: true, Offsets: true}
		page, _ := list("n1", q)
		q.At = &listing.Cut{Offsets: page.Offsets, Exact: new(q.Range())}
		c.do("n1", http.MethodPut, "k", []byte("new"))
		<-time.After(time.Second) // the secondaries apply the write

		snapshot, err := c.node("n2").replicas.storage.Snapshot(0) // it flushes first
		if err != nil {
			t.Fatal(err)
		}
		snapshot.Close()

		if page, unserved := list("n2", q); len(unserved) != 1 {
			t.Errorf("the secondary that has flushed returns %+v, want no page", page)
		}
		for _, at := range []partition.NodeID{"n1", "n3"} {
			if page, _ := list(at, q); len(page.Items) != 1 || string(page.Items[0].Value) != "old" {
				t.Errorf("%s returns %+v, want the old value", at, page)
			}
		}
	})
}
