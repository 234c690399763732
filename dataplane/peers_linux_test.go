package dataplane

import (
	"bytes"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/faultfiles"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

// A connection reads its next frame when Operation returns. The goroutine that reads a value also
// sends the reply, so a reply that hangs stands for a disk that hangs.
func TestForwardedColdReadDoesNotBlockConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := faultfiles.DiskDir(t)
		c := newConfiguredCluster(t, 1, 1, onDisk(dir))
		n := c.node("n1")
		c.wantStatus("n1", http.StatusCreated, "PUT /v1/kv/key", "the value")

		blocksConnection := func() bool {
			op := replica.Operation{
				Action: replica.Get, Key: []byte("key"), Epoch: c.coordinators.currentMap().Partitions[0].Epoch, Deadline: c.now().Add(time.Minute),
			}
			var returned atomic.Bool
			replies := make(chan []byte)
			go func() {
				handler := peerHandler{scope: n.scope, replicas: n.replicas}
				handler.Operation(op, func(body []byte) { replies <- bytes.Clone(body) })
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

		c.evict()
		if blocksConnection() {
			t.Error("the connection's goroutine reads a key from the disk")
		}
	})
}
