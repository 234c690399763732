package dataplane

import (
	"bytes"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// A connection reads its next frame when Operation returns. The goroutine that reads a value also
// sends the reply, so a reply that hangs stands for a disk that hangs.
func TestForwardedColdReadDoesNotBlockConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 1)
		n := c.node("n1")
		// A small file would count as being in the page cache after its flush.
		for key, value := range map[string][]byte{"key": []byte("the value"), "filler": make([]byte, 512<<10)} {
			if status, _ := c.do("n1", http.MethodPut, key, value); status/100 != 2 {
				t.Fatalf("put %s: got %d, want 2xx", key, status)
			}
		}
		blocksConnection := func() bool {
			op := replica.Operation{
				Action: replica.Get, Key: []byte("key"), Epoch: c.coordinators.currentMap().Partitions[0].Epoch, Deadline: c.now().Add(time.Minute),
			}
			var returned atomic.Bool
			replies := make(chan []byte)
			go func() {
				peerNode{n}.Operation(op, func(body []byte) { replies <- bytes.Clone(body) })
				returned.Store(true)
			}()
			synctest.Wait()
			blocks := !returned.Load()
			if body := <-replies; !bytes.Contains(body, []byte("the value")) {
				t.Errorf("got the reply %q, want the value", body)
			}
			return blocks
		}
		// Otherwise an executor would serve both reads, and the test would show nothing.
		waittest.Eventually(t, "a key in the memtable read by the connection's goroutine", blocksConnection)
		s, err := n.storage.Snapshot(0) // Snapshot flushes the key
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		if blocksConnection() {
			t.Error("the connection's goroutine reads a key from the file")
		}
	})
}
