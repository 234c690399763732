package main

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// serverOfOtherCluster starts a cluster of one server, which has all partitions.
func (w *testCluster) serverOfOtherCluster(id partition.NodeID) *node {
	g := coordinatortest.New(w.t, 1)
	g.Settings = partition.Settings{Partitions: 8, ReplicationFactor: 1}
	g.Start()
	other := &testCluster{t: w.t, g: g, omitted: w.omitted, nodes: map[partition.NodeID]*node{}}
	w.t.Cleanup(func() {
		for _, n := range other.all() {
			n.end()
		}
	})
	other.start(id, nil)
	other.waitHealthy("of the other cluster")
	return other.nodes[id]
}

// reuseInOtherCluster kills a server. A server of another cluster, with the same node ID, gets its
// address for a moment. Then the killed server restarts elsewhere with its data, before the
// coordinators have noticed that it was down.
func (w *testCluster) reuseInOtherCluster() {
	id := w.any().client.NodeID()
	other := w.serverOfOtherCluster(id)
	old := w.kill(id)
	handler := other.handler()
	web := memnet.NewHTTPServerAt(old.http.Listener.Addr().String(), http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.Header.Get(cluster.ReceiverHeader) == "" { // a late request of a client, which cannot know whose server this is
			http.Error(rw, "another cluster", http.StatusServiceUnavailable)
			return
		}
		handler.ServeHTTP(rw, r)
	}))
	wait.Sleep(w.t.Context(), 300*time.Millisecond)
	web.CloseClientConnections()
	web.Close()
	w.start(id, old)
}

// reuseInSameCluster kills a server. A new node of the cluster gets its address, and the killed
// server restarts elsewhere.
func (w *testCluster) reuseInSameCluster() {
	id := w.any().client.NodeID()
	old := w.kill(id)
	w.startAt(old.http.Listener.Addr().String(), id+"-new", nil)
	wait.Sleep(w.t.Context(), 300*time.Millisecond)
	w.start(id, old)
}

// No server takes the responses of a new process for those of the killed one, whose address it has.
func TestReusedAddress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, omittedRules{}, 4)
		for _, violation := range w.runFaults((*testCluster).reuseInOtherCluster, (*testCluster).reuseInSameCluster, (*testCluster).reuseInOtherCluster) {
			t.Error(violation)
		}
		if n := len(w.history.operations); n < 200 {
			t.Errorf("got %d operations, want at least 200", n)
		}
	})
}
