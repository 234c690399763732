package main

import (
	"context"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// changeAdding returns the change that adds a node to the in-sync replicas.
func changeAdding(p *cluster.Partition, n *cluster.Node) partition.Change {
	replicas := append(slices.Clone(p.Configuration.Replicas), partition.Replica{Node: n.ID, Store: n.Store})
	slices.SortFunc(replicas, func(a, b partition.Replica) int { return strings.Compare(string(a.Node), string(b.Node)) })
	return partition.Change{Partition: p.Number, Epoch: p.Epoch, Primary: p.Configuration.Primary, Replicas: replicas, Reason: "test", Promoted: []partition.Promoted{{Node: n.ID, Incarnation: n.Incarnation()}}}
}

// adminRequest sends a POST request to the leading coordinator until it succeeds.
func (w *testCluster) adminRequest(path string) {
	w.t.Helper()
	coordinatortest.Eventually(w.t, "POST "+path, func() bool {
		response := httptest.NewRecorder()
		w.g.Leader().Handler().ServeHTTP(response, httptest.NewRequestWithContext(w.t.Context(), http.MethodPost, path, nil))
		return response.Code == http.StatusOK
	})
}

// restartEmpty kills a server and restarts it without data.
func (w *testCluster) restartEmpty() { w.restart(false) }

// restartWithDisk kills a server and restarts it with its data, as from a disk.
func (w *testCluster) restartWithDisk() { w.restart(true) }

func (w *testCluster) restart(withDisk bool) {
	id := w.any().client.NodeID()
	old := w.kill(id)
	if rand.IntN(2) == 0 { // sometimes long enough for the coordinators to remove the node
		wait.Sleep(w.t.Context(), rand.N(2*time.Second))
	}
	if !withDisk {
		old = nil
	}
	w.start(id, old)
}

// leave restarts a server with its data, after it has handed over.
func (w *testCluster) leave() {
	id := w.any().client.NodeID()
	w.mu.Lock()
	n := w.nodes[id]
	w.mu.Unlock()
	if err := n.leave(w.t.Context()); err != nil {
		w.t.Error(err)
	}
	w.start(id, w.kill(id))
}

// drain moves all replicas away from a server, and makes it active again.
func (w *testCluster) drain() {
	id := w.any().client.NodeID()
	w.adminRequest("/v1/nodes/" + string(id) + "/drain")
	coordinatortest.Eventually(w.t, string(id)+" to be drained", func() bool { return len(w.any().client.GetPartitionsForNode(id)) == 0 })
	w.adminRequest("/v1/nodes/" + string(id) + "/undrain")
}

// cutOff disconnects a server from the coordinators until others have replaced it as
// primary. Clients and the other servers still reach it.
func (w *testCluster) cutOff() {
	id := w.any().client.NodeID()
	w.g.CutOff(string(id), coordinatortest.Both)
	wait.Sleep(w.t.Context(), 1500*time.Millisecond+rand.N(time.Second))
	w.g.Heal()
}

// runFaults injects one fault after the other under load. It returns the violations found
// after the first fault that causes any.
func (w *testCluster) runFaults(faults ...func(*testCluster)) []string {
	for _, fault := range faults {
		ctx, cancel := context.WithCancel(w.t.Context())
		loaded := w.startLoad(ctx)
		wait.Sleep(w.t.Context(), 200*time.Millisecond)
		fault(w)
		w.waitHealthy("after the fault")
		wait.Sleep(w.t.Context(), 200*time.Millisecond)
		cancel()
		loaded.Wait()
		w.waitHealthy("after the load")
		if violations := w.findViolations(); len(violations) > 0 {
			return violations
		}
	}
	return nil
}

// The servers lose no acknowledged write and return no stale value while they are killed,
// drained, disconnected and restarted.
func TestNoAcknowledgedWriteIsLost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, omittedRules{}, 4)
		faults := []func(*testCluster){(*testCluster).restartEmpty, (*testCluster).drain, (*testCluster).cutOff, (*testCluster).leave, (*testCluster).restartWithDisk, (*testCluster).drain, (*testCluster).restartEmpty}
		if testing.Short() {
			faults = faults[:5] // each kind once
		}
		for _, violation := range w.runFaults(faults...) {
			t.Error(violation)
		}
		if n := len(w.history.operations); n < 500 {
			t.Errorf("got %d operations, want at least 500", n)
		} else {
			t.Logf("%d operations", n)
		}
	})
}

// Each rule of the library's documentation is necessary: without it, the test finds a
// violation.
func TestOmittedRulesAreDetected(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		without omittedRules
		fault   func(*testCluster)
	}{
		"writes do not go to learners":             {omittedRules{learnersGetNoWrites: true}, (*testCluster).restartEmpty},
		"a learner copies before the copy is open": {omittedRules{copiesAtOnce: true}, (*testCluster).restartEmpty},
		"receivers do not call Accept":             {omittedRules{nothingIsFenced: true}, (*testCluster).cutOff},
		"a copied value replaces a newer one":      {omittedRules{copiesOverwrite: true}, (*testCluster).restartEmpty},
		"receivers accept messages for others":     {omittedRules{acceptsAllMessages: true}, (*testCluster).reuseInOtherCluster},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newTestCluster(t, test.without, 4)
				for range 20 {
					if violations := w.runFaults(test.fault); len(violations) > 0 {
						t.Logf("detected: %s", violations[0])
						return
					}
				}
				t.Error("found no violation, want one")
			})
		})
	}
}
