package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// Half of the requests use a few hot keys, so that reads and writes overlap. The others use
// many cold keys, so that a lost write is not overwritten soon.
const hotKeys, coldKeys = 6, 100

func anyKey() string {
	if rand.IntN(2) == 0 {
		return fmt.Sprintf("hot-%d", rand.IntN(hotKeys))
	}
	return fmt.Sprintf("cold-%d", rand.IntN(coldKeys))
}

// startLoad starts clients that write, update, delete and read at all servers until ctx is done.
func (w *kvCluster) startLoad(ctx context.Context) *sync.WaitGroup {
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			rng := rand.New(rand.NewPCG(rand.Uint64(), 0))
			for wait.Sleep(ctx, rand.N(16*time.Millisecond)) {
				if s := w.any(); s != nil {
					w.history.Request(w.t.Context(), s.Client, anyKey(), rng)
				}
			}
		})
	}
	return &clients
}

// checkHistory checks that the history stays linearizable if any in-sync replica serves the next reads. No load may run.
func (w *kvCluster) checkHistory() {
	w.t.Helper()
	if count := w.history.Updates(); count < 5 {
		w.t.Errorf("got %d updates, want at least 5", count)
	}

	for _, key := range w.history.Keys() {
		for _, s := range w.all() {
			p, err := s.GetPartition(key)
			if err != nil {
				w.t.Fatal(err)
			}
			if !p.Configuration.InSync(s.NodeID()) {
				continue
			}

			value, _, _ := s.storage.Get(p.ID, key)
			if err := w.history.Check(key, value); err != nil {
				w.t.Fatalf("replica %s: %v", s.NodeID(), err)
			}
		}
	}
}
