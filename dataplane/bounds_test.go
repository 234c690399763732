package dataplane

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

func TestStockNeverGoesBelowZero(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const stock, buyers = 10, 32
		kv := newCluster(t, 3, 8).goClient("n1")
		if _, err := kv.Put(t.Context(), "stock", fmt.Append(nil, stock)); err != nil {
			t.Fatal(err)
		}

		var sold atomic.Int32
		var buying sync.WaitGroup
		for i := range buyers {
			buying.Go(func() {
				result, err := kv.Txn().
					If(client.AtLeast("stock", 1), client.AtMost(fmt.Sprint("bought/", i), 0)).
					Then(client.IncrementOp("stock", -1), client.IncrementOp(fmt.Sprint("bought/", i), 1)).
					Do(t.Context())
				if err != nil {
					t.Error(err)
				} else if result.Succeeded {
					sold.Add(1)
				}
			})
		}
		buying.Wait()

		if got := sold.Load(); got != stock {
			t.Errorf("got %d orders, want %d", got, stock)
		}
	})
}

func TestBoundsNeedClusterVersion6(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		kv := newClusterAt(t, partition.ClusterVersion5, 1, 1, func(*Config) {}).goClient("n1")
		_, err := kv.Txn().If(client.AtLeast("stock", 1)).Do(t.Context())
		if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), "holdfast upgrade finish") {
			t.Errorf("got %v, want a rejection with the way out", err)
		}
	})
}
