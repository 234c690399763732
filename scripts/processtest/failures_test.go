package processtest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// Guarantee 6: after kill -9 of any node, every key takes writes again within 3 s. No request
// with a timeout of 10 s fails at a live node.
func TestWritesResumeAfterNodeKill(t *testing.T) {
	c := start(t, cluster.Options{Nodes: 4})
	var down atomic.Pointer[cluster.Member]
	l := startLoad(t, keys("key", 48), inTurnBut(&down, c.Nodes...))
	for _, victim := range c.Nodes[:2] {
		l.waitForWrites(t, 500)
		down.Store(victim)
		l.waitUntilUnused(t, victim)
		must(t, victim.Kill())
		l.waitForWrites(t, 500)
		must(t, victim.Start())
		waitForReplicas(t, c)
		down.Store(nil)
	}
	l.finish(t, 3*time.Second, c.Nodes...)
}

// Guarantee 3: requests do not need the coordinators.
func TestServiceContinuesWithoutCoordinators(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	l := startLoad(t, keys("key", 16), inTurn(c.Nodes...))
	l.waitForWrites(t, 200)

	killAll(t, c.Coordinators...)
	for end := time.Now().Add(5 * time.Second); time.Now().Before(end); { // longer than leases and promises last
		l.waitForWrites(t, 200)
	}
	l.finish(t, 0, c.Nodes...)
	for _, m := range c.Nodes {
		must(t, m.Get(t.Context(), "/readyz", nil))
	}

	must(t, c.Start())
	for _, m := range c.Coordinators {
		waitUntilReady(t, m)
	}

	// The coordinators know the cluster again: they handle the next failure.
	must(t, c.Nodes[0].Kill())
	after := startLoad(t, keys("after", 16), inTurn(c.Nodes[1:]...))
	after.waitForWrites(t, 500)
	after.stop()
	after.verify(t, c.Nodes[1:]...)
}

// Guarantee 2: an acknowledged write is on disk. After all processes are killed at once and
// start again, every partition takes writes.
func TestAcknowledgedWritesSurviveKillOfAllProcesses(t *testing.T) {
	c := start(t, cluster.Options{Nodes: 3})
	l := startLoad(t, keys("key", 96), inTurn(c.Nodes...))
	l.waitForWrites(t, 2000)
	killAll(t, c.Members()...)
	l.stop()
	must(t, c.Start())
	writeToEveryPartition(t, c)
	l.verify(t, c.Nodes...)
}

// writeToEveryPartition writes keys until each partition has taken one.
func writeToEveryPartition(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	user := newClient(t, client.Config{RoundRobin: true}, c.Nodes...)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var group errgroup.Group
	group.SetLimit(32)
	for _, key := range keyOfEachPartition() {
		group.Go(func() error {
			for {
				_, err := user.Put(ctx, key, nil)
				if err == nil || errors.Is(err, client.ErrOutcomeUnknown) || ctx.Err() != nil {
					return err
				}
			}
		})
	}
	must(t, group.Wait())
}

// keyOfEachPartition returns a key of each partition.
func keyOfEachPartition() []string {
	out := make([]string, defaultPartitions)
	found := 0
	for i := 0; found < defaultPartitions; i++ {
		key := fmt.Sprintf("partition-key-%d", i)
		if id := partition.OfString(key, defaultPartitions); out[id] == "" {
			out[id] = key
			found++
		}
	}
	return out
}

// Guarantees 2 and 7: two disks are wiped, one after the other, with a repair in between.
func TestDataSurvivesTwoWipedDisks(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Options{Nodes: 3})
	l := startLoad(t, keys("key", 64), inTurn(c.Nodes...))
	l.waitForWrites(t, 3000)
	l.stop()
	for _, m := range c.Nodes[:2] {
		must(t, m.Kill(), m.Wipe(), m.Start())
		waitForReplicas(t, c)
	}
	must(t, c.Nodes[2].Kill()) // only the rebuilt replicas are left
	l.verify(t, c.Nodes[:2]...)
}

// Guarantee 6: a paused node is failed over as if it had stopped, so every key takes writes again within 3 s. When the
// node continues, it does not respond with old values.
func TestPausedNodeReturnsNoOldValue(t *testing.T) {
	plainOnly(t) // a paused node completes no TLS handshake
	c := start(t, cluster.Options{Nodes: 4})
	victim := c.Nodes[0]
	l := startLoad(t, keys("key", 48), inTurn(c.Nodes[1:]...))
	l.waitForWrites(t, 500)
	mustRun(t, c.Nodes, "put", "paused", "before")

	must(t, victim.Pause())
	for end := time.Now().Add(8 * time.Second); time.Now().Before(end); {
		l.waitForWrites(t, 100)
	}
	mustRun(t, c.Nodes[1:2], "put", "paused", "meanwhile")

	// These requests wait in the node's sockets.
	const requests = 32
	var sent sync.WaitGroup
	responses := make(chan string, requests)
	for range requests {
		sent.Add(1)
		go func() {
			done := sync.OnceFunc(sent.Done)
			defer done()
			ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{WroteRequest: func(httptrace.WroteRequestInfo) { done() }})
			response, err := victim.Do(ctx, http.MethodGet, "/v1/kv/paused", "")
			if err != nil || response.Status != http.StatusOK {
				responses <- ""
				return
			}
			responses <- response.Body
		}()
	}
	sent.Wait()

	must(t, victim.Resume())
	for range requests {
		if got := <-responses; got != "" && got != "meanwhile" {
			t.Errorf("the paused node returns %q, want meanwhile or an error", got)
		}
	}

	l.waitForWrites(t, 500)
	waitForReplicas(t, c)
	l.finish(t, 3*time.Second, c.Nodes...)
}

// Six nodes are in three zones. Each partition has its replicas in different zones. After
// kill -9 of a whole zone, every partition takes writes again within 3 s.
func TestWritesResumeAfterZoneKill(t *testing.T) {
	c := start(t, cluster.Options{Nodes: 6, Zones: 3})
	checkZones(t, c)
	var down, live []*cluster.Member
	for _, m := range c.Nodes {
		if m.Zone == c.Nodes[0].Zone {
			down = append(down, m)
		} else {
			live = append(live, m)
		}
	}

	l := startLoad(t, keyOfEachPartition(), inTurn(live...))
	l.waitForWrites(t, 1000)
	l.waitForEveryKey(t)
	l.resetLongest() // the first writes have waited for hundreds of new connections

	killAll(t, down...)
	l.waitForWrites(t, 5*defaultPartitions)

	must(t, c.Start())
	waitForReplicas(t, c)
	checkZones(t, c)
	l.finish(t, 3*time.Second, c.Nodes...)
}

// checkZones checks that the replicas of each partition are in three zones.
func checkZones(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	var nodes mapjson.Nodes
	must(t, c.Coordinators[0].Get(t.Context(), "/v1/nodes", &nodes))
	zoneOf := map[partition.NodeID]string{}
	for _, n := range nodes.Nodes {
		zoneOf[n.ID] = n.Zone
	}

	placed, err := c.Partitions(t.Context())
	must(t, err)
	for _, p := range placed.Partitions {
		zones := map[string]bool{}
		for _, r := range p.Replicas {
			zones[zoneOf[r]] = true
		}
		if len(zones) != 3 {
			t.Errorf("%v has replicas on %v, in %d zones, want 3", p.ID, p.Replicas, len(zones))
		}
	}
}
